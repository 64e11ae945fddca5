/**
 * The key layout and records of a job queue (JOBS.md, "Keys"). A queue is a set of ordinary keys under
 * `kvd/queue/NAME/`. `job/ID` holds a job's data and options. While the job waits, a key under `ready/` or `later/`
 * holds its id, and those keys sort in the order in which jobs start.
 */
import { checkName } from '../journal/journals.js';
import { isInRangeOf, type NamedOptions } from './job-options.js';
import type { TraceContext } from './trace-context.js';

/** The JSON value of the key `job/ID`. */
export interface JobRecord extends NamedOptions, Partial<TraceContext> {
  readonly data: unknown;
  /** The group whose jobs run in the order in which they were added. */
  readonly group?: string;
  /** The longest delay between two attempts, in ms. */
  readonly maxBackoffMs?: number;
  /** The maximum number of attempts before the job is marked as failed. */
  readonly attempts: number;
  /** The delay in ms before the second attempt. */
  readonly backoffMs: number;
  /** The timeout of one attempt, in ms. */
  readonly attemptTimeoutMs?: number;
  /** How long the job and its id are retained after it has finished. */
  readonly keepMs?: number;
  /**
   * When the job was added, in ms since 1970. Missing if the cluster was older than capability `jobs` then. The idempotency keys of
   * its steps follow from this field, so a child with `calledMs` has a fraction here that identifies its parent's call (rule J19).
   */
  readonly addedMs?: number;
  /** When a child was added, in ms since 1970. */
  readonly calledMs?: number;
}

/**
 * The value of the key `crashes/ID`: what is known about the attempts of a job that ended with the loss of its worker.
 */
export interface CrashRecord {
  /** How many such attempts there were. */
  readonly count: number;
  /** How many of them do not count against `attempts`, because other jobs were running on the same worker. */
  readonly excused: number;
  /** The number of the attempt that has to run alone on its worker. 0: none. */
  readonly isolatedAttempt: number;
}

/** Why a schedule did not add its latest job. These words are stored, so they never change. */
export type SkipReason = 'quota-exceeded' | 'data-too-large' | 'too-many-queues';

/** Whether a job could have been added with these options. A record that was written by hand may contain anything. */
export function hasValidOptions({
  attempts,
  backoffMs,
  attemptTimeoutMs = 0,
  keepMs = 0,
  maxBackoffMs = 0,
}: Partial<JobRecord>): boolean {
  const durations = [backoffMs, attemptTimeoutMs, keepMs, maxBackoffMs];
  return Number.isSafeInteger(attempts) && durations.every((ms) => isInRangeOf('backoffMs', ms));
}

/**
 * True if a worker may start this attempt only after its start report is committed (rule J7).
 * Why: a crash matters for a job that has lost a worker before, and for a last attempt. `attempt` excludes the excused ones.
 */
export function needsStartReport(hasLostWorker: boolean, attempt: number, attempts: number): boolean {
  return hasLostWorker || attempt >= attempts;
}

/** The JSON value of the key `worker/NAME`. */
export interface WorkerRecord {
  /** The number of jobs that the worker runs at a time. */
  readonly room: number;
  /** The cluster version that the worker knew when it registered. It follows the rules of that version. */
  readonly version?: number | undefined;
  /** True if its process also has other workers, whose jobs may crash it. */
  readonly shared?: true | undefined;
}

/** How long a worker may hold back a job that has lost a worker, until the other suspects of its process have run. */
export const ISOLATION_WAIT_MS_MAX = 60_000;

/** A rate limit: at most `jobs` jobs start in `perMs`, across all workers. */
export interface QueueLimit {
  /** The maximum number of jobs that start in one period. */
  readonly jobs: number;
  /** The length of the period, in ms. */
  readonly perMs: number;
}

/** The concurrency limits of a queue, across all workers. This is the value of its key `concurrency`. */
export interface QueueConcurrency {
  /**
   * The maximum number of jobs that run at a time, or null for no limit.
   *
   * Delayed and suspended jobs do not count.
   */
  readonly total: number | null;
  /**
   * The maximum number of jobs of one group that are in progress at a time. Only 1 guarantees their order.
   *
   * A job that holds its group counts even while it is delayed or suspended.
   */
  readonly perGroup: number;
}

export const DEFAULT_QUEUE_CONCURRENCY: QueueConcurrency = { total: null, perGroup: 1 };

/**
 * Returns the prefix of the queue's keys.
 * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE: the name is not a valid queue name
 */
export function queuePrefix(name: string): string {
  checkName('queue', name);
  return `kvd/queue/${name}/`;
}

/** Escapes the slashes in a job's id, so that no job's prefix contains the keys of another job. */
export function escapeJobId(id: string): string {
  return /[%/]/.test(id) ? id.replaceAll('%', '%25').replaceAll('/', '%2F') : id;
}

/** The prefix of a job's steps (the saved results of parts of its work), relative to the queue's prefix. */
export function stepsPrefix(id: string): string {
  return `step/${escapeJobId(id)}/`;
}

/** The key of a step, relative to the queue's prefix. */
export function stepKey(id: string, number: number): string {
  return stepsPrefix(id) + String(number).padStart(5, '0');
}
