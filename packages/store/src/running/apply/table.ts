/** What the tables of the state have in common: all of it but the keys. They lie in memory, and flushes write what changed. */

import { hasRoomFor, IDENTITY_LEVEL } from '@kvd/protocol';
import { keyBytes, keyText } from '../../bytes/bytes.js';
import { Hash64, recordHash } from '../../bytes/content-hash.js';
import { seal } from '../../bytes/sealed.js';
import type { StoreOp } from '../../database/ordered-store.js';
export class Table {
  /** The table's part of the content hash. */
  readonly hash = new Hash64();
  /** Bodies to write, by logical key as text; null: to be deleted. */
  protected dirty = new Map<string, Uint8Array | null>();

  get dirtySize(): number {
    return this.dirty.size;
  }

  /** The changes since the last call, as operations on logical keys. Each is sealed with `flush` when it is written. */
  takeChanges(flush: number): Iterable<StoreOp> {
    const { dirty } = this;
    this.dirty = new Map();
    return sealed(dirty, flush);
  }

  /** Changes a record, for the hash and for the next flush. A body is null where there is no record. */
  protected rewrite(key: Buffer, before: Uint8Array | null, after: Uint8Array | null): void {
    if (before !== null) this.hash.subtract(recordHash(key, before));
    if (after !== null) this.hash.add(recordHash(key, after));
    this.dirty.set(keyText(key), after);
  }
}

function* sealed(bodies: Table['dirty'], flush: number): Generator<StoreOp> {
  for (const [text, body] of bodies) {
    const key = keyBytes(text);
    yield { key, value: body === null ? null : seal(key, flush, body) };
  }
}

/** The logical key of a record of this kind. */
export function logicalKey(kind: number, name: Uint8Array): Buffer {
  return Buffer.concat([Buffer.of(kind), name]);
}

/** Puts the entries of a map in another order. */
export function sortMap<Key, Value>(
  map: Map<Key, Value>,
  compare: (a: [Key, Value], b: [Key, Value]) => number,
): void {
  const entries = [...map].sort(compare);
  map.clear();
  for (const [key, value] of entries) map.set(key, value);
}

// The client that wants one more of something with a common limit, and whether there is room for it (shares.ts in
// protocol).

export interface Taker {
  /** The owner of what the command makes (Asker.owner); empty: no token. */
  readonly owner: string;
  /** Is it a replica that asks for itself? It always counts as one that holds nothing. */
  readonly isReplica: boolean;
  /** The level of the slot. Members of lower levels keep no reserve. */
  readonly level: number;
}

export function mayTake({ isReplica, level }: Taker, own: number, all: number, max: number): boolean {
  return level >= IDENTITY_LEVEL ? hasRoomFor(isReplica ? 0 : own, all, max) : all < max;
}
