/**
 * A Paxos lesson for the web console, about why a new leader adopts the value with the highest ballot. The script
 * drives a simulated cluster of replicas 1, 2 and 3, in which replica 1 starts as the leader (stage.ts).
 *
 * Each `narrate(sentence, why, question)` call is one step that the reader sees. Each `f.…()` is a phrase that is
 * verified against the run (facts.ts). In a question, each answer maps to the fact that would prove it, and `fails`
 * explains the wrong answers.
 *
 * `green` is a value that a client puts, and `'empty'` is a no-op. Ballot `1.1` is round 1 of replica 1. Arguments:
 * `put(replica, value)`, `proposed(leader, value, slot)`, `accepted(acceptor, value, ballot)`,
 * `promised(acceptor, candidate)`, `untilPromised(acceptor, candidate)`, `reported(acceptor, candidate, value)`.
 */
import { type Lesson, sentenceOf } from './story.js';

/** The slot for which the two values compete. */
const SLOT = 2;

export const HIGHEST_BALLOT: Lesson = {
  name: 'highest-ballot',
  title: 'Two values compete',
  about: 'A new leader receives two different values for one slot. Only one of them may be chosen.',
  seed: 1,
  play: async (narrator) => {
    const cluster = await narrator.open();
    cluster.partition([1], [2, 3]);
    cluster.put(1, 'green');
    await cluster.until('green is on its disk', () => cluster.disk(1).at(SLOT) !== undefined);
    narrator.narrate(
      (f) =>
        sentenceOf`${f.isPartitioned(1)}. ${f.requested(1, 'green')}, and ${f.haveOnDisk([1], 'green')}.`,
      'One disk of three is not a majority. But an accepted value stays on disk until another value overwrites its slot.',
    );

    await cluster.until('the slot is taken', () =>
      [2, 3].every((id) => cluster.disk(id).at(SLOT) !== undefined),
    );
    narrator.narrate(
      (f) =>
        sentenceOf`${f.leads(2)}, and ${f.proposed(2, 'empty', SLOT)}. ${f.accepted(3, 'empty', '2.2')}.`,
      'No replica in its majority reported a value, so nothing was chosen in that slot, and the new leader could propose anything. A no-op is a value like any other.',
    );

    cluster.kill(2);
    cluster.heal([1], [2, 3]);
    narrator.narrate(
      (f) => sentenceOf`${f.crashed(2)}, and ${f.isHealed()}.`,
      'Two disks have the newer value, so it is chosen. But the surviving replicas see only one disk with each value.',
    );

    cluster.campaign(3);
    await cluster.untilPromised(1, 3);
    narrator.narrate(
      (f) => sentenceOf`${f.campaigned(3)}. ${f.promised(1, 3)}, and ${f.reported(1, 3, 'green')}.`,
      'With its promise, a replica also reports the ballot at which it accepted each value.',
      {
        text: 'Replica 3 knows of green at 1.1, and of its own no-op at 2.2. Which must it propose in slot 2?',
        answers: {
          'Green: it was first, and a client is waiting for it.': (f) => f.proposed(3, 'green', SLOT),
          'The no-op: it has the higher ballot.': (f) => f.proposed(3, 'empty', SLOT),
        },
        fails: [
          'If green had been chosen, the leader with ballot 2.2 would have learned of it and proposed it. It proposed something else, so green was not chosen.',
        ],
      },
    );

    await cluster.until('green is gone', () => cluster.disk(1).at(SLOT)?.value !== 'green');
    narrator.narrate(
      (f) => sentenceOf`${f.proposed(3, 'empty', SLOT)}, and ${f.isOnNoDisk('green')}.`,
      'Each leader adopts any value that may already be chosen. So once a value is chosen, every higher ballot proposes it. A lower ballot may carry a value that was never chosen, but if any value is chosen, the highest ballot that a majority reports carries it.',
    );
  },
};
