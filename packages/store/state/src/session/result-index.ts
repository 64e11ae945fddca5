/**
 * An index from keys to the stored results that contain their values, so that an erasure visits only the results that
 * it must redact. It is derived from the results, and rebuilt when they are loaded.
 */
import { compareText } from '../kv/compare-text.js';
import { isInRange, type KeyStringRange } from '../kv/key-range.js';
import { SortedSet } from '../queue/sorted-set.js';
import { type StoredResult, UNKNOWN_KEY, valueKeysOf } from './stored-result.js';

interface IndexedKey<Location> {
  readonly key: string;
  /** Never empty. */
  readonly results: Map<StoredResult, Location>;
}

/** `Location` says where a result is stored. Results are told apart by identity, so each needs its own object. */
export class ResultIndex<Location> {
  private readonly keys = new SortedSet<IndexedKey<Location>, { readonly key: string }>((a, b) =>
    compareText(a.key, b.key),
  );

  add(result: StoredResult, location: Location): void {
    for (const key of valueKeysOf(result)) {
      const indexed = this.keys.get({ key });
      if (indexed === undefined) this.keys.add({ key, results: new Map([[result, location]]) });
      else indexed.results.set(result, location);
    }
  }

  delete(result: StoredResult): void {
    for (const key of valueKeysOf(result)) {
      const indexed = this.keys.get({ key });
      indexed?.results.delete(result);
      if (indexed?.results.size === 0) this.keys.delete(indexed);
    }
  }

  /** The results that contain a value of a key in the ranges, or a sum whose key is unknown. */
  find(ranges: readonly KeyStringRange[]): Map<StoredResult, Location> {
    const found = new Map(this.keys.get({ key: UNKNOWN_KEY })?.results);
    for (const range of ranges) {
      for (const { key, results } of this.keys.skipWhile((indexed) => indexed.key < range.from)) {
        if (!isInRange(key, range)) break;
        for (const [result, location] of results) found.set(result, location);
      }
    }
    return found;
  }
}
