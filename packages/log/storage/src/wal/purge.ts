/**
 * For an erasure: overwrites with zeros all bytes of the write-ahead log that are no longer needed (ERASURE.md, "Purging
 * the files"). No checkpoint may run meanwhile.
 *
 * Rule: only bytes before the last checkpoint are cleared, and none that the database points to. (L7)
 * Why safe: nothing reads them again, so a power failure may leave them old, cleared or torn.
 */
import { type Coroutine, eachPair, wait } from '../coroutines.js';
import type { LogDatabase } from '../log/log-database.js';
import { decodeEntryRecord, entriesFrom, isPointer } from '../log/log-records.js';
import { FIRST_FRAME_OFFSET } from './segment-format.js';
import type { ByteRange, SegmentNumber, WalFiles } from './wal-files.js';

/** `isAppending` is false until this process has begun a segment. Only a torn frame can follow the checkpoint then. */
export function* purgeSegments(
  { store, head }: LogDatabase,
  files: WalFiles,
  isAppending: boolean,
): Coroutine {
  const { wal: checkpoint, truncatedThrough } = head;
  if (checkpoint === null) return;
  const live = new Map<SegmentNumber, ByteRange[]>(checkpoint.segments.map(({ segment }) => [segment, []]));
  yield* eachPair(store.range(entriesFrom(truncatedThrough + 1)), ([key, record]) => {
    const { entry } = decodeEntryRecord(key, record);
    if (isPointer(entry))
      live.get(entry.segment)?.push({ start: entry.offset, end: entry.offset + entry.length });
  });
  for (const [segment, ranges] of live) {
    if (isAppending && segment > checkpoint.segment) return;
    const end = isAppending && segment === checkpoint.segment ? checkpoint.offset : Number.POSITIVE_INFINITY;
    yield* wait((done) => files.clear(segment, gapsBetween(ranges, end), done));
  }
}

function gapsBetween(ranges: readonly ByteRange[], end: number): ByteRange[] {
  const gaps: ByteRange[] = [];
  let start = FIRST_FRAME_OFFSET;
  for (const range of [...ranges.toSorted((a, b) => a.start - b.start), { start: end, end }]) {
    if (range.start > start) gaps.push({ start, end: range.start });
    start = range.end;
  }
  return gaps;
}
