/** The options of a worker, and their validation. */
import { LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN, WORKER_CONCURRENCY_MAX } from '@kvd/store-protocol';
import { badRequest, checkObject, checkSignal } from '../checks.js';
import type { Job } from './job.js';
import type { Jsonified } from './json-types.js';
import type { ReplayOptions } from './replay/context.js';
import { type ErrorClass, registerErrorClasses } from './replay/error-classes.js';
import { ErrorDecoder } from './replay/error-codec.js';

/** Options of `queue.work()` and `queue.workflow()`. */
export interface WorkOptions<Data = unknown, Parsed = Jsonified<Data>> {
  /** How many jobs are processed concurrently. Default: 1. */
  readonly concurrency?: number;
  /**
   * The TTL in ms, after which the stalled jobs of an unreachable worker are reassigned to other workers. Default:
   * 10,000.
   *
   * The cluster stops sending new jobs to a worker as soon as its connection closes. A reassigned job loses no attempt
   * if the cluster had not yet learned that its handler had started.
   */
  readonly ttlMs?: number;
  /**
   * Called when the last attempt of a job has failed, also for data that does not match the queue's schema. Default: emits a
   * process warning.
   *
   * If the cluster has failed the job, after a crash or a timeout, any one worker of the queue makes the call, or else
   * the next one to start. It is made at most once for each failure. It is missed if that worker dies first, or if an
   * HTTP worker receives the failure instead. `op.fail()` causes no call.
   */
  readonly onFailed?: (job: Job<Data, unknown, Parsed>, error: unknown) => unknown;
  /** Closes the worker when it fires, as `worker.close()` does. */
  readonly signal?: AbortSignal;
  /**
   * How many waiting handlers stay in memory. They do not count against `concurrency`. The others are replayed when their
   * wait ends. Default: 1,000.
   *
   * A handler is also evicted after a minute of waiting. The waits of an evicted handler never settle, its steps reject
   * with KVD_CLOSED, and its `job.signal` fires.
   */
  readonly maxCachedJobs?: number;
  /** For tests: whenever a wait ends and no step is running, the handler is discarded and replayed. Default: false. */
  readonly alwaysReplay?: boolean;
  /**
   * For `queue.workflow()`, and needed only for jobs that a release before 0.10.0 has begun: it says that their handler had this option
   * then. Without it, such a job is postponed if a cancellation would reject a call that may be an unprotected compensation.
   */
  readonly structured?: boolean;
  /**
   * The classes that a step's error keeps when it is stored and replayed, besides the built-in ones. The keys of an object identify
   * them in stored errors. In an array their own names do, which a minifier changes.
   *
   * An error is stored with its `cause` and its public fields, up to about 32 KB. kvd's own classes need not be listed.
   * An error of any other class gets its nearest known base class, and keeps its `name`. List the errors of a child job
   * in both workers. Every field of a listed class is stored, also a secret one, so do not list the errors of an HTTP client.
   */
  readonly errorClasses?: readonly ErrorClass[] | Readonly<Record<string, ErrorClass>>;
}

/** The validated options of a worker. */
export interface WorkerSettings<Data> extends ReplayOptions, Pick<WorkOptions<Data>, 'onFailed'> {
  readonly concurrency: number;
  readonly ttlMs: number;
  readonly maxCachedJobs: number;
}

/** The default TTL of a worker's lease. When the lease expires, the worker's jobs go to other workers. */
const DEFAULT_WORKER_TTL_MS = 10_000;
const DEFAULT_CACHED_JOBS = 1_000;

const REMOVED_OPTIONS: ReadonlyMap<string, string> = new Map([
  ['strictCancellation', 'Remove it, because every cancellation is strict now'],
  [
    'strictSignals',
    'Remove it, and give each waitFor() that overlaps another call a branch of job.race() or job.all()',
  ],
]);

/** @throws KvdError KVD_BAD_REQUEST */
export function workerSettingsOf<Data>(
  method: 'work' | 'workflow',
  options: WorkOptions<Data>,
): WorkerSettings<Data> {
  const {
    concurrency = 1,
    ttlMs = DEFAULT_WORKER_TTL_MS,
    maxCachedJobs = DEFAULT_CACHED_JOBS,
    alwaysReplay = false,
    structured,
    errorClasses = [],
    onFailed,
    signal,
    ...unknownOptions
  } = checkObject('options', options);
  checkSignal(signal);
  for (const name of Object.keys(unknownOptions)) {
    const advice = REMOVED_OPTIONS.get(name);
    throw badRequest(`${method} has no option '${name}'${advice === undefined ? '' : `. ${advice}`}`);
  }
  if (onFailed !== undefined && typeof onFailed !== 'function')
    throw badRequest('onFailed: expected a function');
  checkInteger('concurrency', concurrency, 1, WORKER_CONCURRENCY_MAX);
  checkInteger('ttlMs', ttlMs, LEASE_TTL_MS_MIN, LEASE_TTL_MS_MAX);
  checkInteger('maxCachedJobs', maxCachedJobs, 0, Number.MAX_SAFE_INTEGER);
  if (typeof alwaysReplay !== 'boolean') throw badRequest('alwaysReplay: expected true or false');
  if (structured !== undefined && structured !== true)
    throw badRequest(
      'structured: every workflow is structured. Remove the option, replace Promise.race() and Promise.all() over waits with job.race() and job.all(), and put compensations into job.nonCancelable()',
    );
  if (structured && method === 'work') throw badRequest('structured: only queue.workflow() has this option');
  const decoder = new ErrorDecoder(registerErrorClasses(errorClasses));
  const isWorkflow = method === 'workflow';
  return {
    concurrency,
    ttlMs,
    maxCachedJobs,
    alwaysReplay,
    wasStructured: structured === true,
    decoder,
    isWorkflow,
    mayWait: isWorkflow,
    ...(onFailed && { onFailed }),
  };
}

function checkInteger(name: string, value: number, min: number, max: number): void {
  if (!Number.isInteger(value) || value < min || value > max)
    throw badRequest(`${name}: ${value} is not an integer from ${min} to ${max}`);
}
