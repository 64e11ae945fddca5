/**
 * A job as its queue's in-memory index holds it: one type for each state. The state is defined by which of these keys
 * exists under `kvd/queue/NAME/` (JOBS.md, "Keys"). Its data stays in `job/ID`, which is not indexed.
 *
 *     delayed                waiting             running          done/ID
 *     later/TIME-POSITION -> ready/POSITION  ->  running/ID  ->   failed/ID
 *                                                                 or back to waiting or delayed, for a retry
 *                                                                 or suspended/ID, and from there back to waiting
 *
 * POSITION is the job's place in the queue order: its priority and its sequence number. A job of a group begins
 * without any of these keys: it is blocked, and then admitted, as its key `group/ID` records.
 */
import { sortableDigits } from '@kvd/store-protocol';
import { formatPosition, type QueuePosition } from './queue-position.js';

/** A job that starts as soon as a worker is available. */
export interface WaitingJob {
  readonly state: 'waiting';
  readonly id: string;
  readonly position: QueuePosition;
}

/** A job that must not start yet: it was added with a delay, or is backing off after a failed attempt. */
export interface DelayedJob {
  readonly state: 'delayed';
  readonly id: string;
  readonly position: QueuePosition;
  /**
   * The wall-clock time at which it becomes a waiting job. A bigint, because a key that a client wrote directly may
   * hold any 16 digits.
   */
  readonly dueMs: bigint;
}

/** A job that has been dispatched to a worker. */
export interface RunningJob {
  readonly state: 'running';
  readonly id: string;
  /** The position that it gets back if it is requeued. */
  readonly position: QueuePosition;
  readonly worker: string;
  /** Identifies this dispatch of the job: the `modRevision` of `running/ID`. Only its holder can finish the job. */
  readonly claim: number;
  /** When the attempt began. Clients of 0.3.0 do not record it. */
  readonly startMs: number | undefined;
  /** When the attempt times out, or null if the state machine does not time it. */
  readonly untilMs: number | null;
  /** The claim under which this worker suspended the job, if it may still have the handler in memory. Otherwise 0. */
  readonly resumes: number;
}

/** The key `group/ID`, which a job of a group has for its whole life. */
export interface GroupMember {
  readonly id: string;
  readonly group: string;
  /** Its priority, and the sequence number that orders it within its group. */
  readonly position: QueuePosition;
  /** The wall-clock time before which it must not start, or 0. */
  readonly dueMs: number;
  /** The position in the queue at which it was admitted, if this key records its admission. */
  readonly readyPosition: QueuePosition | null;
}

/** A job that waits for earlier jobs of its group. It has only the key `group/ID`. Clients see it as waiting. */
export interface BlockedJob extends GroupMember {
  readonly state: 'blocked';
}

/** A job of a group that waits for its first worker. Its key `group/ID` takes the place of a key under `ready/`. */
export interface AdmittedJob {
  readonly state: 'admitted';
  readonly id: string;
  readonly position: QueuePosition;
}

/** Where the handler of a suspended job is. */
export interface Suspension {
  /** The worker that keeps it in memory, or null. */
  readonly worker: string | null;
  /** The claim under which that worker suspended the job, or 0. */
  readonly claim: number;
}

/** A job that runs again when one of its waits has ended. */
export interface SuspendedJob extends Suspension {
  readonly state: 'suspended';
  readonly id: string;
  /** The position that it gets back then. */
  readonly position: QueuePosition;
  /** When it resumes even if no wait has ended, or null. */
  readonly untilMs: number | null;
}

/** Why the state machine has failed a job that no worker reported as failed. These words are stored. */
export type FailureCause = 'crash' | 'timeout';

/** A job that has no attempts left. */
export interface FailedJob {
  readonly state: 'failed';
  readonly id: string;
  /** The position that it gets back if it is retried. */
  readonly position: QueuePosition;
  /** The job is retained until this wall-clock time, or for good if it is null. */
  readonly untilMs: number | null;
  /** Set until a worker has taken over calling `onFailed` (rule J8). */
  readonly unreported: FailureCause | null;
  /** True for a clean cancellation (rule J21). */
  readonly isCanceled: boolean;
  /** The `modRevision` of `failed/ID`. */
  readonly revision: number;
}

/** A job that has succeeded, and is retained for its result or to deduplicate its id. */
export interface DoneJob {
  readonly state: 'done';
  readonly id: string;
  /** The job and its result are retained until this wall-clock time. */
  readonly untilMs: number;
  /** For how long it reserves its id. */
  readonly keepMs: number;
  /** The id can be reused from this wall-clock time on. */
  readonly reusableFromMs: number;
  /** Set while its parent retains it (rule J15): the job as its record has it. Both times above are then NEVER_MS. */
  readonly unretained?: DoneJob;
}

export const NEVER_MS = Number.MAX_SAFE_INTEGER;

export type PendingJob = WaitingJob | DelayedJob;
export type IndexedJob =
  PendingJob | BlockedJob | AdmittedJob | RunningJob | SuspendedJob | FailedJob | DoneJob;

/** Returns the key that puts the job in its state, relative to the queue's prefix. */
export function stateKeyOf(job: IndexedJob): string {
  switch (job.state) {
    case 'waiting':
      return `ready/${formatPosition(job.position)}`;
    case 'delayed':
      return `later/${sortableDigits(job.dueMs)}-${formatPosition(job.position)}`;
    case 'blocked':
    case 'admitted':
      return `group/${job.id}`;
    case 'running':
    case 'suspended':
    case 'failed':
    case 'done':
      return `${job.state}/${job.id}`;
  }
}

/** True if a delayed job may start, or if the retention of a done job has expired. */
export function isDue(job: DelayedJob | DoneJob, wallMs: number): boolean {
  return dueMsOf(job) <= wallMs;
}

/** Returns the wall-clock time at which the queue's timers act on the job. */
export function dueMsOf(job: DelayedJob | DoneJob): number {
  return job.state === 'delayed' ? Number(job.dueMs) : Math.floor(expiryOrderOf(job));
}

/**
 * The sort key of a done job, which is its `untilMs` with one exception, kept so that replicas of all releases expire
 * jobs in the same order. A client may write the time 9999999999999999 directly, which JavaScript rounds to 10^16.
 * Earlier releases compare times as text, where "10000000000000000" sorts directly after "1000000000000000" (10^15).
 */
export function expiryOrderOf({ untilMs }: DoneJob): number {
  return untilMs === 1e16 ? 1e15 + 0.5 : untilMs;
}
