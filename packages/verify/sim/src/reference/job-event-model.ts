/** The reference model of the operations that state an intent. It finds the move that each stands for (move-model.ts). */
import {
  CANCEL_REQUEST,
  type ErrorCode,
  type JobChanged,
  type JobEventOperation,
  type MoveJob,
  POSTPONEMENT_RECORD,
  type RecordStep,
  supports,
  type TxnOperationResult,
} from '@kvd/store-protocol';
import { hasCompensationDue } from './deletion-model.js';
import { text, utf8 } from './entries.js';
import {
  cachedAt,
  endedWaitValueOf,
  type JobState,
  lastSequenceOf,
  memberOf,
  parentOf,
  queuePrefixOf,
  signalsOf,
  stateOf,
  subkeyPrefix,
  waitFieldsOf,
  type KeyView,
} from './job-records.js';
import {
  cancelRequestOf,
  historyLengthOf,
  hasNoFurtherAttempt,
  jobOptionsOf,
  retryDelayOf,
  skipsDelay,
} from './life-cycle-model.js';
import { endSuspension, type MoveDetails, moveJob } from './move-model.js';
import {
  currentEntry,
  currentView,
  deleteIfStored,
  nextSequenceOf,
  storedView,
  type TxnBranchState,
  writeOnce,
  eventMsOf,
} from './txn-branch.js';
import { nonNegativeInteger } from './versions.js';

type Outcome = TxnOperationResult | ErrorCode;
type NewState = JobChanged['state'];

/** The fields that a request to cancel can have, in their order. */
const FLAGS = ['final', 'direct', 'idle', 'afterFailure'] as const;
type Flag = (typeof FLAGS)[number];

/** From cluster version 11 on, the move with which a released client retries a job lifts its request to cancel too. */
export function applyMove(branch: TxnBranchState, operation: MoveJob): Outcome {
  const [queue, id] = [queuePrefixOf(utf8(operation.queue)), utf8(operation.id)];
  const outcome = moveJob(branch, operation);
  const isRetry =
    supports(branch.context.clusterVersion, 'tracked-cancellation') &&
    operation.to === 'waiting' &&
    typeof outcome !== 'string' &&
    outcome.type === 'job-moved' &&
    outcome.moved &&
    stateOf(storedView(branch), queue, id)?.name === 'failed';
  return (isRetry && liftRequest(branch, queue, id)) || outcome;
}

/** `isByCall`: the operation is the retry with which a parent's call continues with its child. */
export function applyJobEvent(
  branch: TxnBranchState,
  operation: JobEventOperation,
  isByCall = false,
): Outcome {
  const changedBefore = branch.changed.size;
  const state = newStateOf(branch, operation, isByCall);
  if (state?.startsWith('KVD_')) return state as ErrorCode;
  if (state === null && operation.required) return 'KVD_CONDITION_FALSE';
  if (state !== null && branch.changed.size === changedBefore)
    return { type: 'job-changed', state: state as NewState, isUnchanged: true };
  const unreadSignals = state === 'done' ? unreadSignalsOf(branch, operation) : 0;
  return { type: 'job-changed', state: state as NewState, ...(unreadSignals > 0 && { unreadSignals }) };
}

function unreadSignalsOf(branch: TxnBranchState, { queue, id }: JobEventOperation): number {
  return signalsOf(currentView(branch), queuePrefixOf(utf8(queue)), utf8(id)).length;
}

