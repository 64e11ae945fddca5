/**
 * The reference model of the operation `move-job`. queue-model.ts describes the keys of a job, and WORKFLOWS.md the moves
 * of suspended and blocked jobs. In this file, `queue` is the key prefix `kvd/queue/NAME/`.
 */
import {
  type CachedHandler,
  type ErrorCode,
  type MoveJob,
  type TxnOperationResult,
  PARENT_RECORD,
  supports,
} from '@kvd/store-protocol';
import { digits, putEntry, text, utf8 } from './entries.js';
import {
  endedWaitValueOf,
  formerChildAt,
  type GroupMember,
  groupValueOf,
  isPending,
  type JobState,
  memberOf,
  orderFieldsOf,
  parentOf,
  placeOf,
  queuePrefixOf,
  renumbered,
  resumeValueOf,
  signalsOf,
  stateOf,
  subkeyPrefix,
  waitsOf,
  withdrawnTimesAt,
} from './job-records.js';
import { cancelRequestOf, failureSuffixOf } from './life-cycle-model.js';
import {
  currentEntry,
  currentView,
  nextSequenceOf,
  deleteIfStored,
  hasLifeCycle,
  hasStrictQueues,
  nextNumber,
  storedView,
  type TxnBranchState,
  writeOnce,
  eventMsOf,
} from './txn-branch.js';
import { nonNegativeInteger, parseJsonRecord } from './versions.js';

type Outcome = TxnOperationResult | ErrorCode;

/** What the operations that state an intent add to a move. */
export interface MoveDetails {
  /** Why a completed job has no result. */
  readonly resultError?: string;
  /** The error of a failed job, for its parent. */
  readonly cause?: string;
  /** The worker reports a clean cancellation. */
  readonly isCanceled?: boolean;
  readonly byWorker?: boolean;
  /** Set for `suspend-job`. Null unless the worker keeps the handler in memory. */
  readonly cached?: CachedHandler | null;
}

type Move = MoveJob & MoveDetails;

/** A job as it is before the move. */
interface MovedJob {
  readonly queue: string;
  readonly id: string;
  readonly state: JobState;
  readonly member: GroupMember | null;
}

/** A job's result is kept at least this long, even if its id can be reused earlier. */
const RESULT_KEEP_MS_MIN = 60_000;
const MOVED = { type: 'job-moved', moved: true } as const;
const NOT_MOVED = { type: 'job-moved', moved: false } as const;

/**
 * Moves a job to the state `operation.to`. A claim identifies one dispatch to a worker: it is the mod revision of
 * `running/ID`. A running job moves only if `claim` matches, or is 0 (any dispatch). Other jobs can only be moved to
 * `waiting`, and only with claim 0.
 */
export function moveJob(branch: TxnBranchState, move: MoveJob, details: MoveDetails = {}): Outcome {
  const operation = { ...move, ...details };
  const { to, claim, delayMs, byWorker } = operation;
  const { wallMs } = branch.context;
  const isStrict = hasStrictQueues(branch.context);
  const queue = queuePrefixOf(utf8(operation.queue));
  const id = utf8(operation.id);
  if (isStrict && branch.added.has(`${queue}job/${id}`)) return NOT_MOVED;
  const stored = storedView(branch);
  const state = stateOf(stored, queue, id, isStrict);
  const member = isStrict ? memberOf(stored, queue, id) : null;
  const dueMs = delayMs === 0 ? 0 : wallMs + delayMs;

  if (state?.name === 'running') {
    const isHeld = claim === 0 || claim === state.entry.modRevision;
    const workerKey = `${queue}worker/${String(parseJsonRecord(state.entry.value)['worker'])}`;
    // The worker is told unless it has sent the operation itself. Only a released worker sends a plain move.
    const isCurrent = parseJsonRecord(stored.get(workerKey)?.value ?? '')['version'] !== undefined;
    if (isHeld && !(byWorker ?? (claim !== 0 && !isCurrent))) branch.overruled.push(workerKey);
    return isHeld ? leaveState(branch, { queue, id, state, member }, operation) : NOT_MOVED;
  }
  // Rule J8: a worker confirms a failure that the state machine decided.
  if (
    to === 'failed' &&
    state?.name === 'failed' &&
    hasLifeCycle(branch.context) &&
    claim >= state.entry.modRevision
  ) {
    const reported = state.entry.value.replace(/,"unreported":"(crash|timeout)"\}$/, '}');
    return reported === state.entry.value
      ? NOT_MOVED
      : (writeOnce(branch, state.entry.key, reported) ?? MOVED);
  }
  if (to !== 'waiting' || claim !== 0) return NOT_MOVED;
  if (state === null) {
    // A blocked job can only lose or change its delay.
    if (member === null || member.readyOrder !== null || member.dueMs <= wallMs) return NOT_MOVED;
    return writeOnce(branch, `${queue}group/${id}`, groupValueOf(member.group, member.order, dueMs)) ?? MOVED;
  }
  const job = { queue, id, state, member };
  if (state.name === 'suspended') return endSleep(branch, job, dueMs);
  return state.name === 'delayed' || state.name === 'failed' ? leaveState(branch, job, operation) : NOT_MOVED;
}

