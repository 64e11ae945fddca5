/**
 * Decides whether an operator's retry of a failed job is accepted, and prepares the job's history for it (WORKFLOWS.md, "Retries").
 * The client and the HTTP API share this.
 *
 * Rule R1: a canceled job is retried only to compensate, unless the retry names the request, as its `from` or its `revoke`.
 * Rule R3: a retry that cannot help, or that would go on behind a compensation, is refused. The error shows the commands that would help.
 */
import type { Compare } from '../commands/commands.js';
import type { TxnParts } from '../commands/txn-codec.js';
import { jsonMembers } from '../json/json-scan.js';
import { op, type TxnOperation } from '../operations/operations.js';
import {
  callsInDoubt,
  type Effects,
  isDeletedChild,
  readEffects,
  remainingSuccessesIn,
  successesIn,
  undoneIn,
  unrepeatableCallsIn,
  withOuterSteps,
} from './effects.js';
import {
  hasCancelRequest,
  type HistoryReader,
  listEvents,
  readHistory,
  type StoredHistory,
  type StoredWait,
  typeOfWait,
} from './event-history.js';
import { type KeyRenewal, keyRenewalOf, type Statements } from './key-renewal.js';
import { compensationsOf, mayHaveToCompensate, requestInForce } from './pending-retry.js';
import { QueueKeys } from './queue-changes.js';
import {
  causeOfDoubt,
  childIsGone,
  listOf,
  mustGoBack,
  needsStatements,
  type Obstacle,
  possibleCompensationsOf,
  refusalFor,
  Timeline,
} from './refusals.js';
import { type Child, type JobName, Relatives, reopenedWaitValue } from './relatives.js';
import {
  appendSteps,
  cancelRequestIn,
  forcedRetryOf,
  forget,
  inTransactions,
  isRequestUnanswered,
  outcomesFrom,
  pendingRetryOf,
  refusal,
  reopenedIn,
  type ReopenedJob,
  retryOf,
  storeRetry,
} from './reopen.js';
import { callEventOf, callIdOf, NO_CALLS, type ReopenedCalls, type RetryEvent } from './step-records.js';
import { CANCEL_REQUEST, waitKey } from './waits.js';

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

interface RetryFrom extends Statements {
  readonly type: 'from';
  readonly from: string;
  /** True if the job is to forget its request to cancel. */
  readonly revokes: boolean;
  /** True if the operator says that the steps ahead of the request to cancel have not been undone. */
  readonly isForced: boolean;
}

/** @throws KvdError KVD_BAD_REQUEST */
export function retryModeOf(
  options: {
    readonly [Name in 'from' | 'force' | 'revoke' | keyof Statements]?: unknown;
  },
): RetryMode {
  const { from, force = false, revoke } = options;
  const namesIn = (option: keyof Statements): readonly string[] => {
    const names = options[option] ?? [];
    if (!Array.isArray(names) || !names.every((name) => typeof name === 'string'))
      throw refusal(`${option}: expected a list of the names of steps or children`);
    if (names.length > 0 && from === undefined) throw refusal(`${option}: expected together with 'from'`);
    return names;
  };
  const [undone, standing] = [namesIn('undone'), namesIn('standing')];
  const both = undone.find((name) => standing.includes(name));
  if (both !== undefined) throw refusal(`'${both}' cannot be both undone and standing`);
  if (revoke !== undefined && (revoke !== CANCEL_REQUEST || from === undefined))
    throw refusal(`revoke: expected '${CANCEL_REQUEST}', together with 'from'`);
  if (typeof force !== 'boolean') throw refusal('force: expected true or false');
  if (from === undefined) return { type: force ? 'force' : 'plain' };
  if (typeof from !== 'string') throw refusal('from: expected the name of a step or a wait');
  if (force && from !== CANCEL_REQUEST)
    throw refusal(
      `'force' repeats only the failed call, so it cannot be combined with 'from', unless that is '${CANCEL_REQUEST}'`,
    );
  const revokes = from === CANCEL_REQUEST || revoke !== undefined;
  return { type: 'from', from, revokes, isForced: force, undone, standing };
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
  const request = requestInForce(history);
  if (request === undefined) return true;
  const { steps, waits } = compensationsOf(history, retryOf(history), request);
  return steps.length + waits.length === 0 && pendingRetryOf(history)?.isIncomplete !== true;
}

