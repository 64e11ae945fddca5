/**
 * The OrderedStore (kvd's storage engine interface) on LevelDB. Writes run one at a time, and every batch is synced. It
 * never repairs a corrupt database and never deletes one.
 *
 * It works around a LevelDB bug that can bring back an old version of a key. A write that may make LevelDB switch to a
 * new memtable first waits for readers with older snapshots (reader-barrier.ts). A database that was written without
 * this precaution may hold "misordered" versions, which open() fixes (misordered-versions.ts).
 *
 * "WAL file" means one of LevelDB's own log files. LevelDB starts a new one with each new memtable.
 */
import type { Done } from '@kvd/log-core';
import { queueMicrotask, sleep } from '@kvd/socket/timers';
import {
  ALL_KEYS,
  type CompactableStore,
  failedReader,
  type KeyRange,
  type PurgeScope,
  type RangeReader,
  type StoreBatch,
  type StoreOp,
  writePages,
} from '../database/ordered-store.js';
import { SerialQueue } from '../database/serial-queue.js';
import { DriveFlusher, DURABILITY } from '../durability.js';
import { asStoreError } from '../errors.js';
import { asPromise, writeAll } from '../as-promise.js';
import { removeCopies } from './level-copy.js';
import { type Database, databaseAt, type LevelStoreOptions, type CompactionApi } from './level-database.js';
import { LevelPurger } from './level-purge.js';
import { closedError, LevelRangeReader } from './level-range-reader.js';
import { ReaderBarrier, lastLevelLogFile } from './reader-barrier.js';
import { memtableBytesOf } from './memtable-estimate.js';
import { isInOrder, markInOrder, misorderedVersions } from './misordered-versions.js';

export type { LevelStoreOptions } from './level-database.js';

/** The longest pause between two checks for a new WAL file. */
const POLL_MS_MAX = 16;

export class LevelStore implements CompactableStore {
  private readonly db: Database;
  private readonly readerBarrier: ReaderBarrier;
  /** Flushes the drive's own write cache, where LevelDB's sync does not do that (durability.ts). */
  private readonly driveFlusher: DriveFlusher;
  /** Runs writes, compactions and close() one at a time. Each calls `release` to let the next one start. */
  private readonly writes = new SerialQueue();
  /** The first failure of a write since the database was opened. */
  private failure: Error | null = null;
  private readonly purger: LevelPurger;
  private closeCount = 0;

  private constructor(
    private readonly location: string,
    private readonly options: LevelStoreOptions,
  ) {
    this.db = databaseAt(location, options);
    this.driveFlusher = new DriveFlusher(location, options.durability ?? DURABILITY);
    this.readerBarrier = new ReaderBarrier(location, options.writeBufferBytes, async (copyPath) => {
      const copy = databaseAt(copyPath, { ...options, createIfMissing: false });
      await copy.open();
      return copy;
    });
    this.purger = new LevelPurger({
      location,
      compact: (range) => asPromise((done) => this.compact(range, done)),
      rewrite: (key) => asPromise((done) => this.rewrite(key, done)),
      closeCount: () => this.closeCount,
    });
  }

  /** @throws StoreError: locked, damaged or io */
  static async open(location: string, options: LevelStoreOptions): Promise<LevelStore> {
    let store: LevelStore | null = null;
    try {
      // True if the database is known to have no misordered versions.
      const inOrder = isInOrder(location);
      // Scan the tables before the database object is created, because creating it opens the database. The scan returns
      // null if a table is corrupt. With `skipsCorruptData` there is no scan: the database is known to be corrupt, and
      // is opened only to salvage what is left.
      const misordered =
        inOrder || options.skipsCorruptData === true ? [] : await misorderedVersions(location);
      store = new LevelStore(location, options);
      // Flush the drive after opening: a killed process may have left a batch that is readable but not yet durable.
      await store.driveFlusher.after(store.db.open());
      removeCopies(location);
      if (misordered !== null) await store.repairVersionOrder(misordered);
      return store;
    } catch (error) {
      await store?.closeAll().catch(() => {});
      throw asStoreError(error);
    }
  }

