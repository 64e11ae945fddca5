/** Builds the transactions with which a retry forgets outcomes of a job's history (WORKFLOWS.md, "Retries"). No I/O. */
import { KvdError } from '@kvd/protocol';
import { JOB_STEPS_MAX, SIGNAL_NAME_BYTES_MAX } from '../limits.js';
import { op, type TxnOperation } from '../operations/operations.js';
import { failedCallsIn, standingIn } from './effects.js';
import {
  type ListedEvent,
  listEvents,
  orderedEntries,
  type StoredHistory,
  type StoredStep,
  type StoredWait,
  typeOfWait,
} from './event-history.js';
import { QueueKeys } from './queue-changes.js';
import type { JobName } from './relatives.js';
import {
  APPLIED_RETRY,
  baseNameOf,
  callEventOf,
  NESTED_STEP_SEPARATOR,
  PATCH_STEP_PREFIX,
  repetitionsIn,
  repetitionsRecord,
  type ReopenedCalls,
  RETRY_STEP,
  type RetryEvent,
  type StepRecord,
  stepValue,
} from './step-records.js';
import { CANCEL_REQUEST } from './waits.js';

/** Well below the limit of a transaction. */
const OPERATIONS_MAX = 500;

/** The job whose history is changed: a running one under its claim, or a failed one with the claim 0. */
export interface ReopenedJob extends JobName {
  readonly claim: number;
}

/** What the last attempt has left for a retry to do, if anything. */
export function pendingRetryOf({ steps }: StoredHistory): RetryEvent | undefined {
  const event = steps.at(-1)?.event;
  return event?.type === 'retry' && !event.isApplied ? event : undefined;
}

/** What a retry without options reopens. */
export function retryOf(history: StoredHistory): RetryEvent {
  return pendingRetryOf(history) ?? retryEventFor(trailingFailuresOf(history));
}

export function cancelRequestIn({ waits }: StoredHistory): StoredWait | undefined {
  return waits.find(({ name, outcome }) => name === CANCEL_REQUEST && outcome !== undefined);
}

/** True if nothing has reacted to the job's request to cancel, so that a retry from there forgets no success. */
export function isRequestUnanswered(history: StoredHistory): boolean {
  const retry = pendingRetryOf(history);
  return retry?.needsFrom === false && retry.waits.includes(CANCEL_REQUEST);
}

/** What follows the first outcome that the retry reopens, including the pending waits. The handler may get there in another order. */
export function historyBehind(history: StoredHistory, retry: RetryEvent): StoredHistory {
  const entries = orderedEntries(history);
  const first = entries.findIndex(reopenedBy(retry));
  if (first < 0) return { steps: [], waits: [] };
  const later = entries.slice(first + 1);
  const pending = history.waits.filter(({ outcome }) => outcome === undefined);
  return {
    steps: later.flatMap(({ step }) => step ?? []),
    waits: [...later.flatMap(({ wait }) => wait ?? []), ...pending],
  };
}

function reopenedBy(
  retry: ReopenedCalls,
): (entry: { readonly step?: StoredStep | undefined; readonly wait?: StoredWait | undefined }) => boolean {
  const [stepNames, waitNames] = [new Set(retry.steps), new Set(retry.waits)];
  return ({ step, wait }) =>
    step === undefined
      ? waitNames.has(wait?.name ?? '')
      : stepNames.has(callEventOf(step)?.call ?? step.name);
}

/** The operations that carry out `pendingRetryOf(history)`, in transactions. The last one marks it as done. */
export function applyRetry(
  job: ReopenedJob,
  history: StoredHistory,
  retry: RetryEvent,
  isCanceled: boolean,
): TxnOperation[][] {
  const record = history.steps.at(-1) as StoredStep;
  const isForgotten = reopenedBy(retry);
  const { steps, waits } = reopenedIn(history, retry);
  // The record stays if the handler may now pass over outcomes that followed the reopened ones, and no earlier one says so.
  const others = orderedEntries(history).filter(({ step }) => step !== record);
  const first = others.findIndex(isForgotten);
  const later = others.slice(Math.max(0, first));
  const isFollowed = later.some((each) => !isForgotten(each));
  // A retry from the request has already removed that, so its place is unknown.
  const waived = retry.waits.includes(CANCEL_REQUEST) ? others : first < 0 ? [] : later;
  const laterPatches = waived.flatMap(({ step }) =>
    step?.name.startsWith(PATCH_STEP_PREFIX) ? step.name : [],
  );
  const lastSequence = history.waits.reduce((highest, { sequence = 0 }) => Math.max(highest, sequence), 0);
  // Rule J21: the failures are forgotten, but their effects may stand.
  const known = standingIn(history);
  const standing = [...new Set([...known, ...failedCallsIn({ steps, waits })])];
  const applied = { ...record, event: { ...APPLIED_RETRY, lastSequence, laterPatches, standing } };
  const remains =
    isFollowed || isCanceled ? applied : standing.length > known.length && repetitionsRecord(standing);
  const last = remains ? op.put(record.key as string, stepValue(remains)) : op.delete(record.key as string);
  return inTransactions([...forget(job, history, [...steps, ...obsoleteCutOffsIn(history)], waits), last]);
}

