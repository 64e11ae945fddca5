/**
 * The part of the result store that is in memory: its summary, the usage of each owner, and the records that are not
 * flushed yet. It turns entries into records, and never reads the disk. result-store.ts does that.
 */
import { encodeAs } from '@kvd/store-protocol';
import { decodeRecord, Hash64, keyText, recordHash, type StoreOp, verifyChecksum } from '@kvd/storage';
import { Table } from '../apply/table.js';
import {
  ENTRY,
  entryKey,
  type EntryRecord,
  erasureIndexKey,
  isIdempotencyKey,
  lookupKey,
  NUMBER,
  payloadKey,
  resultRecordHash,
  VACUUMED_PAYLOAD,
  SUMMARY,
  SUMMARY_KEY,
  USAGE,
  type Usage,
  USAGE_PREFIX,
  usageKey,
} from './result-records.js';

const NO_USAGE: Usage = { idempotencyKeys: 0, bytes: 0 };
/** What a record is charged beyond its key and body, for its prefix and envelope. */
const RECORD_OVERHEAD_BYTES = 32;

export class ResultTable extends Table {
  /** The entries have the numbers from `first` to `next - 1`. */
  first = 0;
  next = 0;
  /** The hash of the records that stay on disk. It enters the content hash through the summary. */
  readonly recordsHash = new Hash64();
  dirtyBytes = 0;
  private readonly usage = new Map<string, Usage>();
  private summary: Uint8Array | null = null;
  /** The changes that a flush is writing. */
  private frozen: ReadonlyMap<string, Uint8Array | null> | null = null;

  get wasEverUsed(): boolean {
    return this.summary !== null;
  }

  get idempotencyKeys(): number {
    return [...this.usage.values()].reduce((sum, { idempotencyKeys }) => sum + idempotencyKeys, 0);
  }

  usageOf(owner: string): Usage {
    return this.usage.get(owner) ?? NO_USAGE;
  }

  /** The body of a record, null if it was deleted, or undefined if the disk has to be read. */
  unflushed(key: Buffer): Uint8Array | null | undefined {
    const text = keyText(key);
    const body = this.dirty.get(text);
    return body === undefined ? this.frozen?.get(text) : body;
  }

  /** Appends an entry. The lookup index must not have its name. */
  append(entry: EntryRecord, payload: Uint8Array): void {
    this.change(lookupKey(keyText(entry.name)), encodeAs(NUMBER, this.next), 1);
    this.changeEntry(this.next, entry, payload, 1);
    this.next += 1;
    this.writeSummary();
  }

  /** Removes the name from the lookup index, where it must refer to `number`. */
  unlink(name: string, number: number): void {
    this.change(lookupKey(name), encodeAs(NUMBER, number), -1);
    this.writeSummary();
  }

  /** Removes the oldest entry, which must have been unlinked. */
  removeFirst(entry: EntryRecord): void {
    this.changeEntry(this.first, entry, VACUUMED_PAYLOAD, -1);
    this.first += 1;
    this.writeSummary();
  }

  override takeChanges(flush: number): Iterable<StoreOp> {
    this.frozen = this.dirty;
    this.dirtyBytes = 0;
    return super.takeChanges(flush);
  }

  /** Called when the changes that were taken last are on disk. */
  releaseFrozen(): void {
    this.frozen = null;
  }

  /** Loads the summary, or an owner's usage. @throws StoreError damaged */
  load(key: Buffer, checksummed: Buffer): void {
    const { body } = verifyChecksum(key, checksummed);
    this.hash.add(recordHash(key, body));
    if (!key.equals(SUMMARY_KEY)) {
      this.usage.set(key.toString('utf8', USAGE_PREFIX.length), decodeRecord(key, body, USAGE));
      return;
    }
    const { first, next, hashA, hashB } = decodeRecord(key, body, SUMMARY);
    this.first = first;
    this.next = next;
    this.recordsHash.addHalves(hashA, hashB);
    this.summary = Uint8Array.from(body);
  }

  /** Adds (`sign` is 1) or removes (-1) the records of an entry, and charges its owner. */
  private changeEntry(number: number, entry: EntryRecord, payload: Uint8Array, sign: 1 | -1): void {
    const { name, owner, valueKeys, revision, payloadBytes } = entry;
    const body = encodeAs(ENTRY, entry);
    this.change(entryKey(number), body, sign);
    if (valueKeys.length > 0) this.change(payloadKey(number), payload, sign);
    let bytes = body.length + name.length + payloadBytes + 2 * RECORD_OVERHEAD_BYTES;
    for (const key of valueKeys) {
      this.change(erasureIndexKey(keyText(key), number), encodeAs(NUMBER, revision), sign);
      bytes += key.length + RECORD_OVERHEAD_BYTES;
    }
    const before = this.usageOf(owner);
    const after = {
      idempotencyKeys: before.idempotencyKeys + (isIdempotencyKey(entry) ? sign : 0),
      bytes: before.bytes + sign * bytes,
    };
    if (after.bytes === 0) this.usage.delete(owner);
    else this.usage.set(owner, after);
    this.rewrite(usageKey(owner), encodeUsage(before), encodeUsage(after));
  }

  private change(key: Buffer, body: Uint8Array, sign: 1 | -1): void {
    if (sign === 1) this.recordsHash.add(resultRecordHash(key, body));
    else this.recordsHash.subtract(resultRecordHash(key, body));
    this.dirty.set(keyText(key), sign === 1 ? body : null);
    this.dirtyBytes += key.length + body.length;
  }

  private writeSummary(): void {
    const { first, next, recordsHash } = this;
    const summary = encodeAs(SUMMARY, { first, next, hashA: recordsHash.a, hashB: recordsHash.b });
    this.rewrite(SUMMARY_KEY, this.summary, summary);
    this.summary = summary;
  }
}

function encodeUsage(usage: Usage): Uint8Array | null {
  return usage.bytes === 0 ? null : encodeAs(USAGE, usage);
}
