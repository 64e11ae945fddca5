/**
 * The three kinds of wait: validates the arguments of `job.sleep()`, `job.waitFor()` and `job.call()`, builds their
 * operations, and turns a stored outcome into what the handler receives. No I/O.
 */
import {
  type AddWait,
  type CallJob,
  checkChildGroup,
  checkNoOptions,
  checkOptionNames,
  type Enqueue,
  type EnqueueOptions,
  jsonDepth,
  KvdError,
  parseRecordJson,
  queueNameOf,
  type QueueOptions,
  type QueueReference,
  type StoredWait,
  waitDurationOf,
  type WaitTarget,
  withCause,
} from '@kvd/store-protocol';
import { badRequest, checkObject } from '../../checks.js';
import { op } from '../../txn.js';
import { withDefaults } from '../job-defaults.js';
import { markPermanent } from '../permanent-error.js';
import type { ErrorDecoder } from './error-codec.js';

/** Options of `job.waitFor()`. */
export interface WaitForOptions {
  /** How long to wait for the signal, in ms, up to 366 days. Default: no limit. */
  readonly timeoutMs?: number | undefined;
}

/** The queue of a child job: its name, or the result of `kv.queue()`, whose types, schema and default options then apply. */
export type ChildQueue = QueueReference;

/**
 * What `job.call()` resolves with: the result type of the queue, or else `Fallback`.
 *
 * @hidden
 */
export type ChildResult<Queue, Fallback> = Queue extends { result(id: string): Promise<infer Result> }
  ? unknown extends Result
    ? Fallback
    : Result
  : Fallback;

/** The method of a job that adds each type of wait. */
export const WAIT_METHODS = { sleep: 'sleep', signal: 'waitFor', child: 'call' } as const;
export type WaitCallType = keyof typeof WAIT_METHODS;
export type WaitOperation = (AddWait | CallJob) & {
  /** Why the wait must not be added. It does not count if an earlier run has added it. */
  readonly refusal?: unknown;
};

/** What `job.call()` needs to know about the calling job. */
export interface Parent {
  readonly group: string | undefined;
  readonly defaults: QueueOptions;
}

export function sleepOperation(target: WaitTarget, ms: number, options: unknown): AddWait {
  checkNoOptions('sleep', options);
  return op.wait(target, { timeoutMs: waitDurationOf('the duration', ms) });
}

export function waitForOperation(target: WaitTarget, signal: string, options: WaitForOptions): WaitOperation {
  const { timeoutMs = Infinity } = checkOptionNames('waitFor', options, ['timeoutMs']);
  return op.wait(target, {
    signal,
    timeoutMs: timeoutMs === Infinity ? undefined : waitDurationOf('timeoutMs', timeoutMs),
  });
}

export function callOperation(
  target: WaitTarget,
  parent: Parent,
  queue: ChildQueue,
  data: unknown,
  options: EnqueueOptions,
): WaitOperation {
  const name = queueNameOf(queue);
  if (typeof name !== 'string')
    throw badRequest("a call has a name, a queue and data: job.call('resize', 'images', { … })");
  const checked = checkObject('options', options);
  const { defaults = name === target.queue ? parent.defaults : {} } = Object(queue) as Partial<Parent>;
  // The call is made only once (J6), so its child does not have to reserve an id against a repetition.
  const childOptions = withDefaults(checked, { ...defaults, keepMs: defaults.keepMs ?? 0 });
  let child: Enqueue;
  try {
    child = op.enqueue(queue, data, childOptions);
  } catch (refusal) {
    // The queue's schema may have accepted the data in an earlier run.
    return { ...op.call(target, op.enqueue(name, data, childOptions)), refusal };
  }
  checkChildGroup({ queue: target.queue, group: parent.group }, child);
  return op.call(target, child);
}

/** The error of a child without a result. It is permanent, because every attempt would replay it. */
export function errorOfWait(
  { name, outcome, json = 'null', child, cause }: StoredWait,
  decoder: ErrorDecoder,
): KvdError | undefined {
  if (outcome === 'signal' || outcome === 'timeout' || outcome === 'done') return undefined;
  const text = parseRecordJson(json);
  const what =
    outcome === 'canceled'
      ? 'was canceled'
      : outcome === 'duplicate'
        ? 'was not added, because its id is taken. If the job that has it is no longer needed, drop it before a retry'
        : `has failed: ${typeof text === 'string' ? text : json}`;
  const job = child ? `child job '${child.id}' of queue '${child.queue}'` : 'the child job';
  const error = markPermanent(new KvdError('KVD_JOB_FAILED', `call '${name}': ${job} ${what}`, 'not-done'));
  return typeof cause === 'string' && jsonDepth(cause) !== null
    ? withCause(error, decoder.decode(JSON.parse(cause)))
    : error;
}

/** What an ended wait resolves with. */
export function valueOfWait({ outcome, json }: StoredWait): unknown {
  if (json !== undefined && outcome !== 'timeout') return JSON.parse(json);
  return outcome === 'signal' ? null : undefined;
}
