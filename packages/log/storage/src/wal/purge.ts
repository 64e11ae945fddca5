/**
 * For an erasure: overwrites with zeros the bytes of the write-ahead log that are no longer needed (ERASURE.md, "Purging
 * the files").
 *
 * Rule: only bytes before the last checkpoint are cleared, and none that the database points to. (L7)
 * Why safe: nothing reads them again, so a power failure may leave them old, cleared or torn. A later checkpoint points to
 *   no further bytes there.
 */
import { type Coroutine, eachPair, wait } from '../coroutines.js';
import { damaged } from '../errors.js';
import type { LogDatabase } from '../log/log-database.js';
import { decodeEntryRecord, type EntryPointer, entriesFrom, isPointer } from '../log/log-records.js';
import { FIRST_FRAME_OFFSET, framesIn, saltOf } from './segment-format.js';
import type { ByteRange, SegmentNumber, WalFiles } from './wal-files.js';

export interface SegmentPurge {
  readonly segment: SegmentNumber;
  /** The bytes from here on are left alone. */
  readonly end: number;
  readonly live: EntryPointer[];
}

/**
 * No checkpoint may run meanwhile. `isAppending` is false until this process has begun a segment. Only a torn frame can
 * follow the checkpoint then.
 */
export function* planPurge(database: LogDatabase, isAppending: boolean): Coroutine<SegmentPurge[]> {
  const { wal: checkpoint, truncatedThrough } = database.head;
  if (checkpoint === null) return [];
  const purges = new Map<SegmentNumber, SegmentPurge>();
  for (const { segment } of checkpoint.segments) {
    const isOpen = isAppending && segment >= checkpoint.segment;
    if (isOpen && segment > checkpoint.segment) break;
    purges.set(segment, { segment, end: isOpen ? checkpoint.offset : Number.POSITIVE_INFINITY, live: [] });
  }
  let count = 0;
  yield* eachPair(database.store.range(entriesFrom(truncatedThrough + 1)), ([key, record]) => {
    const { entry } = decodeEntryRecord(key, record);
    if (isPointer(entry)) purges.get(entry.segment)?.live.push(entry);
    count += 1;
  });
  // LevelDB may end an iteration early at a damaged table, without an error.
  if (count !== database.slotCount)
    throw damaged(`the log has ${database.slotCount} entries, but ${count} were found`);
  return [...purges.values()];
}

export function* purgeSegment(files: WalFiles, { segment, end, live }: SegmentPurge): Coroutine {
  const bytes = yield* wait<Buffer>((done) => files.read(segment, { start: 0, end }, done));
  const kept = live.map(({ offset, length }) => ({ start: offset, end: offset + length }));
  // A frame with only live entries is not touched, which saves a write for each.
  const liveOffsets = new Set(live.map(({ offset }) => offset));
  const salt = saltOf(segment, bytes);
  for (const frame of salt === null
    ? []
    : framesIn(bytes.subarray(FIRST_FRAME_OFFSET), { segment, offset: FIRST_FRAME_OFFSET }, salt)) {
    if (frame.isComplete && frame.update.entries.every(({ offset }) => liveOffsets.has(offset)))
      kept.push({ start: frame.offset, end: frame.end.offset });
  }
  const dirty = gapsBetween(kept, bytes.length).filter((gap) => !isZero(bytes.subarray(gap.start, gap.end)));
  // Also without ranges: an earlier purge may have cleared them without a sync.
  yield* wait((done) => files.clear(segment, dirty, done));
}

function gapsBetween(ranges: readonly ByteRange[], end: number): ByteRange[] {
  const gaps: ByteRange[] = [];
  let start = FIRST_FRAME_OFFSET;
  for (const range of [...ranges.toSorted((a, b) => a.start - b.start), { start: end, end }]) {
    if (range.start > start) gaps.push({ start, end: range.start });
    start = Math.max(start, range.end);
  }
  return gaps;
}

const isZero = (bytes: Buffer): boolean => bytes[0] === 0 && bytes.subarray(1).equals(bytes.subarray(0, -1));
