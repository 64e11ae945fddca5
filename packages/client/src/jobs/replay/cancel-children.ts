/** Passes the cancellation of a job or a branch on to its children (rule H11). */
import { op, queuePrefix, readWaits } from '@kvd/protocol';
import { compare } from '../../txn.js';
import type { Dispatch } from '../dispatch.js';
import { LINEARIZABLE, retryTransient } from '../retry.js';
import { historyReader } from './history-store.js';

const BATCH_REQUESTS_MAX = 64;

/** `names` are those of the waits, which have the children's ids. A replay repeats the requests, without effect. */
export async function cancelChildren(
  { context, reference }: Dispatch,
  names: ReadonlySet<string>,
): Promise<void> {
  if (names.size === 0) return;
  const { kv, keys, session } = context;
  const { queue, id } = reference;
  const waits = await retryTransient(
    () => readWaits(historyReader(kv, LINEARIZABLE), keys, id),
    session.signal,
  );
  const requests = waits.flatMap(({ name, child, outcome }) => {
    if (child === undefined || outcome !== undefined || !names.has(name)) return [];
    // Rule J5: any client that may write this queue can name any job as a child, so the child has to confirm the link.
    const isLinked = compare.value(
      `${queuePrefix(child.queue)}parent/${child.id}`,
      '=',
      JSON.stringify({ queue, id, name }),
    );
    return { isLinked, operation: op.requestCancel(child.queue, child.id, { required: false }) };
  });
  const commit = async (batch: typeof requests): Promise<void> => {
    const { succeeded } = await retryTransient(
      () =>
        kv
          .txn()
          .if(...batch.map(({ isLinked }) => isLinked))
          .then(...batch.map(({ operation }) => operation))
          .commit(),
      session.signal,
    );
    // One child that has just ended must not keep the others from being asked.
    if (!succeeded && batch.length > 1) await Promise.all(batch.map((request) => commit([request])));
  };
  while (requests.length > 0) await commit(requests.splice(0, BATCH_REQUESTS_MAX));
}