/** Returns null if the job is skipped. */
async function operationsFor(failed: FailedJob, mode: RetryMode): Promise<TxnOperation[] | null> {
  const { job, history } = failed;
  const request = cancelRequestIn(history);
  if (request === undefined || (mode.type === 'from' && mode.revokes)) await checkNotUndone(failed);
  if (mode.type === 'from') return goBack(failed, mode);
  const forced = mode.type === 'force' ? forcedRetryOf(history) : undefined;
  const retry = forced ?? retryOf(history);
  if (forced !== undefined && new Timeline(history).hasUndoneAnything)
    throw refusalFor(job, mustGoBack(job, history));
  const obstacle = await (request === undefined
    ? obstacleToResuming(failed, retry)
    : obstacleToCompensating(failed, request, mode));
  if (obstacle?.isDeliberate && mode.type === 'all') return null;
  if (obstacle !== undefined) throw refusalFor(job, obstacle);
  const isStored = retry === pendingRetryOf(history);
  return isStored || (!forced && retry.steps.length + retry.waits.length === 0)
    ? []
    : storeRetry(job, history, retry);
}

/** Rule J21: a child must not go on to cause an effect that one of its ancestors has undone. */
async function checkNotUndone({ job, access, relatives }: FailedJob): Promise<void> {
  for await (const { call, ...ancestor } of relatives.ancestorsOf(job)) {
    if (call?.outcome !== 'failed') continue;
    const history = await readHistory(access.read, new QueueKeys(ancestor.queue), ancestor.id);
    if (!undoneIn(history).has(call.name)) continue;
    const obstacle = mustGoBack(ancestor, history, call.name);
    const remedy = `once it has failed, or else drop this one. Do so ${obstacle.remedy}`;
    throw refusalFor(job, { ...obstacle, problem: `has undone '${call.name}'`, remedy });
  }
}

async function obstacleToResuming(failed: FailedJob, retry: RetryEvent): Promise<Obstacle | undefined> {
  const { job, history, access, relatives } = failed;
  const ancestor = await relatives.canceledAncestorOf(job);
  if (ancestor !== undefined) {
    const obstacle = mustGoBack(
      ancestor,
      await readHistory(access.read, new QueueKeys(ancestor.queue), ancestor.id),
    );
    const problem = `was canceled, and so is its descendant '${job.id}'`;
    return { ...obstacle, problem, remedy: `to compensate, or ${obstacle.remedy}`, isDeliberate: true };
  }
  return retry.needsFrom
    ? mustGoBack(job, history)
    : obstacleAmong(relatives, job, history, retry.forced ?? retry);
}

/** Rule R1. `retryAll()` reports a canceled job that needs a person, and skips one that has nothing left to undo. */
async function obstacleToCompensating(
  { job, history, access, relatives }: FailedJob,
  request: StoredWait,
  mode: RetryMode,
): Promise<Obstacle | undefined> {
  const retry = retryOf(history);
  const canceled = mustGoBack(job, history);
  if (mode.type === 'force') return canceled;
  if (await mayHaveToCompensate(new Relatives(access.read), job, history)) {
    const obstacle = await obstacleAmong(relatives, job, history, compensationsOf(history, retry, request));
    return obstacle && { ...obstacle, isDeliberate: false };
  }
  const doubts = callsInDoubt(await readEffects(access.read, job, history));
  if (doubts.length === 0)
    // A child has completed its compensation since, so another run ends cleanly.
    return retry.mayBeClean && !(await relatives.isClean(job))
      ? undefined
      : { ...canceled, problem: 'was canceled, and no compensation has failed', isDeliberate: true };
  const problem =
    `was canceled, and has no compensation to repeat. But ${listOf(doubts)} failed, may have had an effect, and ${causeOfDoubt(history, doubts)}. ` +
    "Check it, and then drop the job with 'force'";
  return { ...canceled, problem, isDeliberate: false };
}

async function goBack(failed: FailedJob, mode: RetryFrom): Promise<TxnOperation[]> {
  const { job, history, access, relatives } = failed;
  const effects = await readEffects(access.read, job, history);
  if (mode.from === CANCEL_REQUEST && isRequestUnanswered(history)) return revokeOnly(failed, mode, effects);
  const isParent = history.waits.some(({ child }) => child) && (await relatives.isStructuredParent(job));
  const forgotten = outcomesFrom(job, history, mode.from, isParent);
  const revokes = forgotten.waits.some(({ name }) => name === CANCEL_REQUEST);
  checkStart(job, history, mode, revokes);
  const inDoubt = effects.failed.union(new Set(successesInDoubt(history, forgotten)));
  const unfollowed = unfollowedIn(history).intersection(effects.failed).difference(effects.undone);
  const standing = [...mode.standing, ...unfollowed.difference(new Set(mode.undone))];
  const renewal = keyRenewalOf(history, forgotten, { ...effects, failed: inDoubt }, { ...mode, standing });
  const { kept, deletions } = await checkStatements(failed, mode, effects, renewal);

  const isForgotten = new Set(forgotten.steps);
  const [record] =
    appendSteps(
      job,
      history.steps.filter((step) => !isForgotten.has(step)),
      [renewal.record],
    ) ?? noRoom(job);
  const recordKey = Buffer.from(record?.key ?? '').toString();
  const steps = forgotten.steps.map((step) => (step.key === recordKey ? { ...step, key: null } : step));
  const waits = forgotten.waits.filter((wait) => !kept.some((child) => child.wait === wait));
  return [
    record as TxnOperation,
    ...deletions,
    ...kept.map((child) => keepChild(access, job, child)),
    ...forget(job, history, steps, waits, mode.from),
  ];
}

