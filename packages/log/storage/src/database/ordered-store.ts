/**
 * The storage engine interface on which a replica keeps its Paxos log and its state machine: an ordered map of byte
 * keys with atomic, synced batches. level-store.ts implements it on LevelDB, memory-store.ts in memory.
 *
 * Callbacks are never called before the call has returned. All writes are synced.
 */
import type { Done } from '@kvd/log-core';
import { asStoreError } from '../errors.js';

/** A null value deletes the key. If a batch has several operations on one key, the last one wins. */
export interface StoreOp {
  readonly key: Buffer;
  readonly value: Buffer | null;
  /**
   * Only for deletions from the state machine, which stores some values apart from their keys (state-store.ts in
   * @kvd/state): the size of the deleted value, if known.
   */
  readonly freedBytes?: number;
}

export type Pair = readonly [key: Buffer, value: Buffer];

/** Keys k with gte <= k < lt. */
export interface KeyRange {
  readonly gte: Buffer;
  readonly lt: Buffer;
  /** In descending order. */
  readonly reverse?: boolean;
}

/** Every key that kvd stores is in this range, even with a flipped bit. */
export const ALL_KEYS: KeyRange = { gte: Buffer.of(0), lt: Buffer.of(0xff) };

/** The number of keys counted, and the last of them. `last` is null if no keys were left in any range. */
export interface KeyCount {
  readonly count: number;
  readonly last: Buffer | null;
}

/** Reads ranges in sequence from a snapshot taken at its creation. Only one `next` or `count` may be in flight. */
export interface RangeReader {
  /** The next pairs: at most `pairsMax`, and about RANGE_PAGE_BYTES. Empty only at the end of all ranges. */
  next(pairsMax: number, done: Done<readonly Pair[]>): void;
  /** Skips up to `keysMax` keys and counts them, which is cheaper than reading them. */
  count(keysMax: number, done: Done<KeyCount>): void;
  /** Reads records by key from the reader's snapshot; undefined for a key that did not exist. */
  getMany(keys: readonly Buffer[], done: Done<readonly (Buffer | undefined)[]>): void;
  close(): void;
}

/** Implements RangeReader.count for readers that can only count by reading their pairs. */
export function countPairs(reader: Pick<RangeReader, 'next'>, keysMax: number, done: Done<KeyCount>): void {
  reader.next(keysMax, (error, pairs) =>
    done(error, { count: pairs.length, last: pairs.at(-1)?.[0] ?? null }),
  );
}

/** A reader whose reads all fail with `error`. Pass the store's `defer()`, so that callbacks are asynchronous. */
export function failedReader(error: Error, defer: (task: () => void) => void): RangeReader {
  return {
    next: (_pairsMax, done) => defer(() => done(error, [])),
    count: (_keysMax, done) => defer(() => done(error, { count: 0, last: null })),
    getMany: (_keys, done) => defer(() => done(error, [])),
    close: () => {},
  };
}

/** A page is what one `RangeReader.next()` returns. It ends with the pair that takes its total size above this. */
export const RANGE_PAGE_BYTES = 256 * 1024;

/** A batch that is built incrementally. It must be either written or discarded, exactly once. */
export interface StoreBatch {
  add(ops: readonly StoreOp[]): void;
  /** Writes the batch atomically. It is on disk when `done` is called. */
  write(done: Done<void>): void;
  discard(): void;
}

/** Deleted keys whose exact names the caller does not know. The store has to search `range` for them. */
export interface DeletedKeys {
  readonly range: KeyRange;
  readonly matches: (key: Buffer) => boolean;
}

/** The keys whose deleted and overwritten values a purge removes. The ranges may overlap, and be in any order. */
export interface PurgeScope {
  readonly ranges: readonly KeyRange[];
  readonly deletedKeys?: DeletedKeys;
}

export interface OrderedStore {
  /** @throws StoreError if the record cannot be read */
  get(key: Buffer): Buffer | undefined;
  range(...ranges: readonly KeyRange[]): RangeReader;
  /**
   * Writes a non-empty batch atomically. It is on disk when `done` is called. After a batch fails, all later ones fail
   * until the store is closed and reopened.
   */
  batch(ops: readonly StoreOp[], done: Done<void>): void;
  /** Starts a batch that is built incrementally. @throws StoreError of kind `closed` */
  begin(): StoreBatch;
  /**
   * Like batch(), for a batch that is slow to build. Yields to the event loop between pages. If building a page throws
   * an error, nothing is written.
   */
  batchFromPages(pages: Iterable<readonly StoreOp[]>, done: Done<void>): void;
  /**
   * For a store that deletes lazily, as the state machine's does (state-store.ts in @kvd/state): removes the records
   * that are marked for deletion, in the background. Failures are not reported. Other stores do nothing.
   */
  sweep(): void;
  /**
   * Removes from all files the values in the scope that were deleted or overwritten before this call. Slow; the store
   * stays usable meanwhile, and close() ends it with an error. Only one may be in flight.
   */
  purge(scope: PurgeScope, done: Done<void>): void;
  /** Calls `task` soon, but never before this call has returned. */
  defer(task: () => void): void;
  /** Opens the store again after close(). */
  open(done: Done<void>): void;
  close(done: Done<void>): void;
}

/** A store that does not reclaim the space of deleted records by itself (reclaimer.ts). */
export interface CompactableStore extends OrderedStore {
  /** Approximate size on disk of a range, or of the whole store. Includes deleted records that still take up space. */
  bytes(range: KeyRange | null, done: Done<number>): void;
  /** Reclaims the space of deleted records in the range. Slow; runs in another thread. */
  compact(range: KeyRange, done: Done<void>): void;
}

/**
 * Writes all pages as one batch, for OrderedStore.batchFromPages. With `paced`, yields to the event loop between pages.
 */
export function writePages(
  store: Pick<OrderedStore, 'begin' | 'defer'>,
  pages: Iterable<readonly StoreOp[]>,
  paced: boolean,
  done: Done<void>,
): void {
  const iterator = pages[Symbol.iterator]();
  let batch: StoreBatch | null = null;
  const step = (): void => {
    try {
      batch ??= store.begin();
      for (let page = iterator.next(); page.done !== true; page = iterator.next()) {
        batch.add(page.value);
        if (paced) return void setImmediate(step);
      }
    } catch (error) {
      // Building a page failed, or the store was closed in the meantime.
      batch?.discard();
      return store.defer(() => done(asStoreError(error), undefined));
    }
    batch.write(done);
  };
  step();
}

/**
 * Calls `visit` for every pair of a range, page by page. An error thrown by `visit` ends the scan. With `pause`, the
 * scan is throttled: pages are small, and `pause` decides when the next one is read.
 */
export function forEachPair(
  reader: RangeReader,
  visit: (pair: Pair) => void,
  done: Done<void>,
  pause?: (resume: () => void) => void,
): void {
  const step = (): void => {
    reader.next(pause ? 256 : 1024, (error, pairs) => {
      let failure = error;
      try {
        if (failure === null) for (const pair of pairs) visit(pair);
      } catch (thrown) {
        failure = thrown instanceof Error ? thrown : new Error(String(thrown));
      }
      if (failure === null && pairs.length > 0) return pause ? pause(step) : step();
      reader.close();
      done(failure, undefined);
    });
  };
  step();
}
