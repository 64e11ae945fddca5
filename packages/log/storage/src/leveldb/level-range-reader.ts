/**
 * Scans key ranges of a LevelDB database page by page, as of the moment when the reader was created. A reader starts on
 * a LevelDB snapshot. Because of a LevelDB bug, an old snapshot delays some writes, so reader-barrier.ts may move a
 * slow reader to a copy of the database with the same content.
 *
 * Rule: a page is either complete or an error.
 * Why it is not automatic: LevelDB skips a block that it cannot read, and reports the error only at the end of an
 *   iteration. So each page is a separate iteration that runs to its end.
 */
import { KvdError } from '@kvd/protocol';
import type { Done } from '@kvd/log-core';
import { keyAfter } from '../bytes/bytes.js';
import {
  type KeyCount,
  type KeyRange,
  type Pair,
  RANGE_PAGE_BYTES,
  type RangeReader,
} from '../database/ordered-store.js';
import { asStoreError, damaged, StoreError } from '../errors.js';
import type { LevelCopy } from './level-copy.js';
import type { Database, Snapshot } from './level-database.js';

const NO_PAIRS: readonly Pair[] = [];
const NOTHING_COUNTED: KeyCount = { count: 0, last: null };
/** A value for `highWaterMarkBytes`, the byte limit of one read from an iterator, that means "no limit". */
const UNBOUNDED = 0xffffffff;

interface ReadSource {
  readonly database: Database;
  /** Absent for a copy, which is never written to. */
  readonly snapshot?: Snapshot;
}

export class LevelRangeReader implements RangeReader {
  private readonly snapshot: Snapshot;
  private readonly remainingRanges: KeyRange[];
  private copy: LevelCopy | null = null;
  /** Set by fail(). Every later read throws it. */
  private failure: Error | null = null;
  /**
   * Resolves when the page in flight is complete. The snapshot or copy must stay open until then, because a page may
   * take two iterations (see `readPageOfPairs()`).
   */
  private pendingPage: Promise<unknown> = Promise.resolve();
  /** Average size of a pair in the last page. */
  private pairBytes = 0;
  isClosed = false;

  /**
   * With `skipsCorruptData`, unreadable data is left out instead of causing an error. `onReleased` is called when
   * LevelDB no longer keeps a snapshot for this reader.
   */
  constructor(
    private readonly database: Database,
    ranges: readonly KeyRange[],
    private readonly skipsCorruptData: boolean,
    private readonly onReleased: (reader: LevelRangeReader) => void,
  ) {
    this.snapshot = database.snapshot();
    this.remainingRanges = [...ranges];
  }

  next(pairsMax: number, done: Done<readonly Pair[]>): void {
    this.readPage(pairsMax).then(
      (pairs) => done(null, pairs),
      (error: unknown) => done(readError(error), NO_PAIRS),
    );
  }

  count(keysMax: number, done: Done<KeyCount>): void {
    this.countKeys(keysMax).then(
      (counted) => done(null, counted),
      (error: unknown) => done(readError(error), NOTHING_COUNTED),
    );
  }

  getMany(keys: readonly Buffer[], done: Done<readonly (Buffer | undefined)[]>): void {
    this.readRecords(keys).then(
      (records) => done(null, records),
      (error: unknown) => done(readError(error), []),
    );
  }

  close(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    const { copy } = this;
    if (copy !== null) void this.pendingPage.then(() => copy.release());
    void this.releaseSnapshot();
  }

  /** Switches the reader to a copy with the same content as its snapshot. Resolves when the snapshot is released. */
  moveTo(copy: LevelCopy): Promise<void> {
    if (!this.isClosed) {
      copy.retain();
      this.copy = copy;
    }
    return this.releaseSnapshot();
  }

  /** Makes all further reads fail with `error`. Resolves when the snapshot is released. */
  fail(error: Error): Promise<void> {
    this.failure = error;
    return this.releaseSnapshot();
  }

  private async releaseSnapshot(): Promise<void> {
    await this.pendingPage;
    // The snapshot or its database may be closed already, which is fine.
    await this.snapshot.close().catch(() => {});
    this.onReleased(this);
  }

