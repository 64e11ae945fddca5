/**
 * The interface to the database under log and state: an ordered map of byte keys with atomic, synced batches.
 * level-store.ts implements it on LevelDB, memory-store.ts in memory.
 *
 * Callbacks are never called before the call has returned. All writes are synced.
 */
import type { Done } from '@kvd/replica';
import { asStoreError } from '../errors.js';

/** A null value deletes the key. Of several operations on one key, the last one counts. */
export interface StoreOp {
  readonly key: Buffer;
  readonly value: Buffer | null;
  /** For the deletion of a value that is stored apart: its size, if known. */
  readonly freed?: number;
}

export type Pair = readonly [key: Buffer, value: Buffer];

/** Keys k with gte <= k < lt. */
export interface KeyRange {
  readonly gte: Buffer;
  readonly lt: Buffer;
  /** In descending order. */
  readonly reverse?: boolean;
}

/** Every key of this package is in this range, even with a flipped bit. */
export const ALL_KEYS: KeyRange = { gte: Buffer.of(0), lt: Buffer.of(0xff) };

/** How many keys there were, and the last of them; null at the end of all ranges. */
export interface Counted {
  readonly count: number;
  readonly last: Buffer | null;
}

/** Reads ranges one after the other, as they were when the reader was made. Only one `next` or `count` at a time. */
export interface RangeReader {
  /** The next pairs: at most `pairsMax`, and about RANGE_PAGE_BYTES. Empty only at the end of all ranges. */
  next(pairsMax: number, done: Done<readonly Pair[]>): void;
  /** Passes over up to `keysMax` keys and counts them, which costs less than reading them. */
  count(keysMax: number, done: Done<Counted>): void;
  /** Records by key, as they were when the reader was made; undefined if there was none. */
  getMany(keys: readonly Buffer[], done: Done<readonly (Buffer | undefined)[]>): void;
  close(): void;
}

/** RangeReader.count for readers that have to look at their pairs. */
export function countPairs(reader: Pick<RangeReader, 'next'>, keysMax: number, done: Done<Counted>): void {
  reader.next(keysMax, (error, pairs) =>
    done(error, { count: pairs.length, last: pairs.at(-1)?.[0] ?? null }),
  );
}

/** A reader whose reads all fail. `defer` is that of its store. */
export function failedReader(error: Error, defer: (task: () => void) => void): RangeReader {
  return {
    next: (_pairsMax, done) => defer(() => done(error, [])),
    count: (_keysMax, done) => defer(() => done(error, { count: 0, last: null })),
    getMany: (_keys, done) => defer(() => done(error, [])),
    close: () => {},
  };
}

/** A page of a range ends with the pair that exceeds this size. */
export const RANGE_PAGE_BYTES = 256 * 1024;

/** A batch that is made piece by piece. It must be written or dropped, once. */
export interface StoreBatch {
  add(ops: readonly StoreOp[]): void;
  /** Writes all or nothing. The batch is on disk when `done` is called. */
  write(done: Done<void>): void;
  drop(): void;
}

export interface OrderedStore {
  /** @throws StoreError if the record cannot be read */
  get(key: Buffer): Buffer | undefined;
  range(...ranges: readonly KeyRange[]): RangeReader;
  /**
   * Writes all or nothing. The batch is on disk when `done` is called. It must not be empty. After a failed
   * batch, all others fail until the store was closed and opened again.
   */
  batch(ops: readonly StoreOp[], done: Done<void>): void;
  /** @throws StoreError closed */
  begin(): StoreBatch;
  /**
   * As batch, for a batch that takes long to make. Each page is made in a turn of its own, so that others get
   * a turn in between. If making a page throws an error, nothing is written.
   */
  batchOf(pages: Iterable<readonly StoreOp[]>, done: Done<void>): void;
  /** Deletes in the background what was marked for deletion. Failures are not reported. */
  sweep(): void;
  /** Calls `task` soon, but never before this call has returned. */
  defer(task: () => void): void;
  /** Opens the store again after close(). */
  open(done: Done<void>): void;
  close(done: Done<void>): void;
}

/** A store that does not free the room of removed records by itself (reclaimer.ts). */
export interface CompactableStore extends OrderedStore {
  /** Approximate size on disk of a range, or of everything. Includes removed records that still take room. */
  bytes(range: KeyRange | null, done: Done<number>): void;
  /** Frees the room of removed records in the range. Takes long, in another thread. */
  compact(range: KeyRange, done: Done<void>): void;
}

/** Writes all pages as one batch, for OrderedStore.batchOf. `paced`: makes each page in a turn of its own. */
export function writePages(
  store: Pick<OrderedStore, 'begin' | 'defer'>,
  pages: Iterable<readonly StoreOp[]>,
  paced: boolean,
  done: Done<void>,
): void {
  const rest = pages[Symbol.iterator]();
  let batch: StoreBatch | null = null;
  const step = (): void => {
    try {
      batch ??= store.begin();
      for (let page = rest.next(); page.done !== true; page = rest.next()) {
        batch.add(page.value);
        if (paced) return void setImmediate(step);
      }
    } catch (error) {
      // Making a page failed, or the store was closed in the meantime.
      batch?.drop();
      return store.defer(() => done(asStoreError(error), undefined));
    }
    batch.write(done);
  };
  step();
}

/**
 * Calls `visit` for every pair of a range, page by page. An error that `visit` throws ends the reading. With `pause`, pages
 * are small, and it says when to read the next one.
 */
export function forEachPair(
  reader: RangeReader,
  visit: (pair: Pair) => void,
  done: Done<void>,
  pause?: (goOn: () => void) => void,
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
