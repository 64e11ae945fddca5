/** The reference model of the operations that state an intent. It finds the move that each stands for (move-model.ts). */
import {
  CANCEL_REQUEST,
  type ErrorCode,
  type JobChanged,
  type JobEventOperation,
  type MoveJob,
  type RecordStep,
  supports,
  type TxnOperationResult,
} from '@kvd/protocol';
import { text, utf8 } from './entries.js';
import {
  cachedAt,
  endedWaitValueOf,
  type JobState,
  lastSequenceOf,
  memberOf,
  queuePrefixOf,
  signalsOf,
  stateOf,
  subkeyPrefix,
  waitFieldsOf,
} from './job-records.js';
import { cancelRequestOf, hasNoFurtherAttempt, jobOptionsOf, retryDelayOf } from './life-cycle-model.js';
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

export function applyJobEvent(branch: TxnBranchState, operation: JobEventOperation): Outcome {
  const changedBefore = branch.changed.size;
  const state = newStateOf(branch, operation);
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

function newStateOf(branch: TxnBranchState, operation: JobEventOperation): NewState | ErrorCode {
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
  switch (operation.type) {
    case 'complete-job': {
      if (operation.ifSignalsRead && unreadSignalsOf(branch, operation) > 0) return null;
      const keepMs = jobOptionsOf(stored, queue, id).keepMs ?? operation.defaultKeepMs;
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
        ? move('failed', { value: operation.error }, { cause: operation.cause })
        : move('delayed', { value: operation.error, delayMs });
    }
    case 'release-job':
      return before === 'running' ? move('waiting', { delayMs: operation.delayMs }) : null;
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
    case 'request-cancel':
      if (before === 'failed' || before === 'done') return null;
      return requestCancel(branch, queue, id, storedState, operation.isFinal === true);
    case 'retry-job': {
      const state = before === 'failed' ? move('waiting') : null;
      const request = cancelRequestOf(stored, queue, id);
      if (state !== 'waiting' || request === null || branch.changed.has(request.key)) return state;
      // Rule J12.
      if (!supports(branch.context.clusterVersion, 'final-cancellation')) return state;
      if (request.isAlone) return writeOnce(branch, request.key, null) ?? state;
      return (request.isFinal ? rewriteRequest(branch, request.key, false) : null) ?? state;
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
  if (isFinal && earlier?.isAlone && !earlier.isFinal) return rewriteRequest(branch, key, true) ?? unchanged;
  if (currentEntry(branch, key) !== null) return unchanged;
  if (state?.name === 'running' && changed.has(`${queue}suspended/${id}`)) return 'KVD_BAD_REQUEST';
  const endMs = eventMsOf(branch, { queue, id });
  const failure = writeOnce(branch, key, requestValueOf(endMs, nextSequenceOf(branch, queue, id), isFinal));
  if (failure !== null || state?.name !== 'suspended') return failure ?? unchanged;
  return endSuspension(branch, { queue, id, state }) ?? 'waiting';
}

function requestValueOf(endMs: number, sequence: number | undefined, isFinal: boolean): string {
  const value = endedWaitValueOf({ sinceMs: endMs }, { outcome: 'canceled', endMs, sequence });
  return isFinal ? value.replace(/\}$/, ',"final":true}') : value;
}

/** The request keeps its time and its place. */
function rewriteRequest(branch: TxnBranchState, key: string, isFinal: boolean): ErrorCode | null {
  const { endMs, sequence } = waitFieldsOf(storedView(branch), key);
  const place = Math.min(nonNegativeInteger(sequence), 2 ** 52);
  return writeOnce(branch, key, requestValueOf(nonNegativeInteger(endMs), place, isFinal));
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
