/**
 * Decides whether a worker of `work()` calls the handler of a job that has waits or a request to cancel. Its code outside of steps runs
 * again with every call, so this has to be known beforehand.
 *
 * Rule J12: a canceled job of work() starts no new attempt. Only a compensation that was cut off, or is retried, continues.
 */
import {
  backoffWaitsOf,
  callEventOf,
  CANCEL_REQUEST,
  hasLostWorker,
  dueRetryOf,
  NO_CALLS,
  readHistory,
  type RetryEvent,
  retryOf,
  type StoredHistory,
  storeRetry,
  waitKey,
} from '@kvd/store-protocol';
import type { Dispatch } from './dispatch.js';
import type { RunEnd } from './handler-run.js';
import { cancelRequestError, quoted, replayError } from './replay/call.js';
import { compensationFlagOf } from './replay/call-ids.js';
import { hasUnmarkedStep } from './replay/history-origin.js';
import { historyReader } from './history-reader.js';
import { LINEARIZABLE, retryTransient } from './retry.js';

/** Returns undefined if the handler is to be called. */
export async function checkStart({ context, reference, assigned }: Dispatch): Promise<RunEnd | undefined> {
  const { kv, keys, session } = context;
  let hasCallRecords = false;
  const onWithdrawn = (): void => {
    hasCallRecords = true;
  };
  const history = await retryTransient(
    () => readHistory(historyReader(kv, LINEARIZABLE), keys, reference.id, onWithdrawn),
    session.signal,
  );
  const { steps, waits } = history;
  const backoffs = backoffWaitsOf(steps);
  const wait = waits.find(({ name }) => name !== CANCEL_REQUEST && !backoffs.has(name));
  if (wait !== undefined) {
    const problem = `its history has the wait ${quoted(wait.name)}, which needs a worker of queue.workflow()`;
    return { type: 'postponed', reason: replayError(problem) };
  }
  const request = waits.find(({ name, outcome }) => name === CANCEL_REQUEST && outcome !== undefined);
  if (request === undefined || dueRetryOf(history)?.waits.includes(CANCEL_REQUEST)) return undefined;
  const exists = async (key: string): Promise<boolean> =>
    (await retryTransient(() => kv.get(key, LINEARIZABLE), session.signal)) !== undefined;
  const flagKey = keys.prefix + waitKey(reference.id, compensationFlagOf(request));
  const hasBegunToCompensate =
    steps.some((step) => (callEventOf(step)?.after ?? -1) >= (request.sequence ?? 0)) ||
    // Rule H17: an earlier release stored nothing before the first step of a compensation had ended.
    (hasLostWorker(assigned) && hasUnmarkedStep(steps)) ||
    (await exists(flagKey));
  if (hasBegunToCompensate) return undefined;
  // Rule J14: a parent only lifts the request of a job that has a history. The next worker removes it if this record says so.
  const hasHistory = steps.length > 0 || hasCallRecords;
  const operations = hasHistory ? storeRetry(reference, history, canceledRetryOf(history)) : [];
  // Rule J21: any earlier run may have had an effect, also outside of steps. A failure, a release and a retry each leave `tries/ID`.
  const hasRun =
    steps.length > 0 || hasLostWorker(assigned) || (await exists(keys.keyOf('tries', reference.id)));
  const record = { operations, isCanceled: !hasRun };
  return { type: 'failed', error: cancelRequestError(reference.id), isPermanent: true, record };
}

/** Says that the job has nothing to compensate, and how it goes on if the request is removed. */
function canceledRetryOf(history: StoredHistory): RetryEvent {
  const retry = retryOf(history);
  const waits = retry.needsFrom ? retry.waits : [...new Set([...retry.waits, CANCEL_REQUEST])];
  return { ...retry, waits, compensations: NO_CALLS, isCanceled: true };
}
