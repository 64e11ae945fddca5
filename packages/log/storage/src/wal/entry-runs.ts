/** Reads the entries that pointers refer to from the segments of the write-ahead log. */
import type { DamagedSlot, ReadSource, ScannedPage } from '@kvd/log-core';
import type { SlotEntry, Slot } from '@kvd/paxos';
import { type Coroutine, wait } from '../coroutines.js';
import { isDamage } from '../errors.js';
import {
  type EntryPointer,
  isPointer,
  type SealedSegment,
  type StoredEntry,
} from '../records/log-records.js';
import { decodeRows, rangeOfRows } from './sealed-index.js';
import { checkedEntryAt } from './segment-format.js';
import { type ByteRange, MissingSegmentError, type WalFiles } from './wal-files.js';

/** Entries that are no further apart than this share one read, of at most RUN_BYTES_MAX. */
const DISTANCE_BYTES_MAX = 8192;
const RUN_BYTES_MAX = 4 * 1024 * 1024;

/** Entries that follow each other in one segment. */
class EntryRun implements ByteRange {
  readonly segment: number;
  readonly start: number;
  end: number;
  readonly pointers: EntryPointer[];

  constructor(first: EntryPointer) {
    this.segment = first.segment;
    this.start = first.offset;
    this.end = first.offset + first.length;
    this.pointers = [first];
  }

  /** Returns false if the entry does not belong to this run. */
  add(pointer: EntryPointer): boolean {
    const distanceBytes = pointer.offset - this.end;
    const end = pointer.offset + pointer.length;
    if (
      pointer.segment !== this.segment ||
      distanceBytes < 0 ||
      distanceBytes > DISTANCE_BYTES_MAX ||
      end - this.start > RUN_BYTES_MAX
    )
      return false;
    this.end = end;
    this.pointers.push(pointer);
    return true;
  }

  /** `bytes` are those of the whole run. @throws StoreError damaged */
  entryAt(pointer: EntryPointer, bytes: Buffer): SlotEntry {
    const start = pointer.offset - this.start;
    return checkedEntryAt(pointer, bytes.subarray(start, start + pointer.length));
  }

  /** @throws StoreError */
  readSync(files: WalFiles): SlotEntry[] {
    const bytes = files.readSync(this.segment, this);
    return this.pointers.map((pointer) => this.entryAt(pointer, bytes));
  }
}

/** Replaces consecutive pointers by runs, and keeps the order. */
function inRuns(entries: readonly StoredEntry[]): (SlotEntry | EntryRun)[] {
  const parts: (SlotEntry | EntryRun)[] = [];
  for (const entry of entries) {
    const last = parts.at(-1);
    if (!isPointer(entry)) parts.push(entry);
    else if (!(last instanceof EntryRun && last.add(entry))) parts.push(new EntryRun(entry));
  }
  return parts;
}

/** @throws StoreError */
export function readEntriesSync(files: WalFiles, entries: readonly StoredEntry[]): SlotEntry[] {
  return inRuns(entries).flatMap((part) => (part instanceof EntryRun ? part.readSync(files) : part));
}

/** Reads and verifies the entries. Errors: those of the disk that are no damage. */
export function* readEntries(
  files: WalFiles,
  stored: readonly StoredEntry[],
  source?: ReadSource,
): Coroutine<Pick<ScannedPage, 'entries' | 'damaged'>> {
  const entries: SlotEntry[] = [];
  const damaged: DamagedSlot[] = [];
  const onDamage = ({ slot, valueCrc }: EntryPointer, error: unknown): void => {
    if (!isDamage(error)) throw error;
    damaged.push({ slot, checksum: valueCrc, reason: error.message });
  };
  function* readRun(run: EntryRun): Coroutine {
    let bytes: Buffer = Buffer.alloc(0);
    try {
      if (run.end > run.start)
        bytes = yield* wait<Buffer>((done) => files.read(run.segment, run, done, source));
    } catch (error) {
      // One unreadable sector fails the whole read.
      const mayHaveIntact =
        run.pointers.length > 1 && isDamage(error) && !(error instanceof MissingSegmentError);
      for (const pointer of run.pointers) {
        if (mayHaveIntact) yield* readRun(new EntryRun(pointer));
        else onDamage(pointer, error);
      }
      return;
    }
    for (const pointer of run.pointers) {
      try {
        entries.push(run.entryAt(pointer, bytes));
      } catch (error) {
        onDamage(pointer, error);
      }
    }
  }
  for (const part of inRuns(stored)) {
    if (part instanceof EntryRun) yield* readRun(part);
    else entries.push(part);
  }
  return { entries, damaged };
}

/** The pointers to these slots of a sealed segment. Errors: those of the disk that are no damage. */
export function* readIndex(
  files: WalFiles,
  sealed: SealedSegment,
  fromSlot: Slot,
  throughSlot: Slot,
  source?: ReadSource,
): Coroutine<EntryPointer[]> {
  try {
    const range = rangeOfRows(sealed, fromSlot, throughSlot);
    const rows = yield* wait<Buffer>((done) => files.read(sealed.segment, range, done, source));
    return decodeRows(rows, sealed, fromSlot, throughSlot);
  } catch (error) {
    if (!isDamage(error)) throw error;
    if (fromSlot === throughSlot || error instanceof MissingSegmentError)
      return decodeRows(Buffer.alloc(0), sealed, fromSlot, throughSlot);
  }
  // One unreadable sector fails the whole read.
  const middle = Math.floor((fromSlot + throughSlot) / 2);
  const first = yield* readIndex(files, sealed, fromSlot, middle, source);
  return first.concat(yield* readIndex(files, sealed, middle + 1, throughSlot, source));
}
