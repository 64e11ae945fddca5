/**
 * Decides whether an operator's retry of a failed job is accepted, and prepares the job's history for it (WORKFLOWS.md, "Retries").
 * The client and the HTTP API share this.
 *
 * Rule R1: a canceled job is retried only to compensate, unless the retry names the request, as its `from` or its `revoke`.
 * Rule R3: a retry that cannot change anything is refused, and the error names the job and the option that would.
 * Rule R4: only `from` repeats an effect under a new key, and only `from` or `force` continues behind a step that may have been undone.
 */
import { KvdError } from '@kvd/protocol';
import type { Compare } from '../commands/commands.js';
import type { TxnParts } from '../commands/txn-codec.js';
import { jsonMembers } from '../json/json-scan.js';
import type { TxnOperation } from '../operations/operations.js';
import {
  hasCancelRequest,
  type HistoryReader,
  isStepResult,
  listEvents,
  readHistory,
  type StoredHistory,
  type StoredWait,
  typeOfWait,
} from './event-history.js';
import { compensationsOf, mayHaveToCompensate } from './pending-retry.js';
import type { QueueKeys } from './queue-changes.js';
import { type JobName, Relatives } from './relatives.js';
import {
  cancelRequestIn,
  forcedRetryOf,
  forgetRequest,
  inTransactions,
  pendingRetryOf,
  type ReopenedJob,
  reopenFailure,
  reopenFrom,
  retryEventFor,
  storeRetry,
  trailingFailuresOf,
} from './reopen.js';
import { callEventOf, type ReopenedCalls, type RetryEvent } from './step-records.js';
import { CANCEL_REQUEST } from './waits.js';

const NAMES_SHOWN_MAX = 5;
const AND_REVOKE = `, and 'revoke' set to '${CANCEL_REQUEST}'`;

/** How `prepareRetry()` reaches a queue. */
export interface RetryAccess {
  readonly keys: QueueKeys;
  /** Linearizable. */
  readonly read: HistoryReader;
  /** Returns whether the conditions held. */
  readonly commit: (txn: TxnParts) => Promise<boolean>;
}

/** `all` is a plain retry that skips children and canceled jobs, unless they have a compensation to repeat. */
export type RetryMode = { readonly type: 'plain' | 'all' | 'force' } | RetryFrom;

interface RetryFrom {
  readonly type: 'from';
  readonly from: string;
  /** True if the job may forget a request to cancel. */
  readonly mayRevoke: boolean;
  /** True if the operator says that the steps ahead of the request to cancel have not been undone. */
  readonly isForced: boolean;
}

/** @throws KvdError KVD_BAD_REQUEST */
export function retryModeOf(from: unknown, force: unknown = false, revoke?: unknown): RetryMode {
  if (revoke !== undefined && (revoke !== CANCEL_REQUEST || from === undefined))
    throw refusal(`revoke: expected '${CANCEL_REQUEST}', together with 'from'`);
  if (typeof force !== 'boolean') throw refusal('force: expected true or false');
  if (from === undefined) return { type: force ? 'force' : 'plain' };
  if (typeof from !== 'string') throw refusal('from: expected the name of a step or a wait');
  if (force && from !== CANCEL_REQUEST)
    throw refusal(
      `'force' repeats only the failed call, so it cannot be combined with 'from', unless that is '${CANCEL_REQUEST}'`,
    );
  return { type: 'from', from, mayRevoke: from === CANCEL_REQUEST || revoke !== undefined, isForced: force };
}

/** A job that would fail again, and what it needs instead. */
interface Obstacle {
  readonly job: JobName;
  readonly problem: string;
  readonly remedy: string;
  /** True if somebody has canceled or deleted a job on purpose. */
  readonly isDeliberate: boolean;
}

interface FailedJob {
  readonly job: ReopenedJob;
  readonly history: StoredHistory;
  readonly access: RetryAccess;
  readonly relatives: Relatives;
}

/**
 * Makes the history of a failed job ready for its retry. Returns false if the job is not failed, or is skipped.
 * @throws KvdError KVD_BAD_REQUEST: the retry is refused
 */