  private async readPage(pairsMax: number): Promise<readonly Pair[]> {
    // A page that exceeds the size limit has to be read twice (see `readPageOfPairs()`), so aim at 3/4 of the limit.
    const pairsThatFit = Math.floor((RANGE_PAGE_BYTES * 3) / 4 / Math.max(1, this.pairBytes));
    const pairsToRead = Math.min(pairsMax, Math.max(1, pairsThatFit));
    const page = await this.readFromNextRange((source, range) =>
      readPageOfPairs(source, range, pairsToRead, this.skipsCorruptData),
    );
    if (page === null) return NO_PAIRS;
    this.pairBytes = page.bytes / page.count;
    return page.pairs;
  }

  private async countKeys(keysMax: number): Promise<KeyCount> {
    return (
      (await this.readFromNextRange((source, range) => countPageOfKeys(source, range, keysMax))) ??
      NOTHING_COUNTED
    );
  }

  /** Reads a page from the next range that has data left. Returns null if all ranges are exhausted. */
  private async readFromNextRange<P extends Page>(
    read: (source: ReadSource, range: KeyRange) => Promise<P>,
  ): Promise<P | null> {
    for (;;) {
      // With a snapshot, there must be no `await` between this line and the creation of the iterator: the snapshot
      // could be closed in between.
      const source = this.copy === null ? this.snapshotSource() : await this.copySource(this.copy);
      const [range] = this.remainingRanges;
      if (this.isClosed || range === undefined) return null;
      const reading = read(source, range);
      this.pendingPage = reading.catch(() => {});
      const page = await reading;
      if (page.next === null) this.remainingRanges.shift();
      else this.remainingRanges[0] = page.next;
      if (page.count > 0) return page;
    }
  }

  private async readRecords(keys: readonly Buffer[]): Promise<readonly (Buffer | undefined)[]> {
    const { database, snapshot } =
      this.copy === null ? this.snapshotSource() : await this.copySource(this.copy);
    return database.getMany([...keys], { snapshot });
  }

  private snapshotSource(): ReadSource {
    if (this.failure !== null) throw this.failure;
    return { database: this.database, snapshot: this.snapshot };
  }

  private async copySource(copy: LevelCopy): Promise<ReadSource> {
    try {
      return { database: await copy.open() };
    } catch (error) {
      const failure = asStoreError(error);
      // A failure such as a lack of disk space for the copy does not mean that the data is corrupt.
      throw failure.kind === 'damaged' ? failure : readInterruptedError(failure);
    }
  }
}

/** The error for a read that must be restarted. The data is not corrupt. */
export function readInterruptedError(cause: Error): KvdError {
  return new KvdError('KVD_UNAVAILABLE', `the read was interrupted and must be restarted: ${cause.message}`);
}

/** The result of one iteration over a range. */
interface Page {
  /** The number of keys that were read or counted. */
  readonly count: number;
  /** The rest of the range; null at its end. */
  readonly next: KeyRange | null;
}

interface PageOfPairs extends Page {
  readonly pairs: readonly Pair[];
  readonly bytes: number;
}

async function readPageOfPairs(
  source: ReadSource,
  range: KeyRange,
  pairsMax: number,
  skipsCorruptData: boolean,
): Promise<PageOfPairs> {
  const pairs = await iterate(source, range, { limit: pairsMax, skipsCorruptData });
  const [lastKey] = pairs.at(-1) ?? [];
  const bytes = pairs.reduce((sum, [key, value]) => sum + key.length + value.length, 0);
  const hitSizeLimit = bytes > RANGE_PAGE_BYTES;
  if (lastKey === undefined || (pairs.length < pairsMax && !hitSizeLimit))
    return { pairs, bytes, count: pairs.length, next: null };
  const { gte, lt, reverse } = range;
  // The iteration stopped early at the size limit, so LevelDB did not report errors. Scan the same keys again, without
  // values, in an iteration that runs to its end.
  if (hitSizeLimit && !skipsCorruptData) {
    const scannedRange = reverse ? { gte: lastKey, lt } : { gte, lt: keyAfter(lastKey) };
    const keys = await iterate(source, scannedRange, {
      values: false,
      highWaterMarkBytes: UNBOUNDED,
      limit: pairs.length + 1,
    });
    if (keys.length !== pairs.length)
      throw damaged(`a scan returned ${pairs.length} records from a range that has ${keys.length}`);
  }
  return { pairs, bytes, count: pairs.length, next: restOf(range, lastKey) };
}

