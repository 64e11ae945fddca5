/**
 * For an erasure: overwrites with zeros the bytes of the write-ahead log that are no longer needed (ERASURE.md, "Purging
 * the files"). No checkpoint may run meanwhile.
 *
 * Rule: only bytes before the last checkpoint are cleared, and none that the database or an index points to. (L7)
 * Why safe: nothing reads them again, so a power failure may leave them old, cleared or torn. A later checkpoint points to
 *   no further bytes there.
 */
import { type Coroutine, eachPair, wait } from '../coroutines.js';
import { damaged, isDamage } from '../errors.js';
import type { LogDatabase } from './log-database.js';
import {
  decodeEntryRecord,
  type EntryPointer,
  entriesFrom,
  isPointer,
  recordsAfter,
} from '../records/log-records.js';
import { readIndex } from './entry-runs.js';
import { FIRST_FRAME_OFFSET, framesIn, saltOf } from './segment-format.js';
import type { ByteRange, SegmentNumber, WalFiles } from './wal-files.js';

/** `isAppending` is false until this process has begun a segment. Only a torn frame can follow the checkpoint then. */
export function* purgeSegment(
  database: LogDatabase,
  files: WalFiles,
  segment: SegmentNumber,
  isAppending: boolean,
): Coroutine {
  const { wal: checkpoint, truncatedThrough } = database.head;
  const sealed = database.sealed.all.find((each) => each.segment === segment);
  if (sealed !== undefined) {
    const { firstSlot, lastSlot } = sealed;
    const live = yield* readIndex(files, sealed, Math.max(firstSlot, truncatedThrough + 1), lastSlot);
    // An index that cannot be read now does not show which bytes are unused. A repair replaces the file.
    const lost = live.find(({ length }) => length === 0);
    if (lost !== undefined)
      throw damaged(`slot ${lost.slot} is missing from the index of WAL segment ${segment}`);
    return yield* clearExcept(files, segment, live, sealed.indexOffset);
  }
  if (checkpoint?.segments.some((each) => each.segment === segment) !== true) return;
  const isOpen = isAppending && segment >= checkpoint.segment;
  if (isOpen && segment > checkpoint.segment) return;
  const live = yield* pointersInto(database, segment);
  yield* clearExcept(files, segment, live, isOpen ? checkpoint.offset : Number.POSITIVE_INFINITY);
}

/** @throws StoreError damaged */
function* pointersInto(database: LogDatabase, segment: SegmentNumber): Coroutine<EntryPointer[]> {
  const { series } = database;
  const pointers = [...series.pointers.values()].filter((pointer) => pointer.segment === segment);
  let count = 0;
  yield* eachPair(database.store.range(entriesFrom(recordsAfter(database.head) + 1)), ([key, record]) => {
    const { entry } = decodeEntryRecord(key, record);
    if (isPointer(entry) && entry.segment === segment) pointers.push(entry);
    count += 1;
  });
  // LevelDB may end an iteration early at a damaged table, without an error.
  if (count !== series.recordCount)
    throw damaged(`the log has ${series.recordCount} entries, but ${count} were found`);
  return pointers;
}

/** The bytes from `end` on are left alone. */
function* clearExcept(
  files: WalFiles,
  segment: SegmentNumber,
  live: readonly EntryPointer[],
  end: number,
): Coroutine {
  const kept = live.map(({ offset, length }) => ({ start: offset, end: offset + length }));
  let bytes: Buffer;
  try {
    bytes = yield* wait<Buffer>((done) => files.read(segment, { start: 0, end }, done));
  } catch (error) {
    if (!isDamage(error)) throw error;
    return yield* wait((done) => files.clear(segment, rangesBetween(kept, end), done));
  }
  // A frame with only live entries is not touched, which saves a write for each.
  const liveOffsets = new Set(live.map(({ offset }) => offset));
  const salt = saltOf(segment, bytes);
  const frames =
    salt === null
      ? []
      : framesIn(bytes.subarray(FIRST_FRAME_OFFSET), { segment, offset: FIRST_FRAME_OFFSET }, salt);
  for (const frame of frames)
    if (frame.isComplete && frame.update.entries.every(({ offset }) => liveOffsets.has(offset)))
      kept.push({ start: frame.offset, end: frame.end.offset });
  const dirty = rangesBetween(kept, bytes.length).filter(
    (range) => !isZero(bytes.subarray(range.start, range.end)),
  );
  // Also without ranges: an earlier purge may have cleared them without a sync.
  yield* wait((done) => files.clear(segment, dirty, done));
}

function rangesBetween(ranges: readonly ByteRange[], end: number): ByteRange[] {
  const between: ByteRange[] = [];
  let start = FIRST_FRAME_OFFSET;
  for (const range of [...ranges.toSorted((a, b) => a.start - b.start), { start: end, end }]) {
    if (range.start > start) between.push({ start, end: range.start });
    start = Math.max(start, range.end);
  }
  return between;
}

const isZero = (bytes: Buffer): boolean => bytes[0] === 0 && bytes.subarray(1).equals(bytes.subarray(0, -1));
