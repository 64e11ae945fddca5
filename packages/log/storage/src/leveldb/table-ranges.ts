/** Relates key ranges to the tables of a LevelDB, and plans the compactions of a purge (level-purge.ts). No I/O. */
import { keyAfter } from '../bytes/bytes.js';
import type { KeyRange } from '../database/ordered-store.js';
import type { LiveTable } from './level-manifest.js';

/** Follows each key in a table: the sequence number, with the operation type in the lowest byte. */
export const TRAILER_BYTES = 8;
/** One compaction covers about this much, because the database cannot close and the process cannot exit during it. */
const STEP_BYTES_MAX = 64 * 1024 * 1024;
/**
 * Ranges with less data than this between them share a compaction. Even for a single key, LevelDB rewrites up to ten
 * tables per level, and each manual compaction adds a table with the latest writes, which usually overlaps all others.
 */
const DISTANCE_BYTES_MAX = 32 * 1024 * 1024;

export function userKeyOf(internalKey: Buffer): Buffer {
  return internalKey.subarray(0, -TRAILER_BYTES);
}

export function rangeOfTable({ smallest, largest }: LiveTable): KeyRange {
  return { gte: userKeyOf(smallest), lt: keyAfter(userKeyOf(largest)) };
}

/** The same keys as sorted, disjoint ranges. */
export function normalizeRanges(ranges: readonly KeyRange[]): KeyRange[] {
  const merged: KeyRange[] = [];
  for (const range of ranges.toSorted((a, b) => a.gte.compare(b.gte))) {
    if (range.gte.compare(range.lt) >= 0) continue;
    const last = merged.at(-1);
    if (last === undefined || last.lt.compare(range.gte) < 0) merged.push(range);
    else if (last.lt.compare(range.lt) < 0) merged[merged.length - 1] = { gte: last.gte, lt: range.lt };
  }
  return merged;
}

/** The index of the first of the sorted, disjoint ranges that contains `key` or comes after it. */
export function firstRangeFrom(ranges: readonly KeyRange[], key: Buffer): number {
  let low = 0;
  let high = ranges.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((ranges[middle] as KeyRange).lt.compare(key) <= 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** `ranges` is sorted and disjoint. */
export function overlapsAny(table: LiveTable, ranges: readonly KeyRange[]): boolean {
  const { gte, lt } = rangeOfTable(table);
  const range = ranges[firstRangeFrom(ranges, gte)];
  return range !== undefined && range.gte.compare(lt) < 0;
}

/** The ranges to compact, one after the other, so that all of the sorted, disjoint `ranges` are covered. */
export function planCompactions(tables: readonly LiveTable[], ranges: readonly KeyRange[]): KeyRange[] {
  // A table's whole size is attributed to its first key. In descending order, so the next one is at the end.
  const starts = tables.map((table) => ({ key: userKeyOf(table.smallest), bytes: table.bytes }));
  starts.sort((a, b) => b.key.compare(a.key));
  const takeBelow = (key: Buffer): typeof starts =>
    starts.splice(starts.findLastIndex((start) => start.key.compare(key) >= 0) + 1).reverse();

  const steps: { gte: Buffer; lt: Buffer; bytes: number }[] = [];
  for (const { gte, lt } of ranges) {
    const distanceBytes = takeBelow(gte).reduce((sum, { bytes }) => sum + bytes, 0);
    let step = steps.at(-1);
    if (
      step !== undefined &&
      distanceBytes <= DISTANCE_BYTES_MAX &&
      step.bytes + distanceBytes <= STEP_BYTES_MAX
    )
      step.bytes += distanceBytes;
    else {
      step = { gte, lt, bytes: 0 };
      steps.push(step);
    }
    for (const { key, bytes } of takeBelow(lt)) {
      if (step.bytes > STEP_BYTES_MAX) {
        step.lt = key;
        step = { gte: key, lt, bytes: 0 };
        steps.push(step);
      }
      step.bytes += bytes;
    }
    step.lt = lt;
  }
  return steps.map(({ gte, lt }) => ({ gte, lt }));
}
