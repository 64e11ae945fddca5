/**
 * Membership drills, in which the cluster grows and shrinks or all replicas are replaced, and the helpers that drills
 * use to change the membership.
 */
import type { MemberChange, MembersReport } from '@kvd/protocol';
import { messageOf } from '@kvd/bench';
import { type DrillRow, rounds } from '../drill.js';
import type { Stage } from '../drill-context.js';

/** The exit status of a removed kvd. */
const REMOVED = 'exit 6';
/** Long enough for an election in between. */
const REQUEST_MS = 10_000;
const POLL_MS = 1_000;
/** Time for a change to complete, and for a removed replica to exit. */
export const DONE_MS = 30_000;

export const MEMBERS: readonly DrillRow[] = [
  {
    name: 'grow-and-shrink',
    about:
      'two replicas join, become voters and leave again, one of them perhaps while it is the leader: the cluster stays available',
    replicas: 3,
    inflict: rounds(async (stage) => {
      const joined: number[] = [];
      while (joined.length < 2) {
        const id = await joinOne(stage);
        stage.inject(`replica ${id} joined, and is added`);
        await changeMembers(stage, { type: 'add', replicaId: id, promote: true, replaces: 0 });
        joined.push(id);
      }
      await stage.pause(200, 600);
      const [leaving = 0] = stage.pick(1, joined);
      await changeMembers(stage, { type: 'move-leader', replicaId: leaving });
      for (const id of joined) {
        stage.inject(`replica ${id} is removed${id === leaving ? ', and may be the leader' : ''}`);
        await remove(stage, id);
      }
      await stage.pause(200, 400);
    }),
  },
  {
    name: 'replace-all',
    about:
      'every replica is replaced by a new one, one after the other, the leader too: the cluster stays available',
    replicas: 3,
    inflict: rounds(async (stage) => {
      for (const old of stage.ids) {
        const young = await joinOne(stage);
        stage.inject(`replica ${young} replaces replica ${old}`);
        await remove(stage, old, young);
        await stage.pause(50, 200);
      }
    }),
  },
];

/** Removes a replica, or replaces it by `successor`, and checks that it stops. */
async function remove(stage: Stage, id: number, successor?: number): Promise<void> {
  const { cluster } = stage;
  cluster.release(id, successor);
  await changeMembers(
    stage,
    successor === undefined
      ? { type: 'remove', replicaId: id }
      : { type: 'add', replicaId: successor, promote: true, replaces: id },
  );
  await cluster.waitFor(DONE_MS, () => !cluster.isRunning(id));
  const how = cluster.ending(id);
  stage.check('removed replicas stop', how === REMOVED, `replica ${id}: ${how}`);
}

/**
 * Starts one more replica. Returns its id once the leader has seen it.
 * @throws Error on timeout
 */
async function joinOne(stage: Stage): Promise<number> {
  const id = await stage.cluster.join();
  const isThere = membersCondition(stage, ({ waiting }) => waiting.some((replica) => replica.id === id));
  await stage.cluster.expect(DONE_MS, isThere, () => `replica ${id} never connected to the leader`);
  return id;
}

/** Makes a change and waits until it is done. @throws Error when that takes too long */
export async function changeMembers(stage: Stage, change: MemberChange): Promise<void> {
  const {
    cluster,
    options: { members },
  } = stage;
  const client = new members.MembersClient(cluster.endpoints, REQUEST_MS);
  let missing = '';
  // On a busy machine, the first connection of a new replica may break. The leader then reports that, and the request
  // must be retried.
  const isTaken = (): Promise<boolean> =>
    client.request({ change, plan: false, force: false }).then(
      () => true,
      (error: unknown) => {
        missing = messageOf(error);
        if (!missing.includes('is not connected')) throw error;
        return false;
      },
    );
  await cluster.expect(DONE_MS, isTaken, () => missing);
  const isDone = membersCondition(stage, (report) => {
    const progress = members.progressOf(change, report, 0);
    missing = progress.stage;
    return progress.isDone;
  });
  await cluster.expect(
    DONE_MS,
    isDone,
    () => `the membership change did not complete within ${DONE_MS} ms: ${missing}`,
  );
}

/**
 * Returns a condition that fetches the membership from the leader and applies the predicate. It is false if no replica
 * responds.
 */
export function membersCondition(
  { cluster, options }: Stage,
  predicate: (report: MembersReport) => boolean,
): () => Promise<boolean> {
  return () =>
    new options.members.MembersClient(cluster.endpoints, POLL_MS).ask().then(predicate, () => false);
}