export async function prepareRetry(access: RetryAccess, id: string, mode: RetryMode): Promise<boolean> {
  const { keys, read, commit } = access;
  const job = { queue: keys.queue, id, claim: 0 };
  const relatives = new Relatives(read);
  const key = keys.keyOf('failed', id);
  let isUnchanged: Compare | undefined;
  for await (const { modRevision, value } of read({ key })) {
    if (mode.type === 'all' && (await isSkippedChild(access, job, value))) return false;
    isUnchanged = { key: Buffer.from(key), target: 'mod-revision', comparison: '=', number: modRevision };
  }
  if (isUnchanged === undefined) return false;
  const failed = { job, history: await readHistory(read, keys, id), access, relatives };
  const operations = await operationsFor(failed, mode);
  if (operations === null) return false;
  for (const success of inTransactions(operations))
    if (!(await commit({ compares: [isUnchanged], success, failure: [] }))) return false;
  return true;
}

/** Rule R3. A canceled child only compensates, which its parent may no longer be there to ask for. */
async function isSkippedChild({ read, keys }: RetryAccess, job: JobName, failure: string): Promise<boolean> {
  const fields = jsonMembers(failure);
  if (!fields.has('isChild') && !(await new Relatives(read).hasParent(job))) return false;
  if (fields.has('canceled')) return true;
  if (!(await hasCancelRequest(read, keys, job.id))) return true;
  const history = await readHistory(read, keys, job.id);
  const request = cancelRequestIn(history);
  if (!request?.final && !request?.direct) return true;
  const { steps, waits } = compensationsOf(history, retryOf(history), request);
  return steps.length + waits.length === 0 && pendingRetryOf(history)?.isIncomplete !== true;
}

/** Returns null if the job is skipped. */
async function operationsFor(failed: FailedJob, mode: RetryMode): Promise<TxnOperation[] | null> {
  const { job, history, access, relatives } = failed;
  const isParent = history.waits.some(({ child }) => child) && (await relatives.isStructuredParent(job));
  if (mode.type === 'from') return goBack(failed, mode, isParent);
  const request = cancelRequestIn(history);
  const forced = mode.type === 'force' ? forcedRetryOf(history) : undefined;
  if (request === undefined) {
    const obstacle = await obstacleToResuming(failed, forced ?? retryOf(history));
    if (obstacle?.isDeliberate && mode.type === 'all') return null;
    if (obstacle !== undefined) throw refusalFor(job, obstacle);
  } else if (mode.type === 'all' && !(await hasLeftEffects(failed))) return null;
  else await checkCompensation(failed, request, mode);
  return forced === undefined
    ? reopenFailure(access.keys, job, history, isParent)
    : storeRetry(access.keys, job, history, forced);
}

/** `retryAll()` either retries such a canceled job, or reports it. */
async function hasLeftEffects({ job, history, access }: FailedJob): Promise<boolean> {
  if (pendingRetryOf(history)?.uncompensated !== undefined) return true;
  return mayHaveToCompensate(new Relatives(access.read), job, history);
}

async function obstacleToResuming(failed: FailedJob, retry: RetryEvent): Promise<Obstacle | undefined> {
  const { job, history, relatives } = failed;
  const ancestor = await relatives.canceledAncestorOf(job);
  if (ancestor !== undefined) {
    const problem = `was canceled, and so is its descendant '${job.id}'`;
    return {
      job: ancestor,
      problem,
      remedy: `to compensate, or ${fromUndoneStep([])}${AND_REVOKE}`,
      isDeliberate: true,
    };
  }
  const below = await obstacleAmong(relatives, job, history, retry.forced ?? retry);
  return retry.needsFrom ? withDescendant(hasReacted(job, history, retry), below) : below;
}

/** A retry with `from` may be accepted although a child is in its way (see `goBack()`), so its advice names that child. */
function withDescendant(own: Obstacle, below: Obstacle | undefined): Obstacle {
  if (below === undefined || below.job === own.job) return own;
  const advice =
    `. Child ${describe(below.job)} ${below.problem}. Unless it will be called with other data or not at all, ` +
    `first retry that ${below.remedy}`;
  return { ...own, remedy: own.remedy + advice };
}

/** Rule R1. */
async function checkCompensation(failed: FailedJob, request: StoredWait, mode: RetryMode): Promise<void> {
  const { job, history, access, relatives } = failed;
  const retry = retryOf(history);
  const canceled = wasCanceled(job, history);
  if (mode.type === 'force') throw refusalFor(job, canceled);
  if (!(await mayHaveToCompensate(new Relatives(access.read), job, history))) {
    const doubt =
      retry.uncompensated === undefined
        ? ''
        : `, but its step '${retry.uncompensated}' has, and may have had its effect: check that, and then drop the job`;
    throw refusalFor(job, { ...canceled, problem: `was canceled, and no compensation has failed${doubt}` });
  }
  const compensations = compensationsOf(history, retry, request);
  const obstacle = await obstacleAmong(relatives, job, history, compensations);
  if (obstacle !== undefined) throw refusalFor(job, obstacle);
}

