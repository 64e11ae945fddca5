/**
 * Writes sealed segments: files with a range of chosen slots and their index. The caller then commits the result to the
 * database, which deletes the records of those slots. No checkpoint may run meanwhile.
 *
 * Rule: only bytes to which nothing points are written, and they are synced before the database refers to them. (L11)
 * Why safe: until that batch, the old pointers lead to their old bytes, so a power failure loses only this work.
 */
import type { SlotEntry, Slot } from '@kvd/paxos';
import { type Coroutine, nextPairs, wait, withReaders } from '../coroutines.js';
import type { Pair, RangeReader } from '../database/ordered-store.js';
import { damaged, StoreError } from '../errors.js';
import { contiguousThrough } from '../records/gaps.js';
import type { LogDatabase } from './log-database.js';
import { checkedEntry } from './log-loader.js';
import {
  type EntryPointer,
  entryKey,
  isPointer,
  recordsAfter,
  type SealedSegment,
  type StoredEntry,
} from '../records/log-records.js';
import { readEntries, readIndex } from './entry-runs.js';
import { encodeIndex, pointerToNothing } from './sealed-index.js';
import { encodeEntry, FIRST_FRAME_OFFSET } from './segment-format.js';
import type { SegmentNumber, WalFiles } from './wal-files.js';

/** Each read takes a turn of the event loop. It must take more slots than a turn adds, or sealing falls behind. */
const PAIRS_PER_READ = 4096;

/**
 * Seals the slots from the first that is not sealed through `lastSlot`, which are chosen. Most are in `segment` already,
 * and stay where they are. The others are copied: votes that a later segment has replaced, and entries in the database.
 * If those would fill a segment, as in a log of an earlier release, only they are sealed, in the file `unused`. So are the
 * slots before a gap. A damaged entry is sealed as such, because it may never be repaired.
 *
 * Errors: StoreError damaged, until the slot's record in the database is repaired or truncated; or a disk error.
 */
export function* sealSegment(
  database: LogDatabase,
  files: WalFiles,
  { segment, lastSlot }: Pick<SealedSegment, 'segment' | 'lastSlot'>,
  unused: SegmentNumber,
): Coroutine<SealedSegment> {
  const firstSlot = recordsAfter(database.head) + 1;
  const throughSlot = contiguousThrough(database.head.gaps, firstSlot, lastSlot);
  const reader = database.store.range({ gte: entryKey(firstSlot), lt: entryKey(throughSlot + 1) });
  const { stored, outside } = yield* withReaders(
    [reader],
    collect(database, reader, files, segment, firstSlot, throughSlot),
  );
  const isInPlace = firstSlot + stored.length > lastSlot && outside.length < stored.length;
  const target = isInPlace ? segment : unused;
  const moved = isInPlace ? outside : stored;
  const found = yield* readEntries(files, moved);
  const copies = new Map<Slot, StoredEntry>(found.entries.map((entry) => [entry.slot, entry]));
  const leftOut = new Set(found.damaged.map(({ slot }) => slot));
  for (const { slot, checksum } of found.damaged) copies.set(slot, pointerToNothing(slot, target, checksum));
  const sealed = yield* writeSealed(
    files,
    target,
    copies.size === 0 ? stored : stored.map((entry) => copies.get(entry.slot) ?? entry),
  );
  yield* checkStillDamaged(
    files,
    moved.filter(isPointer).filter(({ slot }) => leftOut.has(slot)),
  );
  return sealed;
}

/**
 * Writes the file `unused` with the slots of `sealed` that are not truncated: its intact entries, and `copies` in place of
 * the others. The old file is not used again, because its sectors may be failing.
 */
