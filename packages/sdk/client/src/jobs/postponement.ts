/**
 * Postpones a job whose history this worker's handler cannot replay (docs/internals/WORKFLOWS.md, "Postponement").
 *
 * Rule H14: a mismatch of code is no failure of the job. It returns to the queue with a backoff, uses no attempt, and its parent
 *   learns nothing.
 * Why: in a rolling deployment, another worker has the code that fits.
 * Persists: the reason and the count in a call record, and the next worker in `resume/ID`. Every release accepts both.
 */
import { attemptEnd, jsonMembers, type KvdError, type TxnOperation } from '@kvd/store-protocol';
import { op } from '../txn.js';
import type { Dispatch } from './dispatch.js';
import { integerFieldOrZero } from './job-view.js';
import { LINEARIZABLE, retryTransient } from './retry.js';
import { warn } from './warn.js';

const BACKOFF_MS = 1_000;
const BACKOFF_MS_MAX = 60_000;
const REASON_LENGTH_MAX = 1_000;

/** `operations` are committed with the postponement. */
export async function postpone(
  dispatch: Dispatch,
  reason: KvdError,
  operations: readonly TxnOperation[],
): Promise<void> {
  const { context, reference, postponementKey, assigned } = dispatch;
  const { kv, keys, session } = context;
  const [earlier, worker] = await retryTransient(
    () => Promise.all([kv.get(postponementKey, LINEARIZABLE), nextWorker(dispatch)]),
    session.signal,
  );
  const count = integerFieldOrZero(jsonMembers(earlier?.text() ?? ''), 'count') + 1;
  const record = {
    withdrawn: { sinceMs: 0 },
    count,
    attempt: assigned.attempt,
    reason: reason.message.slice(0, REASON_LENGTH_MAX),
  };
  const preference =
    worker === undefined
      ? []
      : [op.put(keys.keyOf('resume', reference.id), JSON.stringify({ worker, claim: 0 }))];
  // The new record replaces the old one, which a release would delete.
  dispatch.notes.wasPostponed = false;
  await dispatch.release(
    attemptEnd.release(reference, Math.min(BACKOFF_MS * 2 ** (count - 1), BACKOFF_MS_MAX)),
    [...operations, op.put(postponementKey, JSON.stringify(record)), ...preference],
  );
  // A job that stays postponed is reported again, but ever more rarely.
  if (dispatch.isReleased && Number.isInteger(Math.log2(count)))
    warn(`job '${reference.id}' of queue '${reference.queue}' is postponed`, reason.message, reason.code);
}

/** Among idle workers the cluster always chooses the same one. So each worker passes the job to the next, in the order of their names. */
async function nextWorker({ context }: Dispatch): Promise<string | undefined> {
  const { kv, keys, session } = context;
  const prefix = keys.keyOf('worker');
  const names: string[] = [];
  for await (const { key } of kv.scan({ ...LINEARIZABLE, prefix, keysOnly: true }))
    names.push(key.slice(prefix.length));
  const offlinePrefix = keys.keyOf('offline');
  const excluded = new Set([session.name]);
  for await (const { key } of kv.scan({ ...LINEARIZABLE, prefix: offlinePrefix, keysOnly: true }))
    excluded.add(key.slice(offlinePrefix.length));
  const others = names.filter((name) => !excluded.has(name));
  return others.find((name) => name > session.name) ?? others[0];
}