/** A handler that says what it undoes has left the rest standing, and one whose compensation has failed may have. */
function successesInDoubt(history: StoredHistory, forgotten: StoredHistory): string[] {
  const { hasUndoes, compensations: { steps, waits } = NO_CALLS } = retryOf(history);
  const declares = forgotten.steps.some((step) => callEventOf(step)?.undoes);
  return declares || (hasUndoes && steps.length + waits.length > 0) ? remainingSuccessesIn(history) : [];
}

/** A worker that has no `undoes` records the failed steps that nothing has followed. Their effects stand, unless they have steps inside. */
function unfollowedIn(history: StoredHistory): Set<string> {
  const retry = pendingRetryOf(history);
  if (retry === undefined || retry.hasUndoes || retry.needsFrom) return new Set();
  const outer = history.steps.flatMap(({ name }) => withOuterSteps(name).filter((id) => id !== name));
  const doubtful = [...outer, ...(retry.compensated ?? []), ...(retry.compensations?.steps ?? [])];
  return new Set(retry.steps).difference(new Set(doubtful));
}

/** Nothing has reacted to the request, so the steps that have succeeded despite it keep their outcomes. The next worker reopens the rest. */
async function revokeOnly(failed: FailedJob, mode: RetryFrom, effects: Effects): Promise<TxnOperation[]> {
  const { job, history } = failed;
  const inDoubt = { ...effects, failed: new Set(callsInDoubt(effects)) };
  const renewal = keyRenewalOf(history, reopenedIn(history, retryOf(history)), inDoubt, mode);
  const { deletions } = await checkStatements(failed, mode, effects, renewal);
  const records = [renewal.record, ...history.steps.slice(-1)];
  return [
    ...(renewal.renewed.size === 0
      ? []
      : (appendSteps(job, history.steps.slice(0, -1), records) ?? noRoom(job))),
    ...deletions,
    ...forget(job, history, [], [cancelRequestIn(history) as StoredWait]),
  ];
}

/** Rule R3: `from` must not separate a compensation from what it has undone, nor forget a request to cancel unawares. */
function checkStart(job: JobName, history: StoredHistory, mode: RetryFrom, revokes: boolean): void {
  const { from } = mode;
  const refuse = (problem: string, mayForce = false): never => {
    const obstacle = mustGoBack(job, history, from);
    const remedy = `${obstacle.remedy}. If nothing ahead of the request to cancel was undone, add 'force' instead`;
    const choices = [...obstacle.choices, { ...mode, isForced: true }];
    throw refusalFor(job, { ...obstacle, problem, ...(mayForce && { remedy, choices }) });
  };
  const isCanceled = cancelRequestIn(history) !== undefined;
  if (revokes && !mode.revokes) refuse(`was canceled after '${from}', and this retry would revoke that`);
  if (isCanceled && !revokes && mode.revokes)
    refuse(`was canceled before '${from}', and would stay canceled`);
  const { reactions = [], compensations } = pendingRetryOf(history) ?? {};
  const repeatsCompensation =
    !revokes && (isCanceled || [...reactions, ...(compensations?.steps ?? [])].includes(from));
  if (!repeatsCompensation && new Timeline(history).startFor([from]) !== from)
    refuse(`has undone a step that this retry would not repeat`);
  if (from !== CANCEL_REQUEST || mode.isForced || possibleCompensationsOf(history) === undefined) return;
  // The place of the request is not the operator's choice, so naming it says nothing about the steps ahead of it.
  const names = listEvents(history).map(({ name }) => name);
  const successes = new Set(successesIn(history));
  const kept = names
    .slice(0, names.indexOf(from))
    .filter((name) => successes.has(name) && !name.startsWith('kvd:'));
  if (kept.length > 0 && !new Timeline(history).declaresAll)
    refuse(`would not repeat ${listOf(kept)}, which its compensations may have undone`, true);
}