/** The outcomes that this record of a retry reopens. */
export function reopenedIn(history: StoredHistory, retry: ReopenedCalls): StoredHistory {
  const isReopened = reopenedBy(retry);
  return {
    steps: history.steps.filter((step) => isReopened({ step })),
    waits: history.waits.filter((wait) => isReopened({ wait })),
  };
}

/** Has the next worker reopen these calls, in place of any that the last one has recorded. Without room for that, reopens them now. */
export function storeRetry(job: ReopenedJob, history: StoredHistory, event: RetryEvent): TxnOperation[] {
  const kept = pendingRetryOf(history) === undefined ? history.steps : history.steps.slice(0, -1);
  const put = appendSteps(job, kept, [{ name: RETRY_STEP, result: 'null', event }]);
  const { steps, waits } = reopenedIn(history, event);
  return put ?? forget(job, history, steps, waits);
}

/** Stores the records behind the steps `kept`. Returns undefined if the job has no room for them. */
export function appendSteps(
  { queue, id }: ReopenedJob,
  kept: readonly StoredStep[],
  records: readonly StepRecord[],
): ReturnType<typeof op.put>[] | undefined {
  const keys = new QueueKeys(queue);
  const last = Number(kept.at(-1)?.key?.slice(keys.steps(id).length) ?? 0);
  if (last + records.length > JOB_STEPS_MAX) return undefined;
  return records.map((record, index) => op.put(keys.step(id, last + index + 1), stepValue(record)));
}

/**
 * What `force` reopens, or undefined if a plain retry does the same. An HTTP worker and release 0.9.0 do not record that. It is then the
 * last failure ahead of the reactions, with all later ones.
 */
export function forcedRetryOf(history: StoredHistory): RetryEvent | undefined {
  const retry = pendingRetryOf(history);
  if (retry?.needsFrom === false) return undefined;
  if (retry?.forced !== undefined) return { ...retry, ...retry.forced, needsFrom: false };
  const events = listEvents(history);
  const hasFailed = ({ entry: { step, wait } }: ListedEvent): boolean =>
    step === undefined ? wait.outcome === 'failed' : callEventOf(step)?.error !== undefined;
  const isCause = (event: ListedEvent): boolean =>
    hasFailed(event) &&
    !(event.entry.step ? callEventOf(event.entry.step)?.lost : event.entry.wait.canceledBy);
  const firstReaction = events.findIndex(({ name }) => retry?.reactions.includes(name));
  const cause = events.slice(0, firstReaction < 0 ? undefined : firstReaction).findLastIndex(isCause);
  if (cause < 0 && retry === undefined) return undefined;
  const failures = events.slice(Math.max(cause, 0)).filter(hasFailed);
  const trailing = trailingFailuresOf(history);
  return retryEventFor({
    steps: [...failures.flatMap(({ entry }) => entry.step ?? []), ...trailing.steps],
    waits: [...failures.flatMap(({ entry }) => entry.wait ?? []), ...trailing.waits],
  });
}

/** The event that has the next worker reopen these failures. */
export function retryEventFor({ steps, waits }: StoredHistory): RetryEvent {
  return {
    ...APPLIED_RETRY,
    steps: steps.map((step) => callEventOf(step)?.call ?? step.name),
    waits: waits.map(({ name }) => name),
    isApplied: false,
  };
}

/** The failed steps and children that nothing has followed. */
export function trailingFailuresOf(history: StoredHistory): StoredHistory {
  const hasFailed = (step: StoredStep): boolean => callEventOf(step)?.error !== undefined;
  const lastStep = history.steps.findLast((step) => !hasFailed(step));
  const children = history.waits.filter((wait) => typeOfWait(wait) === 'child');
  const lastChildMs = children.reduce((ms, { sinceMs = 0 }) => Math.max(ms, sinceMs), 0);
  const entries = orderedEntries(history);
  const tail = entries.slice(entries.findIndex(({ step }) => step !== undefined && step === lastStep) + 1);
  const waits = tail
    .flatMap(({ wait }) => wait ?? [])
    .filter((wait) => wait.outcome === 'failed' && wait.revision > (lastStep?.revision ?? 0))
    .filter(({ sinceMs = 0, endMs = 0 }) => lastChildMs < endMs || lastChildMs === sinceMs);
  const failed = tail.flatMap(({ step }) => step ?? []);
  // The steps of canceled branches are reopened only together with a failure that may have caused that.
  const losers = new Set(failed.map(callEventOf).flatMap((event) => (event?.lost ? event.call : [])));
  const hasCause = waits.length > 0 || failed.some((step) => !losers.has(callEventOf(step)?.call ?? ''));
  const steps = hasCause ? failed : [];
  const isChildLater = children.some(({ revision }) => revision > (steps[0]?.revision ?? 0));
  return { steps: isChildLater ? [] : steps, waits };
}

