/** Passes the cancellation of a job or a branch on to its children (rule H11). */
import {
  CANCEL_REQUEST,
  JOB_WAITS_MAX,
  linkKey,
  linkValue,
  op,
  QueueKeys,
  readHistory,
  readWaits,
  signalsPrefix,
  type Compare,
  type TxnOperation,
  UNSTARTED_RECORD_PREFIX,
  unstartedRecordOf,
  waitKey,
} from '@kvd/store-protocol';
import { compare } from '../../txn.js';
import type { Dispatch, WorkerContext } from '../dispatch.js';
import { LINEARIZABLE, retryTransient } from '../retry.js';
import { historyReader } from '../history-reader.js';
import { hashOf } from './call-ids.js';

const BATCH_REQUESTS_MAX = 64;
/** A job that has one of these keys has been dispatched. */
const DISPATCH_KEYS = ['running', 'tries', 'crashes'] as const;

interface LinkedChild {
  readonly queue: string;
  readonly id: string;
  /** That of the parent's wait. */
  readonly revision: number;
  readonly isLinked: Compare;
  /** Rule J21: records in the parent that the child has had no effect. Its wait looks like that of any deleted child. */
  readonly markUnstarted: readonly TxnOperation[];
}

/**
 * `names` are those of the waits, which have the children's ids. A replay repeats the requests, without effect. They are final, so no
 * child waits for a further attempt (rule J12).
 */
export async function cancelChildren(
  { context, reference }: Dispatch,
  names: ReadonlySet<string>,
): Promise<void> {
  const { kv, keys, session } = context;
  const { id } = reference;
  const waits = await retryTransient(
    () => readWaits(historyReader(kv, LINEARIZABLE), keys, id),
    session.signal,
  );
  const requests = waits.flatMap((wait) => {
    const { name, child, reopened, revision } = wait;
    if (child === undefined || !names.has(name)) return [];
    // Rule J5: any client that may write this queue can name any job as a child, so the child has to confirm the link.
    const failedKey = new QueueKeys(child.queue).keyOf('failed', child.id);
    const hasLink = (end?: 'failed'): Compare =>
      compare.value(linkKey(child), '=', linkValue(reference, name, end));
    const operation = { ...op.requestCancel(child.queue, child.id, { required: false }), isFinal: true };
    // An operator may have retried the child since it has failed. That counts only if the parent has not reopened its call.
    const hasFailed = [hasLink('failed'), ...(reopened ? [] : [compare.exists(failedKey)])];
    const recordKey = keys.prefix + waitKey(id, UNSTARTED_RECORD_PREFIX + hashOf(name));
    // Beyond CALL_RECORDS_MAX, these records count as waits, and must leave room for those of the compensations.
    const markUnstarted =
      waits.length > JOB_WAITS_MAX / 2 ? [] : [op.put(recordKey, unstartedRecordOf(wait))];
    return { ...child, revision, isLinked: hasLink(), hasFailed, operation, markUnstarted };
  });
  const commit = async (
    batch: typeof requests,
    conditions = batch.map(({ isLinked }) => isLinked),
  ): Promise<void> => {
    const txn = kv
      .txn()
      .if(...conditions)
      .then(...batch.map(({ operation }) => operation));
    if ((await retryTransient(() => txn.commit(), session.signal)).succeeded) return;
    const [first] = batch;
    // One child that has just ended must not keep the others from being asked.
    if (batch.length > 1) await Promise.all(batch.map((request) => commit([request])));
    else if (conditions !== first?.hasFailed) await commit(batch, first?.hasFailed);
  };
  while (requests.length > 0) {
    const batch = requests.splice(0, BATCH_REQUESTS_MAX);
    await commit(batch);
    await Promise.all(
      batch.map((child) => retryTransient(() => deleteOrWake(context, child), session.signal)),
    );
  }
}

/**
 * Deletes a child that has not started. Any other child that is delayed runs now, so that it receives the request. It is kept, because
 * a retry of the parent must find it under the same id, which it may have shown to other systems.
 *
 * Why safe: the conditions exclude a dispatch in the same transaction. They cannot cover the whole history, but the child has already
 * been asked to cancel, so a run that comes and goes after the read begins nothing that it would have to undo.
 */
async function deleteOrWake(
  { kv }: WorkerContext,
  { queue, id, revision, isLinked, markUnstarted }: LinkedChild,
): Promise<void> {
  const keys = new QueueKeys(queue);
  const triesKey = keys.keyOf('tries', id);
  const { steps, waits } = await readHistory(historyReader(kv, LINEARIZABLE), keys, id);
  const request = waits.find(({ name }) => name === CANCEL_REQUEST);
  if (request === undefined) return;
  // Rule R2: a retry of the parent must find the signals that the child has accepted.
  const signals = kv.scan({
    ...LINEARIZABLE,
    prefix: keys.prefix + signalsPrefix(id),
    keysOnly: true,
    limit: 1,
  });
  if (steps.length === 0 && waits.length === 1 && (await signals.next()).done) {
    const isUnstarted = [
      isLinked,
      // A successor or a retried child continues earlier work.
      compare.modRevision(keys.keyOf('job', id), '=', revision),
      compare.absent(keys.step(id, 1)),
      ...DISPATCH_KEYS.map((kind) => compare.absent(keys.keyOf(kind, id))),
    ];
    const deletion = await kv
      .txn()
      .if(...isUnstarted)
      .then(op.cancel(queue, id), ...markUnstarted)
      .commit();
    if (deletion.succeeded) return;
  }
  // A later backoff is that of a compensation, and the sleep of a suspended child may be part of one.
  const isDelayedByEarlierAttempt = [
    isLinked,
    compare.modRevision(triesKey, '<', request.revision),
    compare.absent(keys.keyOf('suspended', id)),
  ];
  await kv
    .txn()
    .if(...isDelayedByEarlierAttempt)
    .then(op.runNow(queue, id, { required: false }))
    .commit();
}