function newStateOf(
  branch: TxnBranchState,
  operation: JobEventOperation,
  isByCall: boolean,
): NewState | ErrorCode {
  const queue = queuePrefixOf(utf8(operation.queue));
  const id = utf8(operation.id);
  const jobKey = `${queue}job/${id}`;
  const stored = storedView(branch);
  const storedState = stateOf(stored, queue, id);
  const before = storedState?.name ?? (memberOf(stored, queue, id) === null ? null : 'waiting');
  if (before === null || branch.added.has(jobKey) || branch.changed.get(jobKey) === null) return null;
  const move = (
    to: MoveJob['to'],
    fields: Partial<MoveJob> = {},
    details: MoveDetails = {},
  ): NewState | ErrorCode => {
    const claim = 'claim' in operation ? operation.claim : 0;
    const defaults = {
      type: 'move-job',
      queue: operation.queue,
      id: operation.id,
      to,
      claim,
      delayMs: 0,
      keepMs: 0,
      value: new Uint8Array(0),
    } as const;
    const outcome = moveJob(
      branch,
      { ...defaults, ...fields },
      { ...details, byWorker: 'byWorker' in operation && operation.byWorker },
    );
    if (typeof outcome === 'string') return outcome;
    if (outcome.type !== 'job-moved' || !outcome.moved) return null;
    if (to === 'done') {
      branch.mayHaveSuccessor.add(jobKey);
      branch.finished.add(jobKey);
    }
    if (to === 'suspended' && !branch.changed.has(`${queue}suspended/${id}`)) return 'waiting';
    return to === 'waiting' && fields.delayMs ? 'delayed' : to;
  };
  const { clusterVersion } = branch.context;
  const isTracked = supports(clusterVersion, 'tracked-cancellation');
  const isUrgent = skipsDelay(stored, queue, id, clusterVersion);
  switch (operation.type) {
    case 'complete-job': {
      if (operation.ifSignalsRead && unreadSignalsOf(branch, operation) > 0) return null;
      const own = jobOptionsOf(stored, queue, id).keepMs;
      const isExtended =
        supports(clusterVersion, 'extended-id-retention') &&
        own === 3_600_000 &&
        operation.defaultKeepMs > own;
      const keepMs = own === undefined || isExtended ? operation.defaultKeepMs : own;
      return move('done', { value: operation.result, keepMs }, { resultError: operation.resultError });
    }
    case 'fail-job': {
      const isFinal =
        operation.permanent ||
        before === 'failed' ||
        hasNoFurtherAttempt(stored, queue, id, branch.context.clusterVersion);
      const counters = branch.reset.has(jobKey) ? currentView(branch) : stored;
      const delayMs = isFinal ? null : retryDelayOf(counters, queue, id, branch.context.wallMs);
      return delayMs === null
        ? move(
            'failed',
            { value: operation.error },
            { cause: operation.cause, isCanceled: operation.isCanceled === true },
          )
        : move('delayed', { value: operation.error, delayMs: isUrgent ? 0 : delayMs });
    }
    case 'release-job': {
      if (before !== 'running') return null;
      const state = move('waiting', { delayMs: isUrgent ? 0 : operation.delayMs });
      // Rules J12 and J21: the key shows that the job has started.
      const triesKey = `${queue}tries/${id}`;
      const link = parentOf(stored, queue, id);
      const isUnmarked = currentEntry(branch, triesKey) === null && !branch.changed.has(triesKey);
      const isAwaited = isTracked && link !== null && link.outcome === undefined;
      const isMarked =
        (isAwaited || supports(branch.context.clusterVersion, 'clean-cancellation')) && isUnmarked;
      if (state !== 'waiting' && state !== 'delayed') return state;
      return (isMarked && writeOnce(branch, triesKey, '0')) || markRequestIdle(branch, queue, id) || state;
    }
    case 'suspend-job': {
      const { cached, claim } = operation;
      if (before !== 'running' || ![0, storedState?.entry.modRevision].includes(claim)) return null;
      // Rule J4. No worker can have seen a wait that this transaction has ended.
      const last = lastSequenceOf(stored, queue, id);
      const hasEndedWait = lastSequenceOf(currentView(branch), queue, id) > last;
      if (cached !== null && (hasEndedWait || last > cached.seenSequence)) return 'running';
      return move('suspended', {}, { cached });
    }
    case 'resume-job':
      if (
        storedState?.name !== 'suspended' ||
        cachedAt(stored, storedState.entry.key)?.claim !== operation.claim
      )
        return null;
      return endSuspension(branch, { queue, id, state: storedState }) ?? 'waiting';
    case 'request-cancel': {
      const isFinal = operation.isFinal === true;
      const asksFailedJob = isFinal ? isTracked : supports(clusterVersion, 'repair-rules');
      if ((before === 'failed' && !asksFailedJob) || before === 'done') return null;
      const state = requestCancel(branch, queue, id, storedState, isFinal);
      const mayRun = state === 'failed' && !isFinal && !branch.moved.has(jobKey);
      return mayRun && isYetToCompensate(stored, queue, id) ? move('waiting') : state;
    }
    case 'retry-job': {
      const state = before === 'failed' ? move('waiting') : null;
      return (state === 'waiting' && liftRequest(branch, queue, id, isByCall)) || state;
    }
    case 'run-job-now':
      return before === 'running' || before === 'failed' ? null : move('waiting');
    case 'remove-job': {
      const { state, addedByRevision } = operation;
      const isSelected =
        state === 'any' ||
        state === before ||
        (state === 'ended' && (before === 'failed' || before === 'done'));
      const isNewer = addedByRevision !== null && (stored.get(jobKey)?.modRevision ?? 0) > addedByRevision;
      if (!isSelected || isNewer || currentEntry(branch, jobKey) === null) return null;
      if (!operation.force && hasCompensationDue(stored, queue, id, clusterVersion)) return 'KVD_BAD_REQUEST';
      return writeOnce(branch, jobKey, null) ?? 'removed';
    }
  }
}

