/**
 * Collects what a parser of `kvctl load` finds in a file that is read as a whole. It stops the parser at the first
 * problem and at the limit on entries, so that a refusal needs little memory. No I/O.
 */
import { KvdError, TextError } from '@kvd/store-protocol';
import {
  type BadEntry,
  isBadEntry,
  type LineNote,
  type LoadEntry,
  type LoadItem,
  NOTES_MAX,
  tooMany,
} from './entry.js';

/** Keeps the largest file within 1 GiB of memory. */
const ENTRIES_MAX = 2_000_000;

/** An entry with its bytes as latin1 strings, which take a fraction of the memory of two Buffers. */
interface PackedEntry extends Pick<LoadEntry, 'line' | 'isLeased'> {
  readonly key: string;
  readonly value: string;
  readonly expiresMs: number | undefined;
}

/** Thrown through the parser for an entry that cannot be stored. */
export class BadEntryError extends Error {
  constructor(readonly entry: BadEntry) {
    super(entry.problem);
  }
}

export class ParsedFile {
  /** Whether it has entries as a key-value store exports them, unlike settings and tables. */
  isDump = false;
  private readonly collected: (PackedEntry | LineNote)[] = [];
  private entryCount = 0;
  private noteCount = 0;

  /**
   * @param fromLine earlier items are skipped, even bad entries
   * @param validate throws a KvdError for an entry that the cluster would reject
   */
  constructor(
    private readonly fromLine: number,
    private readonly validate?: (entry: LoadEntry) => void,
  ) {}

  /** @throws BadEntryError, and TextError at the limit */
  add(item: LoadItem): void {
    const { line } = item;
    if (!('note' in item)) this.count(line);
    if (line < this.fromLine) return;
    if (isBadEntry(item)) throw new BadEntryError(item);
    if ('note' in item && ++this.noteCount <= NOTES_MAX) this.collected.push(item);
    if (!('key' in item)) return;
    try {
      this.validate?.(item);
    } catch (error) {
      throw error instanceof KvdError
        ? new BadEntryError({ line, problem: error.message, code: error.code })
        : error;
    }
    const { key, value, isLeased, expiresMs } = item;
    this.collected.push({ line, key: packed(key), value: packed(value), isLeased, expiresMs });
  }

  /** Counts an entry toward the limit. Empty rows and null values count too, because they take time. @throws TextError */
  count(line: number): void {
    if (++this.entryCount > ENTRIES_MAX) throw new TextError(tooMany(ENTRIES_MAX, 'entries'), line);
  }

  *items(): Generator<LoadItem> {
    for (const item of this.collected) {
      if ('note' in item) {
        yield item;
        continue;
      }
      const { line, key, value, isLeased, expiresMs } = item;
      const entry = { line, key: Buffer.from(key, 'latin1'), value: Buffer.from(value, 'latin1'), isLeased };
      yield expiresMs === undefined ? entry : { ...entry, expiresMs };
    }
    if (this.noteCount > NOTES_MAX) yield { line: this.fromLine, omittedNotes: this.noteCount - NOTES_MAX };
  }
}

function packed(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1');
}
