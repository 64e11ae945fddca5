/** Reads the entries that pointers refer to from the segments of the write-ahead log. */
import type { LogEntry } from '@kvd/paxos';
import { type Coroutine, wait } from '../coroutines.js';
import { type EntryPointer, isPointer, type StoredEntry } from '../log/log-records.js';
import { checkedEntryAt } from './segment-format.js';
import type { ByteRange, WalFiles } from './wal-files.js';

/** Entries that are no further apart than this share one read, of at most RUN_BYTES_MAX. */
const GAP_BYTES_MAX = 4096;
const RUN_BYTES_MAX = 4 * 1024 * 1024;

/** Entries that follow each other in one segment. */
export class EntryRun implements ByteRange {
  readonly segment: number;
  readonly start: number;
  end: number;
  private readonly pointers: EntryPointer[];

  constructor(first: EntryPointer) {
    this.segment = first.segment;
    this.start = first.offset;
    this.end = first.offset + first.length;
    this.pointers = [first];
  }

  /** Returns false if the entry does not belong to this run. */
  add(pointer: EntryPointer): boolean {
    const gap = pointer.offset - this.end;
    const end = pointer.offset + pointer.length;
    if (
      pointer.segment !== this.segment ||
      gap < 0 ||
      gap > GAP_BYTES_MAX ||
      end - this.start > RUN_BYTES_MAX
    )
      return false;
    this.end = end;
    this.pointers.push(pointer);
    return true;
  }

  /** @throws StoreError damaged */
  decode(bytes: Buffer): LogEntry[] {
    return this.pointers.map((pointer) => {
      const start = pointer.offset - this.start;
      return checkedEntryAt(pointer, bytes.subarray(start, start + pointer.length));
    });
  }

  /** @throws StoreError */
  readSync(files: WalFiles): LogEntry[] {
    return this.decode(files.readSync(this.segment, this));
  }
}

/** Replaces consecutive pointers by runs, and keeps the order. */
export function inRuns(entries: readonly StoredEntry[]): (LogEntry | EntryRun)[] {
  const parts: (LogEntry | EntryRun)[] = [];
  for (const entry of entries) {
    const last = parts.at(-1);
    if (!isPointer(entry)) parts.push(entry);
    else if (!(last instanceof EntryRun && last.add(entry))) parts.push(new EntryRun(entry));
  }
  return parts;
}

/** @throws StoreError */
export function readEntriesSync(files: WalFiles, entries: readonly StoredEntry[]): LogEntry[] {
  return inRuns(entries).flatMap((part) => (part instanceof EntryRun ? part.readSync(files) : part));
}

export function* readEntries(files: WalFiles, stored: readonly StoredEntry[]): Coroutine<LogEntry[]> {
  const entries: LogEntry[][] = [];
  for (const part of inRuns(stored)) {
    if (part instanceof EntryRun)
      entries.push(part.decode(yield* wait<Buffer>((done) => files.read(part.segment, part, done))));
    else entries.push([part]);
  }
  return entries.flat();
}
