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
  type EnqueueOptions,
  KvdError,
  type QueueOptions,
  waitDurationOf,
  type WaitRecord,
  type WaitTarget,
} from '@kvd/protocol';
import { badRequest, checkObject } from '../checks.js';
import { op } from '../txn.js';
import { withDefaults } from './job-defaults.js';
import { markPermanent } from './permanent-error.js';

/** Options of `job.waitFor()`. */
export interface WaitForOptions {
  /** How long to wait for the signal, in ms, up to 366 days. Default: no limit. */
  readonly timeoutMs?: number | undefined;
}

/** The queue of a child job: its name, or the result of `kv.queue()`, whose default options then apply. */
export type ChildQueue = string | { readonly name: string };

/** The method of a job that adds this kind of wait. */
export type WaitKind = 'sleep' | 'waitFor' | 'call';
export type WaitOperation = AddWait | CallJob;

/** What `job.call()` needs to know about the calling job. */
export interface Parent {
  readonly group: string | undefined;
  readonly defaults: QueueOptions;
}

export function sleepOperation(target: WaitTarget, ms: number, options: unknown): AddWait {
  checkNoOptions('sleep', options);
  return op.wait(target, { timeoutMs: waitDurationOf('the duration', ms) });
}

export function waitForOperation(target: WaitTarget, signal: string, options: WaitForOptions): AddWait {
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
): CallJob {
  const name = typeof queue === 'string' ? queue : queue?.name;
  if (typeof name !== 'string')
    throw badRequest("a call has a name, a queue and data: job.call('resize', 'images', { … })");
  const isOwnQueue = name === target.queue;
  const { defaults = isOwnQueue ? parent.defaults : {} } = queue as { readonly defaults?: QueueOptions };
  const child = op.enqueue(name, data, withDefaults(checkObject('options', options), defaults));
  checkChildGroup({ queue: target.queue, group: parent.group }, child);
  return op.call(target, child);
}

/** The outcome decides where it can, because a record with a very large value has no other fields. */
export function kindOfRecord({ outcome, signal, child }: WaitRecord): WaitKind {
  if (outcome === 'signal' || signal !== undefined) return 'waitFor';
  return child === undefined && (outcome === undefined || outcome === 'timeout') ? 'sleep' : 'call';
}

/**
 * Returns what an ended wait resolves with.
 * @throws KvdError KVD_JOB_FAILED: the child job has no result. It is permanent, because every attempt would replay it.
 */
export function valueOfWait(name: string, { outcome, value, child }: WaitRecord): unknown {
  const failure = (what: string): KvdError => {
    const job = child ? `child job '${child.id}' of queue '${child.queue}'` : 'the child job';
    return markPermanent(new KvdError('KVD_JOB_FAILED', `call '${name}': ${job} ${what}`, 'not-done'));
  };
  switch (outcome) {
    case 'signal':
      return value ?? null;
    case 'timeout':
      return undefined;
    case 'done':
      return value;
    case 'canceled':
      throw failure('was canceled');
    case 'duplicate':
      throw failure('was not added, because its id is taken');
    default:
      throw failure(`has failed: ${typeof value === 'string' ? value : JSON.stringify(value ?? null)}`);
  }
}
