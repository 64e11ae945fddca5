/**
 * Drills (fault-injection tests on real processes under load) in which the cluster grows and shrinks, or all replicas
 * are replaced. Also exports the helpers with which other drills change the membership.
 */
import { type MemberChange, type MembersReport, messageOf } from '@kvd/store-protocol';
import { type DrillDefinition, repeatedly } from '../drill.js';
import type { DrillContext } from '../drill-context.js';

/** The exit status of a removed kvd. */
const REMOVED_EXIT_STATUS = 'exit 6';
/** Timeout of a change request. Long enough for a leader election to happen during the request. */
const CHANGE_REQUEST_TIMEOUT_MS = 10_000;
/** Timeout of one request for the member list. */
const LIST_TIMEOUT_MS = 1_000;
/** Time for a change to complete, and for a removed replica to exit. */
export const CHANGE_TIMEOUT_MS = 30_000;

export const MEMBERSHIP_DRILLS: readonly DrillDefinition[] = [
  {
    name: 'grow-and-shrink',
    about:
      'two replicas join, become voters and leave again, one of them perhaps while it is the leader: the cluster stays available',
    replicas: 3,
    injectFaults: repeatedly(async (context) => {
      const joined: number[] = [];
      while (joined.length < 2) {
        const id = await joinOne(context);
        context.recordInjection(`replica ${id} joined, and is added`);
        // `promote`: make it a voter once it has caught up. `replaces: 0`: no member leaves in exchange.
        await changeMembers(context, { type: 'add', replicaId: id, promote: true, replaces: 0 });
        joined.push(id);
      }
      await context.sleep(200, 600);
      // Transfer leadership to one of the new replicas, so that a leader gets removed.
      const [leaving = 0] = context.pick(1, joined);
      await changeMembers(context, { type: 'move-leader', replicaId: leaving });
      for (const id of joined) {
        context.recordInjection(`replica ${id} is removed${id === leaving ? ', and may be the leader' : ''}`);
        await remove(context, id);
      }
      await context.sleep(200, 400);
    }),
  },
  {
    name: 'replace-all',
    about:
      'every replica is replaced by a new one, one after the other, the leader too: the cluster stays available',
    replicas: 3,
    injectFaults: repeatedly(async (context) => {
      for (const old of context.ids) {
        const replacement = await joinOne(context);
        context.recordInjection(`replica ${replacement} replaces replica ${old}`);
        await remove(context, old, replacement);
        await context.sleep(50, 200);
      }
    }),
  },
];

/** Removes a replica, or replaces it by `successor`, and checks that it stops. */
async function remove(context: DrillContext, id: number, successor?: number): Promise<void> {
  const { cluster } = context;
  cluster.expectRemoval(id, successor);
  await changeMembers(
    context,
    successor === undefined
      ? { type: 'remove', replicaId: id }
      : { type: 'add', replicaId: successor, promote: true, replaces: id },
  );
  await cluster.waitFor(CHANGE_TIMEOUT_MS, () => !cluster.isRunning(id));
  const exitStatus = cluster.exitStatusOf(id);
  context.check('removed replicas stop', exitStatus === REMOVED_EXIT_STATUS, `replica ${id}: ${exitStatus}`);
}

/**
 * Starts one more replica. Returns its id once the leader has seen it.
 * @throws Error on timeout
 */
async function joinOne(context: DrillContext): Promise<number> {
  const id = await context.cluster.join();
  // `waiting` lists the replicas that have connected to the leader but are not members yet.
  const hasConnected = membersCondition(context, ({ waiting }) =>
    waiting.some((replica) => replica.id === id),
  );
  await context.cluster.expect(
    CHANGE_TIMEOUT_MS,
    hasConnected,
    () => `replica ${id} never connected to the leader`,
  );
  return id;
}

/** Makes a change and waits until it is done. @throws Error when that takes too long */
export async function changeMembers(context: DrillContext, change: MemberChange): Promise<void> {
  // `members` is the code of `kvctl member`, which drills use in order to test it too.
  const {
    cluster,
    options: { members },
  } = context;
  const client = new members.MembersClient(cluster.endpoints, CHANGE_REQUEST_TIMEOUT_MS);
  let lastStatus = '';
  // On a busy machine, the first connection of a new replica may break. The leader then reports that, and the request
  // must be retried.
  const isAccepted = (): Promise<boolean> =>
    // `plan` would be a dry run, and `force` would allow a change that leaves no reachable quorum.
    client.request({ change, plan: false, force: false }).then(
      () => true,
      (error: unknown) => {
        lastStatus = messageOf(error);
        if (!lastStatus.includes('is not connected')) throw error;
        return false;
      },
    );
  await cluster.expect(CHANGE_TIMEOUT_MS, isAccepted, () => lastStatus);
  const isDone = membersCondition(context, (report) => {
    // 0 is passed for the previous leader's id, which is not tracked here.
    const progress = members.progressOf(change, report, 0);
    lastStatus = progress.stage;
    return progress.isDone;
  });
  await cluster.expect(
    CHANGE_TIMEOUT_MS,
    isDone,
    () => `the membership change did not complete within ${CHANGE_TIMEOUT_MS} ms: ${lastStatus}`,
  );
}

/**
 * Returns a condition that fetches the membership from the leader and applies the predicate. It is false if no replica
 * responds.
 */
export function membersCondition(
  { cluster, options }: DrillContext,
  predicate: (report: MembersReport) => boolean,
): () => Promise<boolean> {
  return () =>
    new options.members.MembersClient(cluster.endpoints, LIST_TIMEOUT_MS).list().then(predicate, () => false);
}