/** The remainder of the range after the given key. */
function restOf(range: KeyRange, lastKey: Buffer): KeyRange {
  return range.reverse ? { ...range, lt: lastKey } : { ...range, gte: keyAfter(lastKey) };
}

/**
 * Counts up to `keysMax` keys of a range. It reads them as UTF-8 strings, because allocating a buffer for each costs
 * more than LevelDB's lookup. The next page must resume after an exact key, and only an ASCII string is sure to convert
 * back to its bytes. So the page ends with its last ASCII key.
 */
async function countPageOfKeys(
  source: ReadSource,
  range: KeyRange,
  keysMax: number,
): Promise<Page & KeyCount> {
  const keys = await keyStrings(source, range, keysMax);
  for (let count = keys.length; count > 0; count -= 1) {
    const text = keys[count - 1] as string;
    if (!IS_ASCII.test(text)) continue;
    const last = Buffer.from(text, 'latin1');
    const isEnd = count === keys.length && count < keysMax;
    return { count, last, next: isEnd ? null : restOf(range, last) };
  }
  // No key was ASCII, or the range is empty. Read the keys, if any, as buffers.
  const options = { limit: keysMax, values: false, highWaterMarkBytes: UNBOUNDED };
  const pairs = keys.length === 0 ? [] : await iterate(source, range, options);
  const last = pairs.at(-1)?.[0] ?? null;
  return { count: pairs.length, last, next: last === null ? null : restOf(range, last) };
}

const IS_ASCII = /^[\0-\x7f]*$/;

async function keyStrings(
  { database, snapshot }: ReadSource,
  range: KeyRange,
  limit: number,
): Promise<string[]> {
  const options = { keyEncoding: 'utf8', values: false, highWaterMarkBytes: UNBOUNDED } as const;
  const iterator = database.iterator<string, Buffer>({
    ...options,
    ...(range as unknown as { gte: string; lt: string }),
    limit,
    snapshot,
  });
  readBeyondLimit(iterator);
  try {
    return (await iterator.nextv(limit)).map(([key]) => key);
  } finally {
    // The database may be closed already.
    iterator.close().catch(() => {});
  }
}

interface IterationOptions {
  readonly limit: number;
  readonly values?: boolean;
  readonly highWaterMarkBytes?: number;
  readonly skipsCorruptData?: boolean;
}

async function iterate(
  { database, snapshot }: ReadSource,
  { gte, lt, reverse = false }: KeyRange,
  { skipsCorruptData = false, ...options }: IterationOptions,
): Promise<readonly Pair[]> {
  const iterator = database.iterator({
    highWaterMarkBytes: RANGE_PAGE_BYTES,
    ...options,
    gte,
    lt,
    reverse,
    snapshot,
  });
  if (!skipsCorruptData) readBeyondLimit(iterator);
  try {
    return await iterator.nextv(options.limit);
  } finally {
    // The database may be closed already.
    iterator.close().catch(() => {});
  }
}

/**
 * Makes an iterator report read errors, by patching it to request one pair more than its limit. classic-level (the
 * native LevelDB binding) checks for errors only when it finds the range exhausted, which takes that extra request.
 * abstract-level (the JavaScript layer above it) never makes the request by itself.
 */
function readBeyondLimit(iterator: object): void {
  const implementation = iterator as { _nextv(size: number, options: object): Promise<[Buffer, Buffer][]> };
  const nextv = implementation._nextv.bind(iterator);
  implementation._nextv = (size, options) => nextv(size + 1, options);
}

function readError(error: unknown): Error {
  return error instanceof KvdError ? error : asStoreError(error);
}

export function closedError(location: string): StoreError {
  return new StoreError('closed', `${location} is closed`);
}