async function goBack(
  failed: FailedJob,
  { from, mayRevoke, isForced }: RetryFrom,
  isParent: boolean,
): Promise<TxnOperation[]> {
  const { job, history, relatives } = failed;
  const retry = pendingRetryOf(history);
  // If nothing has been undone, the steps that have succeeded despite the request keep their outcomes.
  if (from === CANCEL_REQUEST && retry?.waits.includes(from) && !retry.needsFrom) {
    const obstacle = await obstacleInChildren(relatives, job, waitsAmong(history, retry));
    if (obstacle !== undefined) throw refusalFor(job, obstacle);
    return forgetRequest(job, history);
  }
  const operations = reopenFrom(job, history, from, isParent);
  if (from === CANCEL_REQUEST && !isForced) checkNothingUndone(job, history);
  const events = listEvents(history).map(({ name, entry }) => ({ name, ...entry }));
  const forgotten = events.slice(events.findIndex(({ name }) => name === from));
  const revokes = forgotten.some(({ name }) => name === CANCEL_REQUEST);
  if (revokes && !mayRevoke)
    throw refusal(
      `job '${job.id}' was canceled after '${from}', and this retry would revoke that. Nothing was done. ` +
        `If the job is to run again despite its cancellation, also set 'revoke' to '${CANCEL_REQUEST}'`,
    );
  const staysCanceled = cancelRequestIn(history) && !revokes;
  // After another result, a child may be called with other data, and is then replaced (rule J17).
  const firstResult = forgotten.findIndex(({ step, wait }) =>
    step === undefined ? wait?.outcome !== 'failed' && wait?.outcome !== 'canceled' : isStepResult(step),
  );
  const repeated = forgotten
    .slice(0, firstResult < 0 ? undefined : firstResult)
    .flatMap(({ wait }) => wait ?? []);
  const obstacle = staysCanceled ? undefined : await obstacleInChildren(relatives, job, repeated);
  if (obstacle !== undefined) throw refusalFor(job, obstacle);
  return operations;
}

/** Rule R4. The place of the request is not the operator's choice, so naming it says nothing about the steps ahead of it. */
function checkNothingUndone(job: JobName, history: StoredHistory): void {
  const compensations = possibleCompensationsOf(history);
  if (compensations === undefined) return;
  const events = listEvents(history);
  const kept = events
    .slice(
      0,
      events.findIndex(({ name }) => name === CANCEL_REQUEST),
    )
    .filter(({ name }) => !name.startsWith('kvd:'))
    .filter(({ entry: { step, wait } }) =>
      step === undefined ? wait.outcome === 'done' : isStepResult(step),
    );
  if (kept.length === 0) return;
  throw refusalFor(job, {
    job,
    problem: `would not repeat ${listOf(kept.map(({ name }) => name))}, which its compensations may have undone`,
    remedy:
      `${fromUndoneStep(compensations)}${AND_REVOKE}. ` +
      "If nothing ahead of the request to cancel was undone, add 'force' instead",
    isDeliberate: true,
  });
}

/** What a retry without options reopens. */
function retryOf(history: StoredHistory): RetryEvent {
  return pendingRetryOf(history) ?? retryEventFor(trailingFailuresOf(history));
}

function waitsAmong(history: StoredHistory, calls: ReopenedCalls): StoredWait[] {
  const names = new Set(calls.waits);
  return history.waits.filter(({ name }) => names.has(name));
}

/** Why these calls cannot be repeated without `from`. */
async function obstacleAmong(
  relatives: Relatives,
  job: JobName,
  history: StoredHistory,
  calls: ReopenedCalls,
): Promise<Obstacle | undefined> {
  const waits = waitsAmong(history, calls);
  // The job itself deletes a canceled child that has not started. The wait for an erased child does not name it.
  const isDeleted = (wait: StoredWait): boolean =>
    typeOfWait(wait) === 'child' &&
    wait.outcome === 'canceled' &&
    (wait.child === undefined || pendingRetryOf(history)?.hasCanceledChild === true);
  const deleted = waits.find(isDeleted);
  return deleted === undefined ? obstacleInChildren(relatives, job, waits, true) : childIsGone(job, deleted);
}

