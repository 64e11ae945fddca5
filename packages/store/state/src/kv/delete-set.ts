/**
 * The delete set: the keys of a bulk deletion, in order, with their records. A range deletion or the end of a large
 * lease produces one. The records are kept because they become history. There may be a hundred thousand keys, so they
 * are stored in a few long arrays and an arena instead of one object each. The hash, the size and the number of leased
 * keys are accumulated as keys are added, so that the deletion itself is fast (key-space.ts).
 *
 * A record is a key's stored form, as bytes: its revisions, lease, hash and value (kv-record.ts). The arena is a byte
 * store into which the records are copied.
 */
import { Hash64, lowerBoundIn } from '@kvd/storage';
import { ByteArena } from '../persistence/byte-arena.js';
import { hashA, hashB, type KvRecord, leaseOf, modRevisionOf, sizeOf } from './kv-record.js';

/** In place of an offset: the key's record was not copied into the arena. */
const NOT_RETAINED = -1;

export class DeleteSet {
  readonly keys: string[] = [];
  /** The sum of the records' hashes, which the deletion subtracts from the hash of the whole state. */
  readonly hash = new Hash64();
  /** Size of all records and values, wherever the values are stored. */
  bytes = 0;
  /** Number of keys that belong to a lease. */
  leasedCount = 0;
  /** False if some records were dropped to save memory. These have to be looked up again. */
  hasAllRecords = true;
  /** True if no other key exists between its first and its last. A copy does not inherit that. */
  isContiguous = false;
  /** For each key, where its record is in the arena, or NOT_RETAINED. */
  private readonly offsets: number[] = [];
  /** For each key, the length of its record in the arena. If the record was not retained, its share of `bytes`. */
  private readonly lengths: number[] = [];

  constructor(private readonly arena: ByteArena = new ByteArena()) {}

  get length(): number {
    return this.keys.length;
  }

  /** Adds the next key in order. If `isRetained` is false, its record is counted but not retained. */
  add(key: string, record: KvRecord, isRetained = true): void {
    this.keys.push(key);
    this.offsets.push(isRetained ? this.arena.add(record) : NOT_RETAINED);
    this.lengths.push(isRetained ? record.length : sizeOf(record));
    this.hasAllRecords &&= isRetained;
    this.bytes += sizeOf(record);
    this.updateHashAndLeasedCount(record, 1);
  }

  /**
   * Returns the record without copying it. It may lack its value, if that is large and stored separately
   * (kv-record.ts). Returns null if it was not retained, or if `i` is -1.
   */
  recordAt(i: number): KvRecord | null {
    const offset = this.offsets[i] ?? NOT_RETAINED;
    return offset === NOT_RETAINED ? null : this.arena.view(offset, this.lengths[i] as number);
  }

  /** The modRevision of a key's record. Valid only if `hasAllRecords` is true. */
  revisionAt(i: number): number {
    return modRevisionOf(this.recordAt(i) as KvRecord);
  }

  /** Returns the index of the key, or -1 if it is not in the set. */
  indexOf(key: string): number {
    const { keys } = this;
    if (keys.length === 0 || key < (keys[0] as string) || key > (keys.at(-1) as string)) return -1;
    const index = this.lowerBound(key);
    return keys[index] === key ? index : -1;
  }

  /** Returns the index of the first key that is greater than or equal to `key` (lower bound). */
  lowerBound(key: string): number {
    return lowerBoundIn(this.keys, key);
  }

  /** A copy without the keys of all `others`. */
  without(others: readonly DeleteSet[]): DeleteSet {
    if (others.length === 0) return this;
    const isRemoved = new Uint8Array(this.length);
    for (const other of others) this.markKeysAlsoIn(other, isRemoved);
    const result = this.copyOfTotals();
    for (let i = 0; i < this.length; i += 1)
      if (isRemoved[i] === 1) result.subtractFromTotals(this, i);
      else result.appendKeysOf(this, i, i + 1);
    return result;
  }

  /** Sets `marks[i]` to 1 if `other` also has this set's key `i`. Walks both sorted lists of keys side by side. */
  private markKeysAlsoIn(other: DeleteSet, marks: Uint8Array): void {
    let otherIndex = other.lowerBound(this.keys[0] ?? '');
    let ownIndex = this.lowerBound(other.keys[otherIndex] ?? '');
    while (ownIndex < this.length && otherIndex < other.length) {
      const ownKey = this.keys[ownIndex] as string;
      const otherKey = other.keys[otherIndex] as string;
      if (ownKey === otherKey) marks[ownIndex] = 1;
      if (ownKey <= otherKey) ownIndex += 1;
      if (otherKey <= ownKey) otherIndex += 1;
    }
  }

  /** A copy with these changes, which must be in key order. A record adds or replaces a key, and null removes it. */
  with(changes: readonly (readonly [key: string, record: KvRecord | null])[]): DeleteSet {
    if (changes.length === 0) return this;
    const result = this.copyOfTotals();
    // The first of this set's keys that has been neither copied nor skipped yet.
    let nextIndex = 0;
    for (const [key, record] of changes) {
      const changedIndex = this.lowerBound(key);
      result.appendKeysOf(this, nextIndex, changedIndex);
      nextIndex = changedIndex;
      if (this.keys[changedIndex] === key) {
        // Skip the key's old record.
        result.subtractFromTotals(this, changedIndex);
        nextIndex += 1;
      }
      if (record !== null) result.add(key, record);
    }
    result.appendKeysOf(this, nextIndex, this.length);
    return result;
  }

  /**
   * Returns a copy with no keys, but with this set's totals (`hash`, `bytes`, `leasedCount`). The caller then copies
   * the keys that stay, and subtracts the others from the totals.
   */
  private copyOfTotals(): DeleteSet {
    const result = new DeleteSet(this.arena);
    result.hasAllRecords = this.hasAllRecords;
    result.hash.add(this.hash);
    result.bytes = this.bytes;
    result.leasedCount = this.leasedCount;
    return result;
  }

  /** Appends the keys of `other` from index `from` up to, but excluding, `to`. The totals already include them. */
  private appendKeysOf(other: DeleteSet, from: number, to: number): void {
    for (let i = from; i < to; i += 1) {
      this.keys.push(other.keys[i] as string);
      this.offsets.push(other.offsets[i] as number);
      this.lengths.push(other.lengths[i] as number);
    }
  }

  /** Subtracts key `i` of `other` from this set's totals. */
  private subtractFromTotals(other: DeleteSet, i: number): void {
    const record = other.recordAt(i);
    // Without the record, `hash` and `leasedCount` cannot be corrected. They are unused unless `hasAllRecords`.
    this.bytes -= record === null ? (other.lengths[i] as number) : sizeOf(record);
    if (record !== null) this.updateHashAndLeasedCount(record, -1);
  }

  private updateHashAndLeasedCount(record: KvRecord, sign: 1 | -1): void {
    if (sign > 0) this.hash.addHalves(hashA(record), hashB(record));
    else this.hash.subtractHalves(hashA(record), hashB(record));
    if (leaseOf(record) !== 0) this.leasedCount += sign;
  }
}

/** True if the key is in any of the delete sets. */
export function isDeletedIn(deleted: readonly DeleteSet[], key: string): boolean {
  return deleted.some((deleteSet) => deleteSet.indexOf(key) >= 0);
}
