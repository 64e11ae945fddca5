/**
 * Decides which outcomes a retry forgets, and builds the transactions for that (WORKFLOWS.md, "Retries"). The client, its
 * workers and the HTTP API share this.
 *
 * Rule H5: a retry never continues behind a step that may have been compensated, unless the operator says where.
 */
import { KvdError } from '../errors.js';
import type { Compare } from '../commands/commands.js';
import type { TxnParts } from '../commands/txn-codec.js';
import { joinJsonMembers } from '../json/json-scan.js';
import { JOB_STEPS_MAX, SIGNAL_NAME_BYTES_MAX } from '../limits.js';
import { op, type TxnOperation } from '../operations/operations.js';
import {
  type HistoryReader,
  isStepResult,
  listEvents,
  orderedEntries,
  readHistory,
  type StoredHistory,
  type StoredStep,
  type StoredWait,
  typeOfWait,
} from './event-history.js';
import type { QueueKeys } from './queue-changes.js';
import { type ChildReader, isHeldByAncestor, isStructuredParent, newChildReader } from './relatives.js';
import {
  APPLIED_RETRY,
  baseNameOf,
  callEventOf,
  NESTED_STEP_SEPARATOR,
  REPETITIONS_STEP,
  repetitionsIn,
  RETRY_STEP,
  type RetryEvent,
  stepValue,
} from './step-records.js';
import { CANCEL_REQUEST } from './waits.js';

/** Well below the limit of a transaction. */
const OPERATIONS_MAX = 500;
const NAMES_SHOWN_MAX = 5;

/** The job whose history is changed: a running one under its claim, or a failed one with the claim 0. */
export interface ReopenedJob {
  readonly queue: string;
  readonly id: string;
  readonly claim: number;
}

/** What the last attempt has left for a retry to do, if anything. */
export function pendingRetryOf({ steps }: StoredHistory): RetryEvent | undefined {
  const event = steps.at(-1)?.event;
  return event?.type === 'retry' && !event.isApplied ? event : undefined;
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
  retry: RetryEvent,
): (entry: { readonly step?: StoredStep | undefined; readonly wait?: StoredWait | undefined }) => boolean {
  const [stepNames, waitNames] = [new Set(retry.steps), new Set(retry.waits)];
  return ({ step, wait }) =>
    step === undefined
      ? waitNames.has(wait?.name ?? '')
      : stepNames.has(callEventOf(step)?.call ?? step.name);
}

/** The operations that carry out `pendingRetryOf(history)`, in transactions. The last one marks it as done. */
export function applyRetry(job: ReopenedJob, history: StoredHistory, retry: RetryEvent): TxnOperation[][] {
  const record = history.steps.at(-1) as StoredStep;
  const isForgotten = reopenedBy(retry);
  const obsolete = obsoleteCutOffsIn(history);
  const steps = history.steps.filter((step) => isForgotten({ step }) || obsolete.has(step));
  const waits = history.waits.filter((wait) => isForgotten({ wait }));
  // The record stays if the handler may now pass over outcomes that followed the reopened ones, and no earlier one says so.
  const others = orderedEntries(history).filter(({ step }) => step !== record);
  const isFollowed = others
    .slice(Math.max(0, others.findIndex(isForgotten)))
    .some((each) => !isForgotten(each));
  const lastSequence = history.waits.reduce((highest, { sequence = 0 }) => Math.max(highest, sequence), 0);
  const applied = stepValue({ ...record, event: { ...APPLIED_RETRY, lastSequence } });
  const last = isFollowed ? op.put(record.key as string, applied) : op.delete(record.key as string);
  return inTransactions([...forget(job, history, steps, waits), last]);
}

/** How `prepareRetry()` reaches a queue. */
export interface RetryAccess {
  readonly keys: QueueKeys;
  /** Linearizable. */
  readonly read: HistoryReader;
  /** Returns whether the conditions held. */
  readonly commit: (txn: TxnParts) => Promise<boolean>;
}

export interface RetryChoices {
  readonly from?: string | undefined;
  readonly skipsCanceled?: boolean;
}

/**
 * Makes the history of a failed job ready for its retry. Returns false if the job is not failed, or is skipped.
 * @throws KvdError KVD_BAD_REQUEST: the job has no outcome named `from`, `from` would delete a child, or the job has compensated and
 *   `from` is missing
 */