/** Rule J21. Returns the failed children that the job continues with, and the deletions of those that it replaces. */
async function checkStatements(
  { job, history, relatives }: FailedJob,
  mode: RetryFrom,
  { children, undone }: Effects,
  { repeated, renewed, unanswered }: KeyRenewal,
): Promise<{ readonly kept: readonly Child[]; readonly deletions: readonly TxnOperation[] }> {
  const unknown = [...mode.undone, ...mode.standing].find((name) => !repeated.has(name));
  if (unknown !== undefined)
    throw refusal(
      `a retry of job '${job.id}' from '${mode.from}' repeats no call named '${unknown}'. Nothing was done`,
    );
  const denied = mode.standing.find((name) => withOuterSteps(name).some((each) => undone.has(each)));
  if (denied !== undefined)
    throw refusal(`a step has undone '${denied}', so it cannot be 'standing'. Nothing was done`);
  const calls = history.waits.filter((wait) => typeOfWait(wait) === 'child').map(({ name }) => name);
  const steps = new Set(history.steps.map(callIdOf));
  const gone = [
    ...calls.filter((name) => children.get(name)?.isGone !== false && !steps.has(name)),
    ...unrepeatableCallsIn({ ...history, waits: [] }),
  ];
  const lost = mode.standing.find((name) => gone.includes(name));
  if (lost !== undefined)
    throw refusal(
      `'${lost}' is a transaction that has committed, or a child that is done or gone. Its effect would happen again, so it cannot be 'standing'. Nothing was done`,
    );
  if (unanswered.length > 0) throw refusalFor(job, needsStatements({ job, history }, mode, unanswered, gone));
  const existing = [...children.values()].filter(({ wait, isGone }) => repeated.has(wait.name) && !isGone);
  const replaced = existing.filter(({ wait }) => renewed.has(wait.name));
  // Only its link shows that the job with this id is the child.
  const stranger = replaced.find(({ isLinked }) => !isLinked);
  if (stranger !== undefined)
    throw refusal(
      `to replace the child of '${stranger.wait.name}', first drop job '${stranger.id}' of queue '${stranger.queue}'. Nothing was done`,
    );
  const kept = existing.filter((child) => !replaced.includes(child));
  const staysCanceled = cancelRequestIn(history) !== undefined && !mode.revokes;
  const resumed = staysCanceled ? [] : kept.map(({ wait }) => wait);
  const obstacle = await obstacleInChildren(relatives, job, history, resumed);
  if (obstacle !== undefined) throw refusalFor(job, obstacle);
  return {
    kept,
    deletions: replaced.map(({ queue, id }) => op.delete(new QueueKeys(queue).keyOf('job', id))),
  };
}

/** Rule J17: reopens the call so that it continues with this child, whatever its data. */
function keepChild({ keys }: RetryAccess, job: JobName, child: Child): TxnOperation {
  const { name, endMs = 0 } = child.wait;
  return op.put(keys.prefix + waitKey(job.id, name), reopenedWaitValue(child, endMs, true));
}

function noRoom({ id }: JobName): never {
  throw refusal(`job '${id}' has no room for another step. Nothing was done. Retry it from an earlier step`);
}

/** Why these calls cannot be repeated without `from`. */
async function obstacleAmong(
  relatives: Relatives,
  job: JobName,
  history: StoredHistory,
  calls: ReopenedCalls,
): Promise<Obstacle | undefined> {
  const { waits } = reopenedIn(history, calls);
  // Workers up to 0.11.0 record no unstarted children, but say if somebody else has deleted one. The wait for an erased child does not name it.
  const { hasUndoes, hasCanceledChild } = pendingRetryOf(history) ?? {};
  const deleted = waits.find(
    (wait) => isDeletedChild(wait) && (wait.child === undefined || hasUndoes || hasCanceledChild),
  );
  return deleted === undefined
    ? obstacleInChildren(relatives, job, history, waits)
    : childIsGone(job, history, deleted);
}

/** The first child or descendant that would fail again if these calls were repeated. */
async function obstacleInChildren(
  relatives: Relatives,
  job: JobName,
  parentHistory: StoredHistory,
  waits: readonly StoredWait[],
): Promise<Obstacle | undefined> {
  for await (const child of relatives.failedChildren(job, waits)) {
    const { history } = child;
    if (child.isGone) return childIsGone(job, parentHistory, child.wait);
    if (history === undefined) continue;
    const retry = retryOf(history);
    if (cancelRequestIn(history)?.direct || retry.needsFrom) return mustGoBack(child, history);
    const obstacle = await obstacleAmong(relatives, child, history, retry);
    if (obstacle !== undefined) return obstacle;
  }
  return undefined;
}
