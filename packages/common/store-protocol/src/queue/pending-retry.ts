/**
 * Carries out the retry that a failed attempt has recorded, when the job next runs (WORKFLOWS.md, "Retries"). The client's workers and
 * the HTTP API share this.
 *
 * Rule R1: while a request to cancel is in force, a retry repeats only compensations, in the job and in its children.
 * Rule R2: if the job had failed before it received the request, that failure is forgotten, and the handler receives the cancellation instead.
 * Why the worker decides: `op.retry()`, `op.requestCancel()` and a parent's call requeue a job without reading its history.
 */
import type { Compare } from '../commands/commands.js';
import { op, type TxnOperation } from '../operations/operations.js';
import { byEnd, type HistoryReader, type StoredHistory, type StoredWait } from './event-history.js';
import { queuePrefix } from './queues.js';
import { type Child, type JobName, linkKey, linkValue, Relatives } from './relatives.js';
import { applyRetry, cancelRequestIn, pendingRetryOf, type ReopenedJob } from './reopen.js';
import { callEventOf, type ReopenedCalls, type RetryEvent } from './step-records.js';
import { CANCEL_REQUEST, waitKey } from './waits.js';

/**
 * What the next run of the job reopens, if anything. A job that needs `from` is replayed, and fails as before (rule R3). An HTTP worker has no
 * engine that would keep it from repeating a call after a cancellation, so its failures stay.
 */
export function dueRetryOf(
  history: StoredHistory,
  worker: 'client' | 'http' = 'client',
): RetryEvent | undefined {
  const retry = pendingRetryOf(history);
  const request = requestInForce(history);
  if (retry === undefined || request === undefined) return retry?.needsFrom ? undefined : retry;
  const compensations = compensationsOf(history, retry, request);
  if (worker === 'http' || hasEndedAsCanceled(retry, request)) return { ...retry, ...compensations };
  const { steps, waits } = retry.forced ?? retry;
  return {
    ...retry,
    steps: [...steps, ...compensations.steps],
    waits: [...waits, ...compensations.waits].filter((name) => name !== CANCEL_REQUEST),
  };
}

/** A request without either flag was lifted when the job's parent called it again. */
export function requestInForce(history: StoredHistory): StoredWait | undefined {
  const request = cancelRequestIn(history);
  return request?.final || request?.direct ? request : undefined;
}

/** The record of release 0.9.0 lists the request if the handler has not reacted to it. */
function hasEndedAsCanceled(retry: RetryEvent, request: StoredWait): boolean {
  if (retry.compensations !== undefined) return retry.isCanceled === true;
  return request.afterFailure !== true && (retry.needsFrom || retry.waits.includes(CANCEL_REQUEST));
}

/** An HTTP worker and release 0.9.0 do not say which calls were protected. Those that came after the request were. */
export function compensationsOf(
  history: StoredHistory,
  retry: RetryEvent,
  request: StoredWait,
): ReopenedCalls {
  if (retry.compensations !== undefined) return retry.compensations;
  if (retry.waits.includes(CANCEL_REQUEST)) return { steps: [], waits: [] };
  const isEarlierCall = ({ child, sinceMs = 0 }: StoredWait): boolean =>
    child !== undefined && sinceMs <= (request.endMs ?? 0);
  const earlier = new Set(history.waits.filter(isEarlierCall).map(({ name }) => name));
  const events = history.steps.flatMap((step) => callEventOf(step) ?? []);
  const later = new Set(
    events.filter(({ after }) => after >= (request.sequence ?? 0)).map(({ call }) => call),
  );
  return {
    steps: retry.steps.filter((name) => later.has(name)),
    waits: retry.waits.filter((name) => !earlier.has(name)),
  };
}

