/** Where the jobs of a queue lie (JOBS.md, "Keys"). They are ordinary keys. */
import { checkName, journalDigits } from './journals.js';
import { JOB_DELAY_MS_MAX } from './limits.js';

/** A job as it is stored. */
export interface JobRecord {
  readonly data: unknown;
  /** How often it may begin before it counts as failed. */
  readonly attempts: number;
  /** The time in ms before the second attempt. */
  readonly backoffMs: number;
  /** The time in ms that an attempt may take. */
  readonly attemptTimeoutMs?: number;
  /** How long the job and its id stay after the end. */
  readonly keepMs?: number;
  /** Missing below JOBS_LEVEL. */
  readonly addedMs?: number;
}

/** The value of the key `crashes/ID`: what is known about the attempts of a job that ended with the loss of its worker. */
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

/** Could a job have been added with these options? A record that was written by hand may hold anything. */
export function hasValidOptions({
  attempts,
  backoffMs,
  attemptTimeoutMs = 0,
  keepMs = 0,
}: Partial<JobRecord>): boolean {
  const isDuration = (ms = -1): boolean => Number.isInteger(ms) && ms >= 0 && ms <= JOB_DELAY_MS_MAX;
  return (
    Number.isSafeInteger(attempts) && [backoffMs, attemptTimeoutMs, keepMs].every((ms) => isDuration(ms))
  );
}

/** So many jobs begin in `perMs` at most, of all workers together. */
export interface QueueLimit {
  readonly jobs: number;
  readonly perMs: number;
}

/** `next` of the page for a worker whose key is gone. */
export const WORKER_GONE = 'gone';

/** Priorities go from minus this to this. */
export const JOB_PRIORITY_MAX = 999_999;

/** The prefix of the queue's keys. @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE: no queue can have the name */
export function queuePrefix(name: string): string {
  checkName('queue', name);
  return `kvd/queue/${name}/`;
}

/** Orders the jobs of a queue: a higher priority comes first, then the lower number. */
export function jobOrder(number: number, priority = 0): string {
  const digits = journalDigits(number);
  if (priority === 0) return digits;
  const rank = String(priority > 0 ? JOB_PRIORITY_MAX - priority : -priority).padStart(6, '0');
  return `${priority > 0 ? '+' : ':'}${rank}-${digits}`;
}

/** The end of the key of a job's place, behind the prefix of its queue. `dueMs` 0: it may begin at once. */
export function jobPlace(order: string, dueMs: number): string {
  return dueMs === 0 ? `ready/${order}` : `later/${journalDigits(dueMs)}-${order}`;
}

/** Behind the prefix of the queue. Slashes in the id are escaped, so that no job's prefix contains another job's steps. */
export function stepsPrefix(id: string): string {
  return `step/${id.replaceAll('%', '%25').replaceAll('/', '%2F')}/`;
}

/** The key of a step, behind the prefix of its queue. */
export function stepKey(id: string, number: number): string {
  return stepsPrefix(id) + String(number).padStart(5, '0');
}
