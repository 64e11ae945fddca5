/**
 * Maps the keys and ranges of a Level database to those of the kvd cluster, and back. With the prefix `app/`, the Level
 * key `a` is the cluster key `app/a`. No I/O. In kvd a range includes its lower and excludes its upper bound, and keys
 * have 1 to 4,096 bytes. In Level each bound may be included or excluded and have any length. Each Level bound is
 * therefore converted to the next possible kvd key.
 */
import { checkKey, KEY_BYTES_MAX, prefixEnd, scopedRanges } from '@kvd/store-protocol';
import { concat, type Encoded, toBytes } from './bytes.js';
import { LevelError } from './errors.js';

/** Keys k with from <= k < to. `to` null: no upper bound. */
export interface Range {
  readonly from: Uint8Array;
  readonly to: Uint8Array | null;
}

/** Level's range options, encoded. */
export interface Bounds {
  readonly gt?: Encoded;
  readonly gte?: Encoded;
  readonly lt?: Encoded;
  readonly lte?: Encoded;
}

const NO_KEYS: Range = { from: new Uint8Array(0), to: new Uint8Array(0) };

export class Keyspace {
  /** The range of the whole database. */
  readonly #whole: Range;

  readonly #prefix: Uint8Array;

  /** @throws TypeError The prefix leaves no room for a key */
  constructor(prefix: Uint8Array) {
    if (prefix.length >= KEY_BYTES_MAX)
      throw new TypeError(`prefix: ${prefix.length} bytes is too long: expected less than ${KEY_BYTES_MAX}`);
    this.#prefix = Uint8Array.from(prefix);
    this.#whole = { from: this.#prefix, to: firstAfterPrefix(this.#prefix) };
  }

  /** Returns the cluster key for a Level key. @throws LevelError LEVEL_INVALID_KEY */
  toClusterKey(encoded: Encoded): Uint8Array {
    const key = this.locate(encoded);
    try {
      checkKey(key);
    } catch (error) {
      throw new LevelError('LEVEL_INVALID_KEY', (error as Error).message, error);
    }
    return key;
  }

  /** The position of `encoded` in the cluster's key order, even if it is not a valid key. */
  locate(encoded: Encoded): Uint8Array {
    return concat(this.#prefix, toBytes(encoded));
  }

  /** Strips the database's prefix from a cluster key. */
  strip(key: Uint8Array): Uint8Array {
    return key.subarray(this.#prefix.length);
  }

  /**
   * Converts Level's bounds to a range of cluster keys. gte wins over gt, and lte over lt, as in all Level databases.
   */
  range({ gt, gte, lt, lte }: Bounds): Range {
    let { from, to }: { from: Uint8Array | null; to: Uint8Array | null } = this.#whole;
    if (gte !== undefined) from = firstAtOrAfter(this.locate(gte));
    else if (gt !== undefined) from = firstAfter(this.locate(gt));
    if (lte !== undefined) to = firstAfter(this.locate(lte));
    else if (lt !== undefined) to = firstAtOrAfter(this.locate(lt));
    return from === null ? NO_KEYS : { from, to };
  }
}

export function onlyKey(key: Uint8Array): Range {
  return { from: key, to: firstAfter(key) };
}

/** The parts of a range that belong to the database. Jobs and locks do not, unless the whole range is below `kvd/`. */
export function partsOf({ from, to }: Range): readonly Range[] {
  if (isEmpty({ from, to })) return [];
  return scopedRanges({ from, to: to ?? new Uint8Array(0) }).map((part) => ({
    from: part.from,
    to: part.to.length === 0 ? null : part.to,
  }));
}

export function isEmpty({ from, to }: Range): boolean {
  return to !== null && Buffer.compare(from, to) >= 0;
}

/** The smallest key is a single zero byte. */
export function isWholeStore({ from, to }: Range): boolean {
  return to === null && Buffer.compare(from, Uint8Array.of(0)) <= 0;
}

export function isIn({ from, to }: Range, key: Uint8Array): boolean {
  return Buffer.compare(from, key) <= 0 && (to === null || Buffer.compare(key, to) < 0);
}

/** The rest of a range from `bound` on, in the direction of reading. `bound` is part of it. */
export function fromBound(range: Range, bound: Uint8Array, reverse: boolean): Range {
  if (reverse) return { from: range.from, to: firstAfter(bound) };
  const from = firstAtOrAfter(bound);
  return from === null ? NO_KEYS : { from, to: range.to };
}

/** The rest of a range beyond `key`, in the direction of reading. */
export function beyond(range: Range, key: Uint8Array, reverse: boolean): Range {
  if (reverse) return { from: range.from, to: key };
  const from = firstAfter(key);
  return from === null ? NO_KEYS : { from, to: range.to };
}

/** The first possible key that is not below `bound`. Null when there is none. */
function firstAtOrAfter(bound: Uint8Array): Uint8Array | null {
  // A bound that is too long to be a key sorts after its own truncation, so take the first key after that.
  return bound.length <= KEY_BYTES_MAX ? bound : firstAfterPrefix(bound.subarray(0, KEY_BYTES_MAX));
}

/** The first possible key above `bound`. Null when there is none. */
function firstAfter(bound: Uint8Array): Uint8Array | null {
  // Normally the next key is `bound` plus a zero byte. At the maximum key length, no byte can be appended.
  if (bound.length >= KEY_BYTES_MAX) return firstAfterPrefix(bound.subarray(0, KEY_BYTES_MAX));
  return concat(bound, Uint8Array.of(0));
}

/** The first key after all that begin with `prefix`. Null when there is none. */
function firstAfterPrefix(prefix: Uint8Array): Uint8Array | null {
  const end = prefixEnd(prefix);
  // prefixEnd() returns no bytes if the prefix is empty or consists only of 0xff bytes.
  return end.length === 0 ? null : end;
}
