/**
 * A Paxos lesson for the web console, about why a promise must be durable before it is sent. The script drives a
 * simulated cluster of replicas 1, 2 and 3, in which replica 1 starts as the leader (stage.ts).
 *
 * Each `narrate(sentence, why, question)` call is one step that the reader sees. Each `f.…()` is a phrase that is
 * verified against the run (facts.ts). In a question, each answer maps to the fact that would prove it, and `fails`
 * explains the wrong answers.
 *
 * `green` is a value that a client puts, and `'empty'` is a no-op. Ballot `2.3` is round 2 of replica 3. Arguments:
 * `promised(acceptor, candidate)`, `refused(acceptor, proposer)`, `accepted(acceptor, value, ballot)`,
 * `untilPromised(acceptor, candidate)`.
 */
import type { ReplicaOverrides } from '../overrides.js';
import type { LessonCluster, LessonPut } from './stage.js';
import { type Lesson, sentenceOf, type Narrator } from './story.js';

/** The slot in which replica 1 proposes green. */
const SLOT = 2;

/** A deliberate bug: replica 2 sends its promise to candidate 3 without writing the promise to disk. */
const WRITES_NO_PROMISE: ReplicaOverrides = {
  log: (log, { id }) => {
    if (id !== 2) return;
    const write = log.write.bind(log);
    log.write = (batch, done) => {
      const { promised, ...rest } = batch;
      const isOnlyPromise = promised?.replicaId === 3 && rest.entries.length === 0;
      write(isOnlyPromise ? rest : batch, done);
    };
  },
};

export const LOST_PROMISE: Lesson = {
  name: 'lost-promise',
  title: 'A promise that is lost in a crash',
  about: 'Why a replica must persist a promise before sending it.',
  seed: 3,
  play: async (narrator) => {
    const { cluster, green } = await startWithPartitionedLeader(narrator, WRITES_NO_PROMISE);
    narrator.narrate(
      (f) =>
        sentenceOf`${f.isPartitioned(1)}. ${f.requested(1, 'green')}, and ${f.haveOnDisk([1], 'green')}.`,
      'A value is chosen once a majority has it on disk. One of three is not a majority, so the client must wait.',
    );

    await cluster.untilPromised(2, 3);
    narrator.narrate(
      (f) => sentenceOf`${f.campaigned(3)}, and ${f.promised(2, 3)}. But ${f.forgot(2, '2.3')}.`,
      'A replica must write a promise to disk before sending it. This run has a planted bug: a replica sends its promise without writing it.',
    );

    await crashAndRestartReplica2(cluster);
    narrator.narrate(
      (f) => sentenceOf`${f.leads(3)}. ${f.restarted(2)}. ${f.isCut(2, 3)}, but ${f.canReach(1, 2)}.`,
      'After a crash, a replica knows only what is on its disk.',
      {
        text: 'Replica 1 asks replica 2 to accept green, at ballot 1.1. What will replica 2 do?',
        answers: {
          'Reject it: it has promised 2.3.': (f) => f.refused(2, 1),
          'Accept it: it has forgotten that promise.': (f) => f.accepted(2, 'green', '1.1'),
        },
        fails: ['It cannot keep a promise that it has no record of.'],
      },
    );

    await cluster.untilAnswered(green);
    narrator.narrate(
      (f) =>
        sentenceOf`${f.accepted(2, 'green', '1.1')}. So ${f.isChosen('green')}, and ${f.gotResponse('green', 'done')}.`,
      'But there is already a new leader, which relies on the promise that no lower ballot can get a value chosen.',
    );

    cluster.partition([1], [2]);
    cluster.heal([2], [3]);
    await cluster.until('slot 2 has another value', () => cluster.disks.chosenIn(SLOT).length === 2);
    narrator.narrate(
      (f) => sentenceOf`${f.accepted(2, 'empty', '2.3')}. ${f.hasTwoValues(SLOT)}.`,
      'The write was acknowledged to the client, but a majority now has a different value in that slot. This violates safety, which is why a promise must be durable before it is sent.',
    );

    // Replay the same events on a new cluster, without the bug.
    const bugFree = await startWithPartitionedLeader(narrator);
    await bugFree.cluster.untilPromised(2, 3);
    await crashAndRestartReplica2(bugFree.cluster);
    narrator.narrate(
      (f) => sentenceOf`${f.promised(2, 3)}. ${f.restarted(2)}, and ${f.remembers(2, '2.3')}.`,
      'This is the same run from the beginning, without the bug: the promise was written to disk first.',
      {
        text: 'Replica 1 asks replica 2 to accept green, at ballot 1.1. What will replica 2 do this time?',
        answers: {
          'Reject it: it has promised 2.3.': (f) => f.refused(2, 1),
          'Accept it: it has just restarted.': (f) => f.accepted(2, 'green', '1.1'),
        },
        fails: ['A restart changes nothing: the promise is on its disk.'],
      },
    );

    await bugFree.cluster.until('replica 1 gives up', () => !bugFree.cluster.leads(1));
    narrator.narrate(
      (f) => sentenceOf`${f.refused(2, 1)}. ${f.isNotChosen('green')}, and ${f.hasNoResponse('green')}.`,
      'No client received a false acknowledgment. The client can retry, and the new leader can then store its value.',
    );
  },
};

/** Opens a cluster whose leader, replica 1, is partitioned and has the value green on its own disk only. */
async function startWithPartitionedLeader(
  narrator: Narrator,
  bug?: ReplicaOverrides,
): Promise<{ readonly cluster: LessonCluster; readonly green: LessonPut }> {
  const cluster = await narrator.open(bug);
  cluster.partition([1], [2, 3]);
  const green = cluster.put(1, 'green');
  await cluster.untilStored(1, SLOT);
  return { cluster, green };
}

/**
 * Crashes replica 2 as soon as its promise has made replica 3 the leader. After the restart, replica 2 can reach
 * replica 1 but not replica 3.
 */
async function crashAndRestartReplica2(cluster: LessonCluster): Promise<void> {
  await cluster.untilElected(3);
  cluster.kill(2);
  cluster.partition([2], [3]);
  cluster.heal([1], [2]);
  cluster.start(2);
  await cluster.until('replica 2 is back', () => cluster.host(2).isUp);
}
