/**
 * The base class of the state's tables, which hold everything except the keys: leases, tokens, idempotency results and
 * so on. Tables are held in memory, and each flush (the periodic write of the state to disk) stores the changed
 * records.
 *
 * Keys here lack the generation prefix that they have on disk (state-records.ts). A key string holds one byte in each
 * character.
 */

import { Hash64, keyBytes, keyText, recordHash, addChecksum, type StoreOp } from '@kvd/storage';
export class Table {
  /** The sum of the records' hashes. It is part of the content hash, which covers the whole state. */
  readonly hash = new Hash64();
  /** The record bodies to write, by unprefixed key as a key string. Null marks a deletion. */
  protected dirty = new Map<string, Uint8Array | null>();

  get dirtySize(): number {
    return this.dirty.size;
  }

  /**
   * Returns the changes since the last call, as operations on unprefixed keys. Each record is wrapped lazily in a
   * checksummed envelope (record-envelope.ts) with the flush number `flush`.
   */
  takeChanges(flush: number): Iterable<StoreOp> {
    const { dirty } = this;
    this.dirty = new Map();
    return checksummedOps(dirty, flush);
  }

  /**
   * Updates the hash for a changed record and queues the record for the next flush. A null body means that the record
   * does not exist.
   */
  protected rewrite(key: Buffer, before: Uint8Array | null, after: Uint8Array | null): void {
    if (before !== null) this.hash.subtract(recordHash(key, before));
    if (after !== null) this.hash.add(recordHash(key, after));
    this.dirty.set(keyText(key), after);
  }
}

function* checksummedOps(bodies: Table['dirty'], flush: number): Generator<StoreOp> {
  for (const [text, body] of bodies) {
    const key = keyBytes(text);
    yield { key, value: body === null ? null : addChecksum(key, flush, body) };
  }
}

/** The unprefixed key of a record of this kind. */
export function unprefixedKeyOf(kind: number, name: Uint8Array): Buffer {
  return Buffer.concat([Buffer.of(kind), name]);
}

/** Sorts the entries of a map in place. */
export function sortMap<Key, Value>(
  map: Map<Key, Value>,
  compare: (a: [Key, Value], b: [Key, Value]) => number,
): void {
  const entries = [...map].sort(compare);
  map.clear();
  for (const [key, value] of entries) map.set(key, value);
}
