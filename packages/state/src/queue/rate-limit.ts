/**
 * A job queue's sliding window rate limit: at most `limit.jobs` jobs may start in any `limit.perMs`. No I/O.
 *
 * The window is divided into time buckets, and the job starts in one bucket are counted in one mark. For example, the
 * mark `[5020, 3]` says that three jobs started in a bucket, the last at 5020. Times are cluster time, the replicated
 * clock. The job dispatcher stores the marks in the queue's key `begun`.
 *
 * Rule: a mark counts until its newest job is older than the limit's window.
 * Why: this way no interval of that length, wherever it begins, contains more job starts than allowed.
 */
import type { ClusterMs, QueueLimit } from '@kvd/protocol';

/** Each mark holds a time and the number of jobs that started in its bucket up to that time. */
export type JobStartMarks = readonly (readonly [clusterMs: ClusterMs, jobs: number])[];

/** The window is divided into this many buckets. Jobs that start within one bucket share a mark. */
const WINDOW_BUCKETS = 16;

/** Returns the marks that count. A mark from the future does not: it was copied from a cluster whose time is ahead. */
function marksInWindow(starts: JobStartMarks, { perMs }: QueueLimit, now: ClusterMs): JobStartMarks {
  return starts.filter(([ms]) => ms <= now && ms > now - perMs);
}

export function remainingJobStarts(limit: QueueLimit | null, starts: JobStartMarks, now: ClusterMs): number {
  if (limit === null) return Number.POSITIVE_INFINITY;
  return marksInWindow(starts, limit, now).reduce((left, [, jobs]) => left - jobs, limit.jobs);
}

/** Returns the marks after `jobs` more jobs have started at `now`. */
export function withJobStarts(
  limit: QueueLimit,
  starts: JobStartMarks,
  now: ClusterMs,
  jobs: number,
): JobStartMarks {
  const marks = marksInWindow(starts, limit, now);
  const [ms, last] = marks.at(-1) ?? [0, 0];
  const bucketMs = limit.perMs / WINDOW_BUCKETS;
  const isSameBucket = last > 0 && Math.floor(ms / bucketMs) === Math.floor(now / bucketMs);
  return isSameBucket ? [...marks.slice(0, -1), [now, last + jobs]] : [...marks, [now, jobs]];
}
