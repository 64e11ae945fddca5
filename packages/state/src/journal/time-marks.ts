/**
 * Time marks: a compact record of when a journal's numbers were allocated, used to find the entries older than a given
 * time.
 */
import type { ClusterMs } from '@kvd/protocol';

/** The retention period is divided into this many time buckets. An entry's age is known to within one bucket. */
const TIME_BUCKETS = 16;
/** One mark for each bucket that overlaps the retention period (at most `TIME_BUCKETS` + 1), plus one older mark. */
export const MARKS_MAX = TIME_BUCKETS + 2;

/** Records that all numbers up to `last` had been allocated by this time. */
export interface JournalTimeMark {
  readonly last: number;
  readonly clusterMs: ClusterMs;
}

/**
 * Returns the marks in ascending order, with the new one added. Returns none if `keepMs` is 0, because entry ages are
 * then not needed.
 */
export function withTimeMark(
  marks: readonly JournalTimeMark[],
  next: JournalTimeMark,
  keepMs: number,
): readonly JournalTimeMark[] {
  if (keepMs === 0) return [];
  const bucketMs = Math.ceil(keepMs / TIME_BUCKETS);
  const bucketOf = ({ clusterMs }: JournalTimeMark): number => Math.floor(clusterMs / bucketMs);
  const earlier = marks.filter((mark) => bucketOf(mark) < bucketOf(next));
  // The newest of the expired marks subsumes the others.
  const old = earlier.findLastIndex(({ clusterMs }) => clusterMs + keepMs <= next.clusterMs);
  return [...earlier.slice(Math.max(0, old)), next];
}

/** Returns the last number known to have been allocated by this time, or 0 if there is none. */
export function lastAllocatedBy(marks: readonly JournalTimeMark[], clusterMs: ClusterMs): number {
  return marks.findLast((mark) => mark.clusterMs <= clusterMs)?.last ?? 0;
}
