/**
 * A job queue's sliding window rate limit: at most `limit.jobs` jobs may start in any `limit.perMs`. No I/O.
 *
 * The window is divided into time buckets, and the job starts in one bucket are counted in one mark. For example, the
 * mark `[5020, 3]` says that three jobs started in a bucket, the last at 5020. Times are cluster time, the replicated
 * clock. The job dispatcher stores the marks in the queue's key `begun`. From capability `job-life-cycle` on, a mark also
 * has its wall-clock time, and leaves the window by either clock, so that the manual clock of a test can skip it.
 *
 * Rule: a mark counts until its newest job is older than the limit's window.
 * Why: this way no interval of that length, wherever it begins, contains more job starts than allowed.
 */
import type { ClusterMs, QueueLimit } from '@kvd/store-protocol';
import type { ClockReading } from '@kvd/store-service';
import type { QueueRules } from './queue-rules.js';

/** A time, and the number of jobs that started in its bucket up to that time. */
export type JobStartMark = readonly [clusterMs: ClusterMs, jobs: number, wallMs?: number];
export type JobStartMarks = readonly JobStartMark[];

/** The part of a queue's index that the rate limit reads. */
interface LimitedQueue {
  readonly rateLimit: QueueLimit | null;
  readonly recentStarts: JobStartMarks;
  readonly rules: Pick<QueueRules, 'limitsRateByWallClock'>;
}

/** The window is divided into this many buckets. Jobs that start within one bucket share a mark. */
const WINDOW_BUCKETS = 16;

/** Returns the marks that count. A mark from the future does not: it was copied from a cluster whose time is ahead. */
function marksInWindow(
  { recentStarts, rules }: LimitedQueue,
  perMs: number,
  now: ClockReading,
): JobStartMarks {
  return recentStarts.filter(
    ([clusterMs, , wallMs]) =>
      clusterMs <= now.clusterMs &&
      clusterMs > now.clusterMs - perMs &&
      (wallMs === undefined || (rules.limitsRateByWallClock && wallMs > now.wallMs - perMs)),
  );
}

export function remainingJobStarts(queue: LimitedQueue, now: ClockReading): number {
  const { rateLimit } = queue;
  if (rateLimit === null) return Number.POSITIVE_INFINITY;
  return marksInWindow(queue, rateLimit.perMs, now).reduce((left, [, jobs]) => left - jobs, rateLimit.jobs);
}

/** Returns the marks after `jobs` more jobs have started now. */
export function withJobStarts(
  queue: LimitedQueue,
  { perMs }: QueueLimit,
  now: ClockReading,
  jobs: number,
): JobStartMarks {
  const marks = marksInWindow(queue, perMs, now);
  const [clusterMs, last, wallMs] = marks.at(-1) ?? [0, 0];
  const bucketMs = perMs / WINDOW_BUCKETS;
  const isSameBucket =
    last > 0 &&
    Math.floor(clusterMs / bucketMs) === Math.floor(now.clusterMs / bucketMs) &&
    (wallMs === undefined || now.wallMs - wallMs <= bucketMs);
  const count = isSameBucket ? last + jobs : jobs;
  const mark: JobStartMark = queue.rules.limitsRateByWallClock
    ? [now.clusterMs, count, now.wallMs]
    : [now.clusterMs, count];
  return [...(isSameBucket ? marks.slice(0, -1) : marks), mark];
}

/** The wall-clock times at which the marks leave the window. */
export function windowEndsMs({ rateLimit, recentStarts }: LimitedQueue): readonly number[] {
  if (rateLimit === null) return [];
  return recentStarts.flatMap(([, , wallMs]) => (wallMs === undefined ? [] : wallMs + rateLimit.perMs));
}