  /** Rewrites the keys for which LevelDB might return a stale version (misordered-versions.ts). */
  private async repairVersionOrder(misordered: readonly StoreOp[]): Promise<void> {
    await writeAll(this, misordered);
    if (this.options.skipsCorruptData !== true) markInOrder(this.location);
  }

  get(key: Buffer): Buffer | undefined {
    try {
      return this.db.getSync(key);
    } catch (error) {
      throw asStoreError(error);
    }
  }

  range(...ranges: readonly KeyRange[]): RangeReader {
    if (this.db.status !== 'open')
      return failedReader(closedError(this.location), (task) => this.defer(task));
    const { skipsCorruptData = false } = this.options;
    const reader = new LevelRangeReader(this.db, ranges, skipsCorruptData, (released) =>
      this.readerBarrier.remove(released),
    );
    this.readerBarrier.add(reader);
    return reader;
  }

  batch(ops: readonly StoreOp[], done: Done<void>): void {
    let batch: StoreBatch;
    try {
      batch = this.begin();
    } catch (error) {
      this.defer(() => done(asStoreError(error), undefined));
      return;
    }
    batch.add(ops);
    batch.write(done);
  }

  begin(): StoreBatch {
    if (this.db.status !== 'open') throw closedError(this.location);
    const batch = this.db.batch();
    let bytes = 0;
    return {
      add: (ops) => {
        bytes += addToBatch(batch, ops);
      },
      write: (done) => this.write(batch, bytes, done),
      discard: () => void batch.close().catch(() => {}),
    };
  }

  batchFromPages(pages: Iterable<readonly StoreOp[]>, done: Done<void>): void {
    // true: yield to the event loop between pages.
    writePages(this, pages, true, done);
  }

  /** LevelDB removes deleted records by itself, eventually. */
  sweep(): void {}

  purge(scope: PurgeScope, done: Done<void>): void {
    settle(this.purger.purge(scope), done);
  }

  /** Writes a key's current value again. No other write can come between the read and the write. */
  private rewrite(key: Buffer, done: Done<void>): void {
    this.writes.run((release) => {
      let op: StoreOp;
      let batch: ChainedBatch;
      try {
        op = { key, value: this.get(key) ?? null };
        batch = this.db.batch();
      } catch (error) {
        release();
        return this.defer(() => done(asStoreError(error), undefined));
      }
      const bytes = addToBatch(batch, [op]);
      this.readerBarrier.beforeWrite(() => this.writeNow(batch, bytes, release, done));
    });
  }

  bytes(range: KeyRange | null, done: Done<number>): void {
    const { gte, lt } = range ?? ALL_KEYS;
    this.compactionApi.approximateSize(gte, lt).then(
      (bytes) => done(null, bytes),
      (error: unknown) => done(asStoreError(error), 0),
    );
  }

  /**
   * A manual compaction switches to a new memtable, so it first waits for older readers, as a write may have to. Later
   * writes wait only for that switch, not for the whole compaction.
   */
  compact({ gte, lt }: KeyRange, done: Done<void>): void {
    this.writes.run((release) => {
      const { failure } = this;
      if (failure !== null) {
        release();
        return this.defer(() => done(failure, undefined));
      }
      this.readerBarrier.beforeMemtableSwitch(() => {
        const previousWalFile = lastLevelLogFile(this.location);
        const compaction = this.compactionApi.compactRange(gte, lt);
        settle(compaction, done);
        void this.waitForMemtableSwitch(previousWalFile, compaction).then(release);
      });
    });
  }