export async function prepareRetry(
  { keys, read, commit }: RetryAccess,
  id: string,
  { from, skipsCanceled = false }: RetryChoices,
): Promise<boolean> {
  const key = keys.keyOf('failed', id);
  let isUnchanged: Compare | undefined;
  for await (const { modRevision } of read({ key }))
    isUnchanged = { key: Buffer.from(key), target: 'mod-revision', comparison: '=', number: modRevision };
  if (isUnchanged === undefined) return false;
  const history = await readHistory(read, keys, id);
  const job = { queue: keys.queue, id, claim: 0 };
  if (
    skipsCanceled &&
    ((await wouldUndoCancellation(history, newChildReader(read))) || (await isHeldByAncestor(read, job)))
  )
    return false;
  const retry = pendingRetryOf(history);
  if (from === undefined && retry?.needsFrom === true)
    throw fromRequired(id, retry, await compensatedChildIn(history.waits, newChildReader(read)));
  const isParent = history.waits.some(({ child }) => child) && (await isStructuredParent(read, job));
  const operations =
    from === undefined
      ? reopenFailure(keys, job, history, isParent)
      : reopenFrom(job, history, from, isParent);
  for (const success of inTransactions(operations))
    if (!(await commit({ compares: [isUnchanged], success, failure: [] }))) return false;
  return true;
}

async function wouldUndoCancellation(history: StoredHistory, readChild: ChildReader): Promise<boolean> {
  const isCanceled = history.waits.some(
    ({ name, outcome }) => name === CANCEL_REQUEST && outcome !== undefined,
  );
  if (isCanceled || pendingRetryOf(history)?.hasCanceledChild === true) return true;
  for (const wait of reopenedWaitsOf(history).filter(({ canceledBy }) => canceledBy === 'client')) {
    // The child may have handled the cancellation of a descendant, and failed later for another reason.
    const child = await readChild(wait);
    if (
      child === undefined ||
      pendingRetryOf(child)?.needsFrom ||
      (await wouldUndoCancellation(child, readChild))
    )
      return true;
  }
  return false;
}

/** The waits that a retry without `from` reopens. */
function reopenedWaitsOf(history: StoredHistory): readonly StoredWait[] {
  const retry = pendingRetryOf(history);
  if (retry === undefined) return trailingFailuresOf(history).waits;
  const names = new Set(retry.waits);
  return history.waits.filter(({ name }) => names.has(name));
}

/** A failed child of these waits, or a descendant, that needs a `from` of its own. The deepest comes first. */
async function compensatedChildIn(
  waits: readonly StoredWait[],
  readChild: ChildReader,
): Promise<StoredWait['child']> {
  for (const wait of waits.filter(({ outcome }) => outcome === 'failed')) {
    const child = await readChild(wait);
    if (child === undefined) continue;
    const descendant = await compensatedChildIn(child.waits, readChild);
    if (descendant !== undefined || pendingRetryOf(child)?.needsFrom) return descendant ?? wait.child;
  }
  return undefined;
}

/** If the worker has said what to reopen, the next one does it. Otherwise, reopens the failures that nothing has followed. */
function reopenFailure(
  keys: QueueKeys,
  job: ReopenedJob,
  history: StoredHistory,
  isParent: boolean,
): TxnOperation[] {
  if (pendingRetryOf(history) !== undefined) return [];
  const failures = trailingFailuresOf(history);
  const number = Number(history.steps.at(-1)?.key?.slice(keys.steps(job.id).length) ?? 0) + 1;
  // Rule J17: the call of a structured parent keeps its child if the next worker reopens it.
  if (isParent && failures.waits.length > 0 && number <= JOB_STEPS_MAX) {
    const record = stepValue({ name: RETRY_STEP, result: 'null', event: retryEventFor(failures) });
    return [op.put(keys.step(job.id, number), record)];
  }
  return forget(job, history, failures.steps, failures.waits);
}

