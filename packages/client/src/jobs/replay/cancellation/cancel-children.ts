/** Passes a request to cancel a job on to the children that its handler was waiting for (rule H4). */
import { op, queuePrefix, readWaits } from '@kvd/protocol';
import { compare } from '../../../txn.js';
import type { Dispatch } from '../../dispatch.js';
import { LINEARIZABLE, retryTransient } from '../../retry.js';
import { historyReader } from '../history-store.js';

const REQUESTS_IN_FLIGHT = 64;

/** `names` are those of the waits, which have the children's ids. A replay repeats the requests, without effect. */
export async function cancelChildren(
  { context, reference }: Dispatch,
  names: ReadonlySet<string>,
): Promise<void> {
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
    return () =>
      kv
        .txn()
        .if(isLinked)
        .then(op.requestCancel(child.queue, child.id, { required: false }))
        .commit();
  });
  while (requests.length > 0)
    await Promise.all(
      requests.splice(0, REQUESTS_IN_FLIGHT).map((request) => retryTransient(request, session.signal)),
    );
}