/** Ends the earliest sleep of a suspended job, and requeues the job. */
function endSleep(branch: TxnBranchState, job: MovedJob, dueMs: number): Outcome {
  const { queue, id } = job;
  const [sleep] = waitsOf(storedView(branch), queue, id)
    .filter(isPending)
    .filter(({ condition }) => condition.signal === undefined && condition.child === undefined)
    .sort((a, b) => (a.condition.untilMs ?? 0) - (b.condition.untilMs ?? 0));
  if (sleep === undefined) return NOT_MOVED;
  const end = {
    outcome: 'timeout',
    endMs: eventMsOf(branch, job),
    sequence: nextSequenceOf(branch, queue, id),
  };
  return (
    writeOnce(branch, sleep.key, endedWaitValueOf(sleep.condition, end)) ??
    endSuspension(branch, job, dueMs) ??
    MOVED
  );
}

/** Requeues a suspended job. */
export function endSuspension(
  branch: TxnBranchState,
  job: Omit<MovedJob, 'member'>,
  dueMs = 0,
): ErrorCode | null {
  const { queue, id, state } = job;
  return (
    writeOnce(branch, state.entry.key, null) ??
    writeOnce(branch, queue + waitingKeyOf(freeOrderOf(branch, job), dueMs), id) ??
    (hasLifeCycle(branch.context)
      ? writeOnce(branch, `${queue}resume/${id}`, resumeValueOf(storedView(branch), queue, id))
      : null)
  );
}

function leaveState(branch: TxnBranchState, job: MovedJob, operation: Move): Outcome {
  const { changed, context } = branch;
  const { queue, id, state } = job;
  const { to, value, keepMs, resultError = '', cached } = operation;
  const jobKey = `${queue}job/${id}`;
  branch.moved.add(jobKey);
  const keys = currentView(branch);
  const waits = hasStrictQueues(context) ? waitsOf(keys, queue, id) : [];
  const isWaiting = waits.some(isPending);
  const hasParent = hasStrictQueues(context) && parentOf(keys, queue, id) !== null;
  const hasSignals = hasLifeCycle(context) && signalsOf(keys, queue, id).length > 0;
  const before = storedView(branch);
  const hasFailedChild =
    withdrawnTimesAt(before, subkeyPrefix(queue, 'wait', id) + PARENT_RECORD) !== null &&
    waitsOf(before, queue, id).some(({ key }) => formerChildAt(before, key)?.link.outcome === 'failed');
  const showsRequest =
    supports(context.clusterVersion, 'clean-cancellation') && cancelRequestOf(before, queue, id) !== null;
  const isLinked = isWaiting || hasParent || hasSignals || hasFailedChild || showsRequest;
  // A job that finishes without a result, `keepMs`, links or unread signals is deleted entirely.
  const deletesJob = to === 'done' && value.length === 0 && resultError === '' && keepMs === 0 && !isLinked;
  if (changed.has(state.entry.key) || (deletesJob && changed.has(jobKey))) return 'KVD_BAD_REQUEST';
  const order = freeOrderOf(branch, job);
  changed.set(state.entry.key, null);
  if (to === 'done' && keepMs === 0) branch.finished.add(jobKey);
  // Rule J4. A worker that keeps the handler has said what it has seen, which job-event-model.ts checks.
  const hasUnseenEnd =
    !cached &&
    [...waits, ...waitsOf(storedView(branch), queue, id)].some(
      ({ condition, revision }) => condition === null && revision > state.entry.modRevision,
    );
  const resumesAtOnce = to === 'suspended' && (hasUnseenEnd || !isWaiting);
  if (deletesJob) {
    deleteIfStored(branch, jobKey);
    const workerKey = `${queue}worker/${String(parseJsonRecord(state.entry.value)['worker'])}`;
    branch.completed.set(workerKey, [...(branch.completed.get(workerKey) ?? []), placeOf(state.order)]);
  } else
    writeNewState(
      branch,
      job,
      order,
      resumesAtOnce ? { ...operation, to: 'waiting', delayMs: 0 } : operation,
    );
  if (resumesAtOnce && cached !== undefined) return writeOnce(branch, `${queue}resume/${id}`, '{}') ?? MOVED;
  return MOVED;
}

/** The job's own ORDER, or a new one if another job waits there. Only keys that a client wrote can cause that. */
function freeOrderOf(branch: TxnBranchState, { queue, state: { order } }: Omit<MovedJob, 'member'>): string {
  if (branch.versions.get(`${queue}ready/${order}`) === null) return order;
  return renumbered(
    order,
    nextNumber(branch, queue, (number) => `ready/${renumbered(order, number)}`),
  );
}

function waitingKeyOf(order: string, dueMs: number): string {
  return dueMs === 0 ? `ready/${order}` : `later/${digits(dueMs)}-${order}`;
}