/** The request is an ended wait, so it resumes a suspended job. `state` is null for a job of a group that has no state key. */
function requestCancel(
  branch: TxnBranchState,
  queue: string,
  id: string,
  state: JobState | null,
  isFinal: boolean,
): NewState | ErrorCode {
  const { changed } = branch;
  if (currentEntry(branch, `${queue}job/${id}`) === null || changed.has(`${queue}done/${id}`)) return null;
  const key = subkeyPrefix(queue, 'wait', id) + CANCEL_REQUEST;
  const unchanged = state?.name ?? 'waiting';
  const earlier = changed.has(key) ? null : cancelRequestOf(storedView(branch), queue, id);
  const isTracked = supports(branch.context.clusterVersion, 'tracked-cancellation');
  const asker = isFinal ? 'final' : 'direct';
  if (earlier !== null && (isTracked || (isFinal && earlier.isAlone))) {
    const fields = waitFieldsOf(storedView(branch), key);
    const kept = isTracked ? FLAGS.filter((flag) => fields[flag] === true) : [];
    if (fields[asker] !== true) return rewriteRequest(branch, key, [...kept, asker]) ?? unchanged;
  }
  if (currentEntry(branch, key) !== null) return unchanged;
  if (state?.name === 'running' && changed.has(`${queue}suspended/${id}`)) return 'KVD_BAD_REQUEST';
  const endMs = eventMsOf(branch, { queue, id });
  const stored = storedView(branch);
  const isPostponed =
    supports(branch.context.clusterVersion, 'postponed-jobs') &&
    currentEntry(branch, subkeyPrefix(queue, 'wait', id) + POSTPONEMENT_RECORD) !== null;
  const hasSuspended =
    state?.name === 'suspended' || (cachedAt(stored, `${queue}resume/${id}`) !== null && !isPostponed);
  const flags: Flag[] = isTracked || isFinal ? [asker] : [];
  if (isTracked && state?.name !== 'running' && (hasSuspended || !wasCutOff(branch, queue, id)))
    flags.push('idle');
  if (state?.name === 'failed' && !branch.moved.has(`${queue}job/${id}`)) flags.push('afterFailure');
  const failure = writeOnce(branch, key, requestValueOf(endMs, nextSequenceOf(branch, queue, id), flags));
  if (failure !== null || state?.name !== 'suspended') return failure ?? unchanged;
  return endSuspension(branch, { queue, id, state }) ?? 'waiting';
}

/** Rule R2. */
function isYetToCompensate(keys: KeyView, queue: string, id: string): boolean {
  const request = cancelRequestOf(keys, queue, id);
  if (request === null) return historyLengthOf(keys, queue, id) > 0;
  const { afterFailure, direct } = waitFieldsOf(keys, request.key);
  return !request.isAlone && afterFailure === true && direct !== true;
}

function wasCutOff(branch: TxnBranchState, queue: string, id: string): boolean {
  const stored = storedView(branch);
  return Number(stored.get(`${queue}tries/${id}`)?.value) > 0 || stored.get(`${queue}crashes/${id}`) !== null;
}

