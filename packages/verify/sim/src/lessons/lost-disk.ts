/**
 * A Paxos lesson for the web console, about why a replica with an empty disk must not vote. The script drives a
 * simulated cluster of replicas 1, 2 and 3, in which replica 1 starts as the leader (stage.ts).
 *
 * Each `narrate(sentence, why, question)` call is one step that the reader sees. Each `f.…()` is a phrase that is
 * verified against the run (facts.ts). In a question, each answer maps to the fact that would prove it, and `fails`
 * explains the wrong answers.
 *
 * Colors are the values that clients put. Leader 0 means none. Arguments: `proposed(leader, value, slot)`, and
 * `(acceptor, candidate)` for promises and reports.
 */
import { type Lesson, sentenceOf } from './story.js';

/** Several times the duration of an election. */
const LONG_MS = 4_000;

export const LOST_DISK: Lesson = {
  name: 'lost-disk',
  title: 'A replica that lost its disk',
  about: 'A replica restarts with an empty disk. May it vote?',
  seed: 1,
  play: async (narrator) => {
    const cluster = await narrator.open();
    cluster.partition([3], [1, 2]);
    const green = cluster.put(1, 'green');
    await cluster.untilAnswered(green);
    narrator.narrate(
      (f) =>
        sentenceOf`${f.isPartitioned(3)}. ${f.haveOnDisk([1, 2], 'green')}, and ${f.gotResponse('green', 'done')}.`,
      'Two of three are a majority, so the value is chosen. The third replica will learn it later.',
    );

    cluster.wipe(2);
    cluster.kill(1);
    cluster.heal([3], [1, 2]);
    await cluster.until('replica 3 has no leader', () => cluster.leaderOf(3) === 0);
    cluster.start(2);
    await cluster.until('replica 2 is back', () => cluster.host(2).isUp);
    const orange = cluster.put(3, 'orange');
    narrator.narrate(
      (f) =>
        sentenceOf`${f.crashed(1)}. ${f.restarted(2)}, but ${f.lostDisk(2)}. ${f.requested(3, 'orange')}.`,
      'The partition has healed, and two of three replicas are running. But one of them has forgotten what it accepted and what it promised.',
      {
        text: 'Replicas 2 and 3 are a majority. May they store orange without replica 1?',
        answers: {
          'Yes: two of three are enough.': (f) => f.gotResponse('orange', 'done'),
          'No: neither of them knows of green.': (f) => f.hasNoResponse('orange'),
        },
        fails: [
          'Replica 2 has forgotten its vote for green. If it counted, orange would overwrite the slot in which green is chosen.',
        ],
      },
    );

    await cluster.runFor(LONG_MS);
    narrator.narrate(
      (f) => sentenceOf`${f.nobodyLeads()}, because ${f.isNotMember(2)}. ${f.haveOnDisk([1], 'green')}.`,
      'Together they would consider the slot free, and overwrite a chosen value. To prevent this, the membership records an incarnation for each replica: an identifier that is assigned when its disk is initialized. A new disk has a different incarnation, so its votes do not count.',
    );

    cluster.start(1);
    await cluster.untilPromised(1, 3);
    narrator.narrate(
      (f) =>
        sentenceOf`${f.restarted(1)}. ${f.campaigned(3)}. ${f.promised(1, 3)}, and ${f.reported(1, 3, 'green')}.`,
      'Now a majority of the replicas have their state intact.',
      {
        text: 'Replica 3 will become the leader. What does it propose in slot 2?',
        answers: {
          'Green: it was reported in a promise.': (f) => f.proposed(3, 'green', 2),
          'Orange: it has been waiting for a long time.': (f) => f.proposed(3, 'orange', 2),
        },
        fails: ['Green may be chosen in that slot. Orange must use the next one.'],
      },
    );

    await cluster.untilAnswered(orange);
    narrator.narrate(
      (f) => sentenceOf`${f.proposed(3, 'green', 2)}. ${f.gotResponse('orange', 'done')}.`,
      'The value that was chosen first is safe, although only one remaining disk had it.',
    );

    await cluster.until('replica 2 is a member', () => cluster.isMember(2) && cluster.hasEqualLogs);
    narrator.narrate(
      (f) => sentenceOf`${f.logsAreEqual()}. ${f.isAdmitted(2)}.`,
      'The leader adds the new incarnation to the membership, with an entry in the log. From then on, the votes of that replica count again.',
    );
  },
};
