/**
 * Time marks: samples of the form "entries up to number N existed at time T". A journal (an append-only log of numbered
 * entries) that keeps entries for `keepMs` uses them to find the expired entries, without storing a time for each.
 * Times are in cluster time, a clock in the log that only the leader advances.
 */
import type { ClusterMs } from '@kvd/store-protocol';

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
  // Of the marks older than `keepMs`, only the newest is needed: it covers all the entries that the others cover.
  const old = earlier.findLastIndex(({ clusterMs }) => clusterMs + keepMs <= next.clusterMs);
  return [...earlier.slice(Math.max(0, old)), next];
}

/** Returns the last number known to have been allocated by this time, or 0 if there is none. */
export function lastAllocatedBy(marks: readonly JournalTimeMark[], clusterMs: ClusterMs): number {
  return marks.findLast((mark) => mark.clusterMs <= clusterMs)?.last ?? 0;
}
