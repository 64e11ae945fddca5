/** The reference model of the operations that state an intent. It finds the move that each stands for (move-model.ts). */
import {
  type ErrorCode,
  type JobChanged,
  type JobEventOperation,
  type MoveJob,
  type RecordStep,
  type TxnOperationResult,
} from '@kvd/protocol';
import { text, utf8 } from './entries.js';
import { memberOf, queuePrefixOf, stateOf, subkeyPrefix } from './job-records.js';
import { jobOptionsOf, retryDelayOf } from './life-cycle-model.js';
import { moveJob } from './move-model.js';
import { currentEntry, currentView, storedView, type TxnBranchState, writeOnce } from './txn-branch.js';

type Outcome = TxnOperationResult | ErrorCode;
type NewState = JobChanged['state'];

export function applyJobEvent(branch: TxnBranchState, operation: JobEventOperation): Outcome {
  const state = newStateOf(branch, operation);
  if (state?.startsWith('KVD_')) return state as ErrorCode;
  return state === null && operation.required
    ? 'KVD_CONDITION_FALSE'
    : { type: 'job-changed', state: state as NewState };
}

function newStateOf(branch: TxnBranchState, operation: JobEventOperation): NewState | ErrorCode {
  const queue = queuePrefixOf(utf8(operation.queue));
  const id = utf8(operation.id);
  const jobKey = `${queue}job/${id}`;
  const stored = storedView(branch);
  const before =
    stateOf(stored, queue, id)?.name ?? (memberOf(stored, queue, id) === null ? null : 'waiting');
  if (before === null || branch.added.has(jobKey) || branch.changed.get(jobKey) === null) return null;
  const move = (to: MoveJob['to'], fields: Partial<MoveJob> = {}, resultError = ''): NewState | ErrorCode => {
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
      resultError,
      'byWorker' in operation && operation.byWorker,
    );
    if (typeof outcome === 'string') return outcome;
    if (outcome.type !== 'job-moved' || !outcome.moved) return null;
    if (to === 'done') branch.mayHaveSuccessor.add(jobKey);
    if (to === 'suspended' && currentEntry(branch, `${queue}suspended/${id}`) === null) return 'waiting';
    return to === 'waiting' && fields.delayMs ? 'delayed' : to;
  };
  switch (operation.type) {
    case 'complete-job': {
      const keepMs = jobOptionsOf(stored, queue, id).keepMs ?? operation.defaultKeepMs;
      return move('done', { value: operation.result, keepMs }, operation.resultError);
    }
    case 'fail-job': {
      const isFinal = operation.permanent || before === 'failed';
      const delayMs = isFinal ? null : retryDelayOf(stored, queue, id, branch.context.wallMs);
      return delayMs === null
        ? move('failed', { value: operation.error })
        : move('delayed', { value: operation.error, delayMs });
    }
    case 'release-job':
      return before === 'running' ? move('waiting', { delayMs: operation.delayMs }) : null;
    case 'suspend-job':
      return move('suspended');
    case 'retry-job':
      return before === 'failed' ? move('waiting') : null;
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
  throw new Error('NOT MODELED YET');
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
  return (
    writeOnce(branch, prefix + number, `${head}${text(operation.result)}}`) ?? {
      type: 'step-recorded',
      recorded: true,
    }
  );
}