/** Rule H4: what the release of a job does to its request to cancel. */
function markRequestIdle(branch: TxnBranchState, queue: string, id: string): ErrorCode | null {
  if (!supports(branch.context.clusterVersion, 'tracked-cancellation') || wasCutOff(branch, queue, id))
    return null;
  const request = cancelRequestOf(storedView(branch), queue, id);
  if (request === null || branch.changed.has(request.key)) return null;
  const fields = waitFieldsOf(storedView(branch), request.key);
  const kept = FLAGS.filter((flag) => fields[flag] === true);
  return kept.includes('idle') ? null : rewriteRequest(branch, request.key, [...kept, 'idle']);
}

/** Rules J12 and J14: what the retry of a job does to its request to cancel. */
function liftRequest(branch: TxnBranchState, queue: string, id: string, isByCall = false): ErrorCode | null {
  const { clusterVersion } = branch.context;
  const request = cancelRequestOf(storedView(branch), queue, id);
  if (request === null || branch.changed.has(request.key) || !supports(clusterVersion, 'final-cancellation'))
    return null;
  if (!isByCall && supports(clusterVersion, 'repair-rules')) {
    const isDirect = !request.isFinal || waitFieldsOf(storedView(branch), request.key)['direct'] === true;
    const flags = FLAGS.filter(
      (flag) => ({ final: request.isFinal, direct: isDirect, idle: true, afterFailure: false })[flag],
    );
    return rewriteRequest(branch, request.key, flags);
  }
  if (request.isAlone) return writeOnce(branch, request.key, null);
  if (!supports(clusterVersion, 'tracked-cancellation'))
    return request.isFinal ? rewriteRequest(branch, request.key, []) : null;
  const { afterFailure } = waitFieldsOf(storedView(branch), request.key);
  return afterFailure === true
    ? writeOnce(branch, request.key, null)
    : rewriteRequest(branch, request.key, ['idle']);
}

function requestValueOf(endMs: number, sequence: number | undefined, flags: readonly Flag[]): string {
  const value = endedWaitValueOf({ sinceMs: endMs }, { outcome: 'canceled', endMs, sequence });
  const fields = FLAGS.filter((flag) => flags.includes(flag)).map((flag) => `,"${flag}":true`);
  return `${value.slice(0, -1)}${fields.join('')}}`;
}

/** The request keeps its time and its place. */
function rewriteRequest(branch: TxnBranchState, key: string, flags: readonly Flag[]): ErrorCode | null {
  const { endMs, sequence } = waitFieldsOf(storedView(branch), key);
  const place = Math.min(nonNegativeInteger(sequence), 2 ** 52);
  return writeOnce(branch, key, requestValueOf(nonNegativeInteger(endMs), place, flags));
}

export function recordStep(branch: TxnBranchState, operation: RecordStep): Outcome {
  const queue = queuePrefixOf(utf8(operation.queue));
  const id = utf8(operation.id);
  const state = stateOf(storedView(branch), queue, id);
  const isHeld =
    state?.name === 'running' &&
    [0, state.entry.modRevision].includes(operation.claim) &&
    !branch.changed.has(state.entry.key) &&
    !branch.changed.has(`${queue}job/${id}`);
  const keys = currentView(branch);
  const prefix = subkeyPrefix(queue, 'step', id);
  const stepKeys = keys.keysUnder(prefix).filter((key) => /\/\d{5}$/.test(key));
  const head = `{"name":${text(operation.name)},"result":`;
  const isRepeated = !operation.replaces && stepKeys.some((key) => keys.get(key)?.value.startsWith(head));
  if (!isHeld || isRepeated)
    return operation.required ? 'KVD_CONDITION_FALSE' : { type: 'step-recorded', recorded: false };
  const number = String(Number(stepKeys.at(-1)?.slice(-5) ?? 0) + 1).padStart(5, '0');
  const event = operation.event.length === 0 ? '' : `,"event":${text(operation.event)}`;
  const failure = writeOnce(branch, prefix + number, `${head}${text(operation.result)}${event}}`);
  if (operation.resetsAttempts) {
    branch.reset.add(`${queue}job/${id}`);
    for (const kind of ['tries', 'crashes']) deleteIfStored(branch, `${queue}${kind}/${id}`);
  }
  return failure ?? { type: 'step-recorded', recorded: true };
}