/** The first child or descendant that would fail again if these calls were repeated. */
async function obstacleInChildren(
  relatives: Relatives,
  job: JobName,
  waits: readonly StoredWait[],
  needsSameChild = false,
): Promise<Obstacle | undefined> {
  for await (const child of relatives.failedChildren(job, waits)) {
    const { history } = child;
    if (child.isGone && needsSameChild) return childIsGone(job, child.wait);
    if (history === undefined) continue;
    const retry = retryOf(history);
    const isCanceled = cancelRequestIn(history)?.direct === true;
    if (isCanceled || retry.needsFrom) {
      const own = isCanceled ? wasCanceled(child, history) : hasReacted(child, history, retry);
      return withDescendant(own, await obstacleInChildren(relatives, child, history.waits));
    }
    const obstacle = await obstacleAmong(relatives, child, history, retry);
    if (obstacle !== undefined) return obstacle;
  }
  return undefined;
}

/** It names no step, because only the author of the handler knows what a compensation has undone. */
function hasReacted(job: JobName, history: StoredHistory, { reactions }: RetryEvent): Obstacle {
  const request = cancelRequestIn(history);
  if (request !== undefined && !request.afterFailure)
    return { ...wasCanceled(job, history), isDeliberate: false };
  const alternative = request === undefined ? ", or with 'force' if nothing was undone" : AND_REVOKE;
  return {
    job,
    problem: `ran ${listOf(reactions)} after its failure, which may have undone earlier steps`,
    remedy: fromUndoneStep(reactions) + alternative,
    isDeliberate: false,
  };
}

function wasCanceled(job: JobName, history: StoredHistory): Obstacle {
  const compensations = possibleCompensationsOf(history);
  const remedy =
    compensations === undefined
      ? `with 'from' set to '${CANCEL_REQUEST}'`
      : `${fromUndoneStep(compensations)}, no later than the request to cancel${AND_REVOKE}`;
  return { job, problem: 'was canceled', remedy, isDeliberate: true };
}

/** Undefined if a canceled job has undone nothing. The list is empty if it may have, but its record names no call. */
function possibleCompensationsOf(history: StoredHistory): readonly string[] | undefined {
  const retry = pendingRetryOf(history);
  if (retry?.needsFrom) return retry.reactions;
  const steps = stepsAfterRequest(history, retry);
  return steps.length === 0 ? undefined : steps;
}

/** These may have compensated, unless the record lists the request, which says that nothing has reacted to it. */
function stepsAfterRequest(history: StoredHistory, retry: RetryEvent | undefined): string[] {
  if (retry?.waits.includes(CANCEL_REQUEST)) return [];
  const sequence = cancelRequestIn(history)?.sequence ?? Infinity;
  const events = history.steps.flatMap((step) => callEventOf(step) ?? []);
  const later = events.filter(({ call, after }) => after >= sequence && !call.startsWith('kvd:'));
  return [...new Set(later.map(({ call }) => call))];
}

function fromUndoneStep(compensations: readonly string[]): string {
  const subject = compensations.length === 0 ? 'its compensations' : listOf(compensations);
  return `with 'from' set to the earliest step that ${subject} ${compensations.length === 1 ? 'has' : 'have'} undone`;
}

function listOf(names: readonly string[]): string {
  const shown = names.slice(0, NAMES_SHOWN_MAX).map((name) => `'${name}'`);
  return shown.join(', ') + (names.length > shown.length ? ' and others' : '');
}

function childIsGone(job: JobName, { name }: StoredWait): Obstacle {
  const problem = `has called a child in '${name}' that no longer exists, and a new one would repeat its effects`;
  return { job, problem, remedy: `with 'from' set to '${name}'`, isDeliberate: true };
}

function describe({ queue, id }: JobName): string {
  return `job '${id}' of queue '${queue}'`;
}

function refusalFor(retried: JobName, { job, problem, remedy }: Obstacle): KvdError {
  return refusal(
    job === retried
      ? `job '${job.id}' ${problem}. Nothing was done. To run it again, retry it ${remedy}`
      : `job '${retried.id}' cannot go on, because ${describe(job)} ${problem}. Nothing was done. First retry that job ${remedy}`,
  );
}

function refusal(message: string): KvdError {
  return new KvdError('KVD_BAD_REQUEST', message);
}