/** The event that has the next worker reopen these failures. */
export function retryEventFor({ steps, waits }: StoredHistory): RetryEvent {
  return {
    type: 'retry',
    steps: steps.map((step) => callEventOf(step)?.call ?? step.name),
    waits: waits.map(({ name }) => name),
    reactions: [],
    needsFrom: false,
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

/** It names no step, because only the author of the handler knows what a compensation has undone. */
function fromRequired(id: string, { reactions }: RetryEvent, child: StoredWait['child']): KvdError {
  const names = reactions.slice(0, NAMES_SHOWN_MAX).map((name) => `'${name}'`);
  const adviceOnChild =
    child === undefined
      ? ''
      : `. Child job '${child.id}' of queue '${child.queue}' has compensated too. Unless this job will call it with other data or ` +
        "not at all, first retry it with a 'from' of its own, or it will fail again";
  return new KvdError(
    'KVD_BAD_REQUEST',
    `job '${id}' ran ${names.join(', ')} after its failure, which may have undone earlier steps. Nothing was done. Retry it ` +
      `with 'from' set to the first step of its history that must run again${adviceOnChild}`,
  );
}

/** Forgets an outcome and all later ones, and the pending waits. An earlier request to cancel stays, so that a compensation can be repeated. */
function reopenFrom(
  job: ReopenedJob,
  history: StoredHistory,
  from: string,
  isParent: boolean,
): TxnOperation[] {
  const first = listEvents(history).find(({ name }) => name === from)?.entry;
  if (first === undefined)
    throw new KvdError('KVD_BAD_REQUEST', `the history of job '${job.id}' has no outcome named '${from}'`);
  if (first.step?.key === null)
    throw new KvdError(
      'KVD_BAD_REQUEST',
      `step '${from}' was stored by release 0.4.0, and cannot be reopened`,
    );
  const unfinished = history.waits.find(({ child, outcome }) => child && outcome === undefined)?.child;
  // A child whose wait is forgotten is deleted (rule J5).
  if (isParent && unfinished !== undefined)
    throw new KvdError(
      'KVD_BAD_REQUEST',
      `child job '${unfinished.id}' of queue '${unfinished.queue}' has not ended, and 'from' would delete it without its compensation. ` +
        `Nothing was done. Retry job '${job.id}' when its children have ended. To end one, ask it to cancel, or delete it if it has nothing to undo`,
    );
  const entries = orderedEntries(history);
  const kept = new Set(
    entries
      .slice(
        0,
        entries.findIndex(({ step, wait }) => (step ?? wait) === (first.step ?? first.wait)),
      )
      .map(({ step, wait }) => step ?? wait),
  );
  // The attempts of a step and the steps nested in it precede its outcome, and are forgotten with it.
  const ended = new Set(
    history.steps
      .filter((step) => kept.has(step) && callEventOf(step)?.backoff === undefined)
      .flatMap((step) => [step.name, callEventOf(step)?.call ?? step.name]),
  );
  const obsolete = obsoleteCutOffsIn(history);
  const steps = history.steps.filter((step) => {
    const [outer = ''] = (callEventOf(step)?.call ?? step.name).split(NESTED_STEP_SEPARATOR);
    return (
      !kept.has(step) || obsolete.has(step) || !(ended.has(outer) || ended.has(callEventOf(step)?.call ?? ''))
    );
  });
  const waits = history.waits.filter((wait) => !kept.has(wait));
  const replaced = steps.find(({ key }) => key !== null);
  const others = steps.map((step) => (step === replaced ? { ...step, key: null } : step));
  const counts =
    replaced === undefined ? [] : [op.put(replaced.key as string, repetitionsAfter(history, steps))];
  return [...counts, ...forget(job, history, others, waits, first.wait)];
}

/**
 * A step whose success is forgotten is meant to have its effect again, so it needs another idempotency key. A step that has
 * failed keeps its key, because it may have had its effect unnoticed.
 */
function repetitionsAfter({ steps }: StoredHistory, forgotten: readonly StoredStep[]): string {
  const counts = repetitionsIn(steps);
  for (const call of forgotten.filter(isStepResult).map((step) => callEventOf(step)?.call ?? step.name))
    counts.set(call, (counts.get(call) ?? 0) + 1);
  const result = joinJsonMembers(
    [...counts].flatMap(([call, count]) => (count > 0 ? [[call, String(count)] as const] : [])),
  );
  return stepValue({ name: REPETITIONS_STEP, result, event: APPLIED_RETRY });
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
 * The waits give their signals back, except `first`: going back to a wait is a request for another signal. The steps go last
 * and in order, so that the record of a retry stays until everything else is forgotten.
 */
function forget(
  job: ReopenedJob,
  history: StoredHistory,
  steps: readonly StoredStep[],
  waits: readonly StoredWait[],
  first?: StoredWait,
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
          name === first?.name || Buffer.byteLength(signal) > SIGNAL_NAME_BYTES_MAX || signal === ''
            ? null
            : signal,
        reopens: true,
      }),
    ),
    ...steps.flatMap(({ key }) => (key === null ? [] : op.delete(key))),
  ];
}

function inTransactions(operations: readonly TxnOperation[]): TxnOperation[][] {
  const transactions: TxnOperation[][] = [];
  for (let start = 0; start < operations.length; start += OPERATIONS_MAX)
    transactions.push(operations.slice(start, start + OPERATIONS_MAX));
  return transactions;
}
