/**
 * A Paxos lesson for the web console, about a new leader that completes its predecessor's slot. The script drives a
 * simulated cluster of replicas 1, 2 and 3, in which replica 1 starts as the leader (stage.ts).
 *
 * Each `narrate(sentence, why, question)` call is one step that the reader sees. Each `f.…()` is a phrase that is
 * verified against the run (facts.ts). In a question, each answer maps to the fact that would prove it, and `fails`
 * explains the wrong answers.
 *
 * Colors are the values that clients put, and `'empty'` is a no-op. Leader 0 means none. Arguments:
 * `disk(replica).at(slot)`, `untilStored(replica, slot)`, `proposed(leader, value, slot)`, and `(acceptor, candidate)`
 * for promises and reports.
 */
import { type Lesson, sentenceOf } from './story.js';

export const HALF_ACCEPTED: Lesson = {
  name: 'half-accepted',
  title: 'A leader crashes during a write',
  about: 'A leader crashes while a value is being replicated. Its successor must complete the slot.',
  seed: 4,
  play: async (narrator) => {
    const cluster = await narrator.open();
    cluster.partition([1], [3]);
    cluster.put(1, 'green');
    await cluster.until('green is on two disks', () =>
      [1, 2].every((id) => cluster.disk(id).at(2) !== undefined),
    );
    cluster.kill(1);
    narrator.narrate(
      (f) =>
        sentenceOf`${f.isCut(1, 3)}. ${f.requested(1, 'green')}, and ${f.haveOnDisk([1, 2], 'green')}. Now ${f.crashed(1)}.`,
      'A leader asks all replicas to accept a value, which means writing it to disk. Once a majority has done so, the value is chosen. The leader responds to the client when it has their acknowledgments.',
    );

    await cluster.until('the others have noticed', () => [2, 3].every((id) => cluster.leaderOf(id) === 0));
    narrator.narrate(
      (f) =>
        sentenceOf`${f.isChosen('green')}, but ${f.neverLearned(1, 'green')}. ${f.hasNoResponse('green')}.`,
      'A majority has it on disk, so it is chosen, even if no replica knows that yet. This page shows all disks, but each replica sees only its own.',
    );

    const orange = cluster.put(3, 'orange');
    await cluster.untilPromised(2, 3);
    narrator.narrate(
      (f) =>
        sentenceOf`${f.requested(3, 'orange')}. ${f.campaigned(3)}. ${f.promised(2, 3)}, and ${f.reported(2, 3, 'green')}.`,
      'A promise has two parts: the replica rejects lower ballots from now on, and it reports the values that it has already accepted.',
      {
        text: 'Which value must replica 3 propose in slot 2?',
        answers: {
          'Orange: its own client asked for it.': (f) => f.proposed(3, 'orange', 2),
          'Green: it may be chosen already.': (f) => f.proposed(3, 'green', 2),
          'A no-op: the slot is still free.': (f) => f.proposed(3, 'empty', 2),
        },
        fails: [
          'Green may be chosen in slot 2, and then orange would be a second value there.',
          'A no-op is also a value. It would be a second value in that slot, besides green.',
        ],
      },
    );

    await cluster.untilStored(3, 3);
    narrator.narrate(
      (f) => sentenceOf`${f.leads(3)}. ${f.proposed(3, 'green', 2)}, and then ${f.proposed(3, 'orange', 3)}.`,
      'In a slot where a value may already be chosen, a new leader must propose the reported value again, at its own ballot. If several values were reported, it adopts the one with the highest ballot. So a chosen value stays chosen under every later leader.',
    );

    await cluster.untilAnswered(orange);
    narrator.narrate(
      (f) =>
        sentenceOf`${f.haveOnDisk([1, 2, 3], 'green')}. ${f.isChosen('orange')}, and ${f.gotResponse('orange', 'done')}.`,
    );

    cluster.heal([1], [3]);
    cluster.start(1);
    await cluster.until('all logs are equal', () => cluster.hasEqualLogs);
    narrator.narrate(
      (f) => sentenceOf`${f.restarted(1)}, and ${f.logsAreEqual()}.`,
      'It learns what was chosen while it was down. Nothing was lost, and nothing was chosen twice.',
    );
  },
};
