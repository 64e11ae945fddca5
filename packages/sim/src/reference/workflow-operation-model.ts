/**
 * The reference model of the operations `cancel-job`, `signal-job`, `add-wait` and `call-job` (WORKFLOWS.md). They only
 * write keys. wait-model.ts adds what follows from them. The limits on the number of waits and signals are not modeled.
 */
import type {
  AddWait,
  CallJob,
  CancelJob,
  ErrorCode,
  SignalJob,
  TxnOperationResult,
  WaitTarget,
} from '@kvd/protocol';
import { enqueue } from './enqueue-model.js';
import { digits, text, utf8 } from './entries.js';
import {
  endedWaitValueOf,
  memberOf,
  queuePrefixOf,
  signalsOf,
  stateOf,
  subkeyPrefix,
  waitAt,
  type WaitCondition,
} from './job-records.js';
import { currentEntry, currentView, storedView, type TxnBranchState, writeOnce } from './txn-branch.js';

type Outcome = TxnOperationResult | ErrorCode;

/** A job as keys name it. `queue` is the key prefix of its queue. */
interface JobKeys {
  readonly queue: string;
  readonly id: string;
  readonly jobKey: string;
}

const WAIT_ADDED = { type: 'wait-added', added: true } as const;
const WAIT_NOT_ADDED = { type: 'wait-added', added: false } as const;

export function cancelJob(branch: TxnBranchState, operation: CancelJob): Outcome {
  const job = jobKeysOf(operation);
  if (!isUnfinished(branch, job)) return { type: 'job-canceled', canceled: false };
  return writeOnce(branch, job.jobKey, null) ?? { type: 'job-canceled', canceled: true };
}

export function signalJob(branch: TxnBranchState, operation: SignalJob): Outcome {
  const job = jobKeysOf(operation);
  if (!isUnfinished(branch, job)) return { type: 'job-signaled', signaled: false };
  const name = utf8(operation.name);
  const last = signalsOf(currentView(branch), job.queue, job.id).findLast((signal) => signal.name === name);
  const key = `${subkeyPrefix(job.queue, 'signal', job.id)}${name}/${digits((last?.number ?? 0) + 1)}`;
  branch.added.get(job.jobKey)?.add(key);
  const value = `{"sentMs":${branch.context.wallMs},"data":${text(operation.data)}}`;
  return writeOnce(branch, key, value) ?? { type: 'job-signaled', signaled: true };
}

export function addWait(branch: TxnBranchState, { wait, signal, timeoutMs }: AddWait): Outcome {
  const key = newWaitKeyOf(branch, wait);
  if (key === null) return WAIT_NOT_ADDED;
  const { wallMs } = branch.context;
  const condition: WaitCondition = {
    sinceMs: wallMs,
    ...(timeoutMs !== null && { untilMs: wallMs + timeoutMs }),
    ...(signal !== null && { signal: utf8(signal) }),
  };
  return writeOnce(branch, key, JSON.stringify(condition)) ?? WAIT_ADDED;
}

/** Rule J6: the child is added only together with a new wait. */
export function callJob(branch: TxnBranchState, operation: CallJob): Outcome {
  const key = newWaitKeyOf(branch, operation.wait);
  if (key === null) return WAIT_NOT_ADDED;
  const enqueued = enqueue(branch, operation);
  if (typeof enqueued === 'string') return enqueued;
  const { wallMs } = branch.context;
  const child = jobKeysOf({ queue: operation.queue, id: enqueued.id });
  const condition: WaitCondition = { sinceMs: wallMs, child: { queue: utf8(operation.queue), id: child.id } };
  if (!enqueued.added)
    return writeOnce(branch, key, endedWaitValueOf(condition, 'duplicate', wallMs)) ?? WAIT_ADDED;
  const { queue, id, name } = operation.wait;
  const linkKey = `${child.queue}parent/${child.id}`;
  branch.added.get(child.jobKey)?.add(linkKey);
  return (
    writeOnce(branch, linkKey, utf8(JSON.stringify({ queue, id, name }))) ??
    writeOnce(branch, key, JSON.stringify(condition)) ??
    WAIT_ADDED
  );
}

/** The key of the wait, or null if the wait exists or the job is not running under the claim. */
function newWaitKeyOf(branch: TxnBranchState, target: WaitTarget): string | null {
  const { changed } = branch;
  const { queue, id, jobKey } = jobKeysOf(target);
  const stored = storedView(branch);
  const state = stateOf(stored, queue, id);
  if (state?.name !== 'running' || changed.has(state.entry.key) || changed.has(jobKey)) return null;
  if (target.claim !== 0 && target.claim !== state.entry.modRevision) return null;
  const key = subkeyPrefix(queue, 'wait', id) + utf8(target.name);
  return waitAt(stored, key) === null && !changed.has(key) ? key : null;
}

/** True if the job exists and is not done, after the branch's preceding operations. */
function isUnfinished(branch: TxnBranchState, { queue, id, jobKey }: JobKeys): boolean {
  if (branch.added.has(jobKey)) return true;
  if (currentEntry(branch, jobKey) === null || branch.changed.has(`${queue}done/${id}`)) return false;
  const stored = storedView(branch);
  const state = stateOf(stored, queue, id);
  return state === null ? memberOf(stored, queue, id) !== null : state.name !== 'done';
}

function jobKeysOf(job: { readonly queue: string; readonly id: string }): JobKeys {
  const queue = queuePrefixOf(utf8(job.queue));
  const id = utf8(job.id);
  return { queue, id, jobKey: `${queue}job/${id}` };
}