export function* rewriteSegment(
  files: WalFiles,
  sealed: SealedSegment,
  truncatedThrough: Slot,
  copies: readonly SlotEntry[],
  unused: SegmentNumber,
): Coroutine<SealedSegment> {
  const fromSlot = Math.max(sealed.firstSlot, truncatedThrough + 1);
  const pointers = yield* readIndex(files, sealed, fromSlot, sealed.lastSlot);
  const intact = yield* readIntact(files, pointers);
  const bySlot = new Map([...copies, ...intact].map((entry) => [entry.slot, entry]));
  const rewritten = yield* writeSealed(
    files,
    unused,
    pointers.map(({ slot, valueCrc }) => bySlot.get(slot) ?? pointerToNothing(slot, unused, valueCrc)),
  );
  const isLeftOut = ({ slot }: EntryPointer): boolean => !bySlot.has(slot);
  if (!pointers.some(isLeftOut)) return rewritten;
  const again = yield* readIndex(files, sealed, fromSlot, sealed.lastSlot);
  yield* checkStillDamaged(files, again.filter(isLeftOut));
  return rewritten;
}

/**
 * Rule: a slot is left out only if it cannot be read both before and after the new file is synced. (L12)
 * Why: a disk that is away for a moment fails every read, but also that write.
 */
function* checkStillDamaged(files: WalFiles, leftOut: readonly EntryPointer[]): Coroutine {
  const [intact] = yield* readIntact(files, leftOut);
  if (intact !== undefined) throw new StoreError('io', `reads of slot ${intact.slot} fail intermittently`);
}

function* readIntact(files: WalFiles, pointers: readonly EntryPointer[]): Coroutine<readonly SlotEntry[]> {
  const present = pointers.filter(({ length }) => length > 0);
  return (yield* readEntries(files, present)).entries;
}

/** Stops early once the entries outside `segment` would fill one. @throws StoreError damaged */
function* collect(
  database: LogDatabase,
  reader: RangeReader,
  { limits }: WalFiles,
  segment: SegmentNumber,
  firstSlot: Slot,
  lastSlot: Slot,
): Coroutine<{ readonly stored: readonly StoredEntry[]; readonly outside: readonly StoredEntry[] }> {
  const stored: StoredEntry[] = [];
  const outside: StoredEntry[] = [];
  let outsideBytes = 0;
  const { series } = database;
  const pairs: Pair[] = [];
  for (let slot = firstSlot; slot <= lastSlot; slot += 1) {
    const pointer = series.pointers.get(slot);
    if (pointer === undefined && pairs.length === 0)
      pairs.push(...(yield* nextPairs(reader, PAIRS_PER_READ)).toReversed());
    const pair = pointer === undefined ? pairs.pop() : undefined;
    const entry = pointer ?? (pair && checkedEntry(series, pair));
    if (entry?.slot !== slot) throw damaged(`slot ${slot} is missing`);
    stored.push(entry);
    if (isPointer(entry) && entry.segment === segment) continue;
    outside.push(entry);
    outsideBytes += isPointer(entry) ? entry.length : (pair?.[1].length ?? 0);
    if (outside.length >= limits.segmentSlots || outsideBytes >= limits.segmentBytes) break;
  }
  return { stored, outside };
}

/** `slots` are consecutive. Each is a pointer into `segment`, or an entry to write after those. */
function* writeSealed(
  files: WalFiles,
  segment: SegmentNumber,
  slots: readonly StoredEntry[],
): Coroutine<SealedSegment> {
  let start = 0;
  for (const each of slots) if (isPointer(each)) start = Math.max(start, each.offset + each.length);
  // A new file has no header, so a replay does not search it for frames.
  const parts: Uint8Array[] = start === 0 ? [Buffer.alloc(FIRST_FRAME_OFFSET)] : [];
  let end = start === 0 ? FIRST_FRAME_OFFSET : start;
  const pointers = slots.map((entry): EntryPointer => {
    if (isPointer(entry)) return entry;
    const { head, body, crc, valueCrc } = encodeEntry(entry);
    const length = head.length + body.length;
    parts.push(head, body);
    end += length;
    return { slot: entry.slot, segment, offset: end - length, length, crc, valueCrc };
  });
  const bytes = Buffer.concat([...parts, encodeIndex(pointers)]);
  yield* wait((done) => files.writeEnd(segment, start, bytes, done));
  const firstSlot = (slots[0] as StoredEntry).slot;
  return { segment, firstSlot, lastSlot: firstSlot + slots.length - 1, indexOffset: end };
}