/** True if a failed job that is canceled, or is about to be, may have something left to undo, itself or in a descendant. */
export async function mayHaveToCompensate(
  relatives: Relatives,
  job: JobName,
  history: StoredHistory,
): Promise<boolean> {
  const retry = pendingRetryOf(history);
  const request = cancelRequestIn(history);
  if (history.steps.length === 0 && history.waits.every((wait) => wait === request)) return false;
  if (retry === undefined || request === undefined || !hasEndedAsCanceled(retry, request)) return true;
  const { steps, waits } = compensationsOf(history, retry, request);
  if (retry.isIncomplete || steps.length + waits.length > 0) return true;
  for await (const child of relatives.failedChildren(job, history.waits))
    if (child.isLinked && child.history && (await mayHaveToCompensate(relatives, child, child.history)))
      return true;
  return false;
}

export interface RetryingWorker {
  /** Linearizable. */
  readonly read: HistoryReader;
  /** Applies the operations if the job is still held, and the conditions hold. */
  readonly commit: (operations: readonly TxnOperation[], compares?: readonly Compare[]) => Promise<unknown>;
}

/** `retry` is `dueRetryOf(history)`. If the worker is lost meanwhile, the next one repeats this. */
export async function carryOutRetry(
  worker: RetryingWorker,
  job: ReopenedJob,
  history: StoredHistory,
  retry: RetryEvent,
): Promise<void> {
  const request = requestInForce(history);
  const kept = request && (await cancelFailedChildren(worker, job, history, retry, request));
  const waits = retry.waits.filter((name) => !kept?.has(name));
  for (const operations of applyRetry(job, history, { ...retry, waits }, request !== undefined))
    await worker.commit(operations);
}

/**
 * Passes the request on to the children that have failed, other than compensations, and requeues those that may have something to undo.
 * The job waits for such a child again, unless it had gone on without it. Returns the calls that must not be reopened.
 */
async function cancelFailedChildren(
  { read, commit }: RetryingWorker,
  job: ReopenedJob,
  history: StoredHistory,
  retry: RetryEvent,
  request: StoredWait,
): Promise<Set<string>> {
  const compensations = new Set(compensationsOf(history, retry, request).waits);
  const reopened = new Set(retry.waits);
  const calls = history.waits.filter(({ name, child }) => child !== undefined && !compensations.has(name));
  const kept = new Set(
    calls.filter(({ outcome }) => outcome === undefined || outcome === 'done').map(({ name }) => name),
  );
  const relatives = new Relatives(read);
  for await (const child of relatives.failedChildren(job, calls)) {
    if (!child.isLinked) continue;
    const { queue, id, wait } = child;
    const { key, value } = op.put(linkKey(child), linkValue(job, wait.name, 'failed'));
    const ifLinked = (...success: TxnOperation[]): Promise<unknown> =>
      commit(success, [{ key, target: 'value', comparison: '=', value }]);
    const mustRun =
      child.history !== undefined && (await mayHaveToCompensate(relatives, child, child.history));
    const isAwaited = !wait.reopened && (reopened.has(wait.name) || (mustRun && byEnd(request, wait) < 0));
    const operations = [
      ...(isAwaited ? waitAgain(job, child) : []),
      ...(mustRun ? [op.retry(queue, id, { required: false })] : []),
    ];
    kept.add(wait.name);
    // A retry changes only a request that an earlier transaction has stored.
    await ifLinked({ ...op.requestCancel(queue, id, { required: false }), isFinal: true });
    if (operations.length > 0) await ifLinked(...operations);
  }
  return kept;
}

/** Restores both halves of the pending link (rule J5). Calling the child again would lift its request. */
function waitAgain(parent: JobName, { queue, id, wait }: Child): TxnOperation[] {
  const pending = JSON.stringify({ sinceMs: wait.sinceMs ?? 0, child: { queue, id } });
  return [
    op.put(queuePrefix(parent.queue) + waitKey(parent.id, wait.name), pending),
    op.put(linkKey({ queue, id }), linkValue(parent, wait.name)),
  ];
}