  /** Polls until the newest WAL file is no longer `previousWalFile` (a new memtable), or the compaction ends. */
  private async waitForMemtableSwitch(
    previousWalFile: string | null,
    compaction: Promise<void>,
  ): Promise<void> {
    let hasEnded = false;
    const markEnded = (): void => {
      hasEnded = true;
    };
    compaction.then(markEnded, markEnded);
    for (let pauseMs = 1; !hasEnded; pauseMs = Math.min(2 * pauseMs, POLL_MS_MAX)) {
      await sleep(pauseMs);
      const newestWalFile = lastLevelLogFile(this.location);
      if (previousWalFile !== null && newestWalFile !== null && newestWalFile !== previousWalFile)
        return this.readerBarrier.onMemtableReplaced();
    }
  }

  private get compactionApi(): CompactionApi {
    return this.db as unknown as CompactionApi;
  }

  defer(task: () => void): void {
    queueMicrotask(task);
  }

  open(done: Done<void>): void {
    settle(this.reopen(), (error) => {
      if (error === null) this.failure = null;
      done(error, undefined);
    });
  }

  private async reopen(): Promise<void> {
    const inOrder = isInOrder(this.location);
    await this.driveFlusher.after(this.db.open({ createIfMissing: false }));
    this.readerBarrier.onMemtableReplaced();
    // Opening starts a new MANIFEST, which invalidates the mark that the database is in order. Renew the mark.
    if (inOrder) markInOrder(this.location);
  }

  close(done: Done<void>): void {
    this.closeCount += 1;
    this.writes.run((release) => {
      settle(this.closeAll(), (error) => {
        release();
        done(error, undefined);
      });
    });
  }

  private async closeAll(): Promise<void> {
    try {
      await this.db.close();
    } finally {
      this.driveFlusher.close();
      await this.readerBarrier.close();
    }
  }

  /**
   * Rule: after a failed write, all later writes fail until the database is reopened. (S1, S9)
   * Why: the write may leave a torn record in the WAL, and LevelDB keeps appending after it. The next startup treats
   *   that record as the end of the file and drops what follows, although it was synced. Writes are serialized, so that
   *   a failure is known before the next write starts.
   *
   * S1 and S9 are safety rules in PROTOCOL.md: persist before sending, and truncate the log only behind the durable
   * state. `bytes` is the space that the batch takes in the memtable.
   */
  private write(batch: ChainedBatch, bytes: number, done: Done<void>): void {
    this.writes.run((release) => {
      const write = (): void => this.writeNow(batch, bytes, release, done);
      if (this.failure === null) this.readerBarrier.beforeWrite(write);
      else write();
    });
  }

  private writeNow(batch: ChainedBatch, bytes: number, release: () => void, done: Done<void>): void {
    const { failure } = this;
    // The type of Level's batch lacks the options of LevelDB.
    const options: { sync: boolean } = { sync: true };
    const batchWritten =
      failure === null
        ? this.driveFlusher.after(batch.write(options))
        : batch.close().then(() => Promise.reject(failure));
    this.readerBarrier.onWriteStart();
    settle(batchWritten, (error) => {
      this.readerBarrier.onWriteEnd(bytes);
      this.failure ??= error;
      release();
      done(error, undefined);
    });
  }
}

/**
 * Level's builder-style batch. It is used because passing an array of operations costs ten times as much CPU time on
 * this thread.
 */
type ChainedBatch = ReturnType<Database['batch']>;

/** Adds operations to the batch. Returns the space that they take in LevelDB's memtable. */
function addToBatch(batch: ChainedBatch, ops: readonly StoreOp[]): number {
  let bytes = 0;
  for (const { key, value } of ops) {
    bytes += memtableBytesOf(key.length, value?.length ?? 0);
    if (value === null) batch.del(key);
    else batch.put(key, value);
  }
  return bytes;
}

/** Passes the outcome of a promise to a callback. */
function settle(promise: Promise<void>, done: Done<void>): void {
  promise.then(
    () => done(null, undefined),
    (error: unknown) => done(asStoreError(error), undefined),
  );
}