/** Rules J21 and H18: the keys stay as a sign that the job has run, and that an attempt may have been cut off. */
function resetCounters(branch: TxnBranchState, queue: string, id: string): void {
  const { versions, changed, context } = branch;
  const [triesKey, crashesKey] = [`${queue}tries/${id}`, `${queue}crashes/${id}`];
  const keepsSigns = supports(context.clusterVersion, 'clean-cancellation');
  const { attemptTimeoutMs } = parseJsonRecord(versions.get(`${queue}job/${id}`)?.value);
  const mayHaveTimedOut =
    Number(versions.get(triesKey)?.value) > 0 && nonNegativeInteger(attemptTimeoutMs) > 0;
  if (keepsSigns) changed.set(triesKey, putEntry(versions, triesKey, '0'));
  else deleteIfStored(branch, triesKey);
  if (keepsSigns && (mayHaveTimedOut || storedView(branch).get(crashesKey) !== null))
    changed.set(crashesKey, putEntry(versions, crashesKey, '{"count":0,"excused":0,"isolatedAttempt":0}'));
  else if (hasStrictQueues(context)) deleteIfStored(branch, crashesKey);
}

/** Writes the keys of the job's new state. The JSON is written by hand, because `value` is stored verbatim. */
function writeNewState(
  branch: TxnBranchState,
  { queue, id, state, member }: MovedJob,
  order: string,
  { to, delayMs, keepMs, value, resultError = '', cause = '', isCanceled, cached }: Move,
): void {
  const { versions, changed, context } = branch;
  const { wallMs } = context;
  const put = (keySuffix: string, content: string): void => {
    changed.set(queue + keySuffix, putEntry(versions, queue + keySuffix, content));
  };
  const valueJson = text(value);
  const dueMs = delayMs === 0 ? 0 : wallMs + delayMs;
  const orderJson = JSON.stringify(orderFieldsOf(order));
  const { startMs } = parseJsonRecord(state.entry.value);
  const startField = startMs === undefined ? '' : `,"startMs":${Number(startMs)}`;
  switch (to) {
    case 'waiting': {
      // A failed job starts over with all its attempts.
      const isFailed = state.name === 'failed';
      if (isFailed) resetCounters(branch, queue, id);
      // Rule J1: it has given up the slot of its group, so it is blocked again.
      if (isFailed && member !== null)
        return put(`group/${id}`, groupValueOf(member.group, member.order, dueMs));
      // Older clusters ignore `delayMs` in this move.
      return put(waitingKeyOf(order, hasStrictQueues(context) ? dueMs : 0), id);
    }
    case 'delayed': {
      const isReset = branch.reset.has(`${queue}job/${id}`);
      const tries = isReset ? 0 : nonNegativeInteger(Number(versions.get(`${queue}tries/${id}`)?.value));
      // Events follow the order of `changed`.
      if (isReset) changed.delete(`${queue}tries/${id}`);
      put(`tries/${id}`, String(tries + 1));
      put(`error/${id}`, valueJson);
      return put(waitingKeyOf(order, dueMs), id);
    }
    case 'suspended': {
      const handler = cached && {
        worker: parseJsonRecord(state.entry.value)['worker'],
        claim: state.entry.modRevision,
        ...(cached.recheckMs > 0 && { untilMs: wallMs + cached.recheckMs }),
      };
      put(`suspended/${id}`, JSON.stringify({ ...orderFieldsOf(order), ...handler }));
      // The job has run without a crash, so it is no longer a suspect.
      const { count, excused } = parseJsonRecord(currentEntry(branch, `${queue}crashes/${id}`)?.value);
      if (!hasLifeCycle(context) || nonNegativeInteger(count) === 0) return;
      return put(`crashes/${id}`, `{"count":0,"excused":${nonNegativeInteger(excused)},"isolatedAttempt":0}`);
    }
    case 'failed': {
      const retention = hasLifeCycle(context) ? failureSuffixOf(storedView(branch), queue, id, context) : '';
      const causeField = cause === '' ? '' : `,"cause":${utf8(JSON.stringify(cause))}`;
      const isClean = isCanceled && cancelRequestOf(storedView(branch), queue, id) !== null;
      return put(
        `failed/${id}`,
        `{"error":${valueJson || 'null'},"failedMs":${wallMs},${orderJson.slice(1, -1)}${startField}${retention}${causeField}${isClean ? ',"canceled":true' : ''}}`,
      );
    }
    case 'done': {
      const untilMs = wallMs + Math.max(keepMs, RESULT_KEEP_MS_MIN);
      const errorField = resultError === '' ? '' : `,"resultError":${JSON.stringify(resultError)}`;
      const resultField = valueJson === '' ? errorField : `,"result":${valueJson}`;
      return put(
        `done/${id}`,
        `{"untilMs":${untilMs},"keepMs":${keepMs},"endMs":${wallMs}${startField}${resultField}}`,
      );
    }
  }
}