/** An outcome and all later ones, and the pending waits. An earlier request to cancel stays, so that a compensation can be repeated. */
export function outcomesFrom(
  job: ReopenedJob,
  history: StoredHistory,
  from: string,
  isParent: boolean,
): StoredHistory {
  const first = listEvents(history).find(({ name }) => name === from)?.entry;
  if (first === undefined) throw refusal(`the history of job '${job.id}' has no outcome named '${from}'`);
  if (first.step?.key === null)
    throw refusal(`step '${from}' was stored by release 0.4.0, and cannot be reopened`);
  const unfinished = history.waits.find(({ child, outcome }) => child && outcome === undefined)?.child;
  // A child whose wait is forgotten is deleted (rule J5).
  if (isParent && unfinished !== undefined)
    throw refusal(
      `child job '${unfinished.id}' of queue '${unfinished.queue}' has not ended, and 'from' would delete it without its compensation. ` +
        `Nothing was done. Retry job '${job.id}' when its children have ended. To end one, ask it to cancel, or delete it if it has nothing to undo`,
    );
  const outcomes = orderedEntries(history).map(({ step, wait }) => step ?? wait);
  const kept = new Set(outcomes.slice(0, outcomes.indexOf(first.step ?? first.wait)));
  // The attempts of a step and the steps nested in it precede its outcome, and are forgotten with it.
  const ended = new Set(
    history.steps
      .filter((step) => kept.has(step) && callEventOf(step)?.backoff === undefined)
      .flatMap((step) => [step.name, callEventOf(step)?.call ?? step.name]),
  );
  const obsolete = obsoleteCutOffsIn(history);
  if (pendingRetryOf(history) !== undefined) obsolete.add(history.steps.at(-1) as StoredStep);
  const steps = history.steps.filter((step) => {
    const [outer = ''] = (callEventOf(step)?.call ?? step.name).split(NESTED_STEP_SEPARATOR);
    return (
      !kept.has(step) || obsolete.has(step) || !(ended.has(outer) || ended.has(callEventOf(step)?.call ?? ''))
    );
  });
  return { steps, waits: history.waits.filter((wait) => !kept.has(wait)) };
}

/** The records of steps that a release had cut off, once all those have an outcome. Without the outcomes, they would count again. */
function obsoleteCutOffsIn({ steps }: StoredHistory): Set<StoredStep> {
  const ended = new Set(
    steps.map(callEventOf).flatMap((event) => (event?.backoff === undefined ? event?.call : [])),
  );
  const isObsolete = (step: StoredStep): boolean => {
    const counts = [...repetitionsIn([step])];
    return counts.length > 0 && counts.every(([call, count]) => count === 0 && ended.has(call));
  };
  return new Set(steps.filter(isObsolete));
}

/**
 * The waits give their signals back, except the one named `first`: going back to a wait is a request for another signal. The steps go last
 * and in order, so that the record of a retry stays until everything else is forgotten.
 */
export function forget(
  job: ReopenedJob,
  history: StoredHistory,
  steps: readonly StoredStep[],
  waits: readonly StoredWait[],
  first?: string,
): TxnOperation[] {
  const backoffs = new Set(steps.map((step) => callEventOf(step)?.backoff));
  const allWaits = [...history.waits.filter(({ name }) => backoffs.has(name)), ...waits];
  return [
    ...[...new Map(allWaits.map((wait) => [wait.name, wait])).values()].map(
      // The record of a very large signal has no room for its name, from which that of the wait is derived.
      ({ name, signal = baseNameOf(name) }): TxnOperation => ({
        type: 'withdraw-wait',
        wait: { ...job, name },
        signal:
          name === first || Buffer.byteLength(signal) > SIGNAL_NAME_BYTES_MAX || signal === ''
            ? null
            : signal,
        reopens: true,
      }),
    ),
    ...steps.flatMap(({ key }) => (key === null ? [] : op.delete(key))),
  ];
}

export function refusal(message: string): KvdError {
  return new KvdError('KVD_BAD_REQUEST', message);
}

export function inTransactions(operations: readonly TxnOperation[]): TxnOperation[][] {
  const transactions: TxnOperation[][] = [];
  for (let start = 0; start < operations.length; start += OPERATIONS_MAX)
    transactions.push(operations.slice(start, start + OPERATIONS_MAX));
  return transactions;
}
