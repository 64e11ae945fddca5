/**
 * A Paxos lesson for the web console, about a leader that is partitioned from the majority. The script drives a
 * simulated cluster of replicas 1, 2 and 3, in which replica 1 starts as the leader (stage.ts).
 *
 * Each `narrate(sentence, why, question)` call is one step that the reader sees. Each `f.…()` is a phrase that is
 * verified against the run (facts.ts). In a question, each answer maps to the fact that would prove it, and `fails`
 * explains the wrong answers.
 *
 * Colors are the values that clients put. Arguments: `put(replica, value)`, `untilStored(replica, slot)`,
 * `promised(acceptor, candidate)`.
 */
import { type Lesson, sentenceOf } from './story.js';

export const MINORITY: Lesson = {
  name: 'minority',
  title: 'A leader in a minority partition',
  about: 'A leader is partitioned from the others and does not know it.',
  seed: 1,
  play: async (narrator) => {
    const cluster = await narrator.open();
    const blue = cluster.put(1, 'blue');
    await cluster.until('blue is done', () => blue.answer !== null && cluster.isSettled);
    narrator.narrate(
      (f) =>
        sentenceOf`${f.isLeader(1)}. ${f.haveOnDisk([1, 2, 3], 'blue')}, and ${f.gotResponse('blue', 'done')}.`,
      'All replicas keep the same log. The leader assigns each value to the next slot. A value is chosen once a majority of the replicas have it on disk, and can never change after that.',
    );

    cluster.partition([1], [2, 3]);
    const green = cluster.put(1, 'green');
    await cluster.untilStored(1, 3);
    narrator.narrate(
      (f) =>
        sentenceOf`${f.isPartitioned(1)}, but ${f.stillLeads(1)}. ${f.requested(1, 'green')}, and ${f.haveOnDisk([1], 'green')}.`,
      'A leader is not notified of a partition. It just stops receiving responses.',
      {
        text: 'What may replica 1 tell this client now?',
        answers: {
          'That green is stored: replica 1 is the leader.': (f) => f.gotResponse('green', 'done'),
          'Nothing yet: only its own disk has green.': (f) => f.hasNoResponse('green'),
        },
        fails: [
          'The others may elect a leader that never learns of green, and an acknowledged write would be lost.',
        ],
      },
    );

    await cluster.until('its proposals have gone unanswered', () => cluster.nowMs > 900);
    narrator.narrate(
      (f) => sentenceOf`${f.hasNoResponse('green')}, because ${f.isNotChosen('green')}.`,
      'One of three is not a majority. A leader without a majority can keep proposing values, but none of them is chosen.',
    );

    await cluster.until('replica 2 is the leader', () => cluster.leader === 2);
    narrator.narrate(
      (f) => sentenceOf`${f.campaigned(2)}, and ${f.promised(3, 2)}. So ${f.leads(2)}.`,
      'Two of three are a majority, so they can continue without the third. A ballot numbers one attempt to lead, like a term in Raft. A replica that promises a ballot rejects all lower ones.',
    );

    const orange = cluster.put(2, 'orange');
    await cluster.untilAnswered(orange);
    narrator.narrate(
      (f) =>
        sentenceOf`${f.requested(2, 'orange')}. ${f.isChosen('orange')}, and ${f.gotResponse('orange', 'done')}.`,
      'A new leader first proposes a no-op, to confirm that a majority accepts its ballot. Then it proposes the values of its clients.',
      {
        text: 'The partition now heals. What happens to green, which only replica 1 has?',
        answers: {
          'It is added to the logs of the others.': (f) => f.haveOnDisk([1, 2, 3], 'green'),
          'It is overwritten: another value is chosen in its slot.': (f) => f.isOnNoDisk('green'),
        },
        fails: ['Another value is chosen in its slot, and a chosen value never changes.'],
      },
    );

    cluster.heal([1], [2, 3]);
    await cluster.until('it has the log of the others', () => green.answer !== null && cluster.hasEqualLogs);
    narrator.narrate(
      (f) => sentenceOf`${f.isHealed()}. ${f.isOnNoDisk('green')}, and ${f.gotResponse('green', 'unknown')}.`,
      '',
    );
  },
};
