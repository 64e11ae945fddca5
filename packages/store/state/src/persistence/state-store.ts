/**
 * Presents the state machine's two LevelDB databases as one store with atomic batches (key-value separation). One holds
 * the records, and the other the large values, which are stored apart from their records (kv-record.ts).
 * A flush writes the state's recent changes as one batch, including the head: the metadata record with the state's
 * revision. The key of a value begins with the revision that wrote it (state-records.ts).
 *
 * A removed value goes through three stages:
 * 1. *outdated*: a marker (key prefix `O`) among the records says that no record refers to it any more.
 * 2. *dead*: a *sweep*, a bulk deletion of all outdated values, has deleted it from the values database.
 * 3. *reclaimed*: LevelDB was made to compact, and its disk space is free again (reclaimer.ts).
 *
 * Why two: LevelDB writes its memtable out as one table. If that held both records and values, it would overlap with
 *   every other table, and the next compaction would rewrite all of them. Values alone arrive in key order, so their
 *   tables overlap with nothing and are only moved down the levels. With 10 KB values this raises put throughput by a
 *   fifth.
 *
 * Rule: the records are authoritative. New values are synced before the records of their batch. A value that a batch
 *   removes is only marked as outdated (`O`) among the records, and is deleted by a later batch.
 * Why safe: after any crash, every readable stub (a record whose value is stored separately) has its value. A crash can
 *   only leave behind values that no record refers to. Each of these is either marked as outdated, or has a higher
 *   revision than the head because its flush did not complete. Ranges that end at the head's revision return neither
 *   kind. Outdated values are deleted before a value is written under their key. The values of an interrupted flush are
 *   deleted before anything is written, because the next head may have their revision.
 *
 * If the disk loses synced values: the records hold the key of the last value written (in the record `L`), so a missing
 * tail is detected at startup. Other losses are detected when the value is read, and by a scrub (a full verification).
 */
import type { Done } from '@kvd/log-core';
import {
  asPromise,
  asStoreError,
  type CompactableStore,
  damaged,
  eachPair,
  failureOf,
  keyAfter,
  type KeyRange,
  keyText,
  MemoryContent,
  MemoryStore,
  formatKey,
  type OrderedStore,
  type PurgeScope,
  type RangeReader,
  readU53,
  Reclaimer,
  run,
  runInSerialQueue,
  addChecksum,
  addChecksumWithNumber,
  SerialQueue,
  type Coroutine,
  type StoreBatch,
  StoreError,
  type StoreOp,
  verifyChecksum,
  wait,
  writePages,
} from '@kvd/storage';
import { firstPairs } from './read-coroutines.js';
import { StateReader } from './state-reader.js';
import {
  ALL_VALUES,
  outdatedValueBytesOf,
  DEAD_BYTES_KEY,
  generationOf,
  isKeyRecord,
  isValueKey,
  LAST_VALUE_KEY,
  OUTDATED_VALUES,
  outdatedKey,
  STATE_HEAD_KEY,
  decodeStateHeadRecord,
  outdatedValueKeyOf,
  valuesBeyond,
} from './state-records.js';
import { Deletions, TombstoneCompactor } from './tombstone-compactor.js';

/** Opens the two databases of a state. */
interface StateDatabases {
  openRecords(): Promise<CompactableStore>;
  /** @throws StoreError if the database does not exist and `create` is false */
  openValues(create: boolean): Promise<CompactableStore>;
  /** True if the values database exists. */
  hasValues(): boolean;
  /** True if the values database may be created. Verification never creates one. */
  readonly mayCreate: boolean;
  /** True if each page of a large batch is generated in a separate event loop turn. */
  readonly paced: boolean;
  /**
   * Outdated values are deleted all at once when there are more than this many, or when they take up too much space.
   * Each such bulk deletion (a sweep) makes LevelDB write a table that overlaps with others.
   */
  readonly outdatedMax: number;
  /** Deleted values may take up this much disk space, plus half of what the live values take. */
  readonly deadBytesMax: number;
}

/** A value that no record refers to. */
interface OutdatedValue {
  readonly key: Buffer;
  readonly bytes: number;
}

const EMPTY = Buffer.alloc(0);
/** The number of operations on values per page of a batch. With `paced`, each page has its own event loop turn. */
const VALUES_PER_TURN = 256;
/** Outdated values may take up this much space before they are deleted. */
const OUTDATED_BYTES_MAX = 64 * 1024 * 1024;

export class StateStore implements OrderedStore {
  private readonly batches = new SerialQueue();
  /** The outdated values, by disk key as a key string, and their total size. */
  private outdated = new Map<string, OutdatedValue>();
  private outdatedBytes = 0;
  /** True if `outdated` includes values that an interrupted flush left. Those have no `O` marker on disk. */
  private hasOrphanedValues = false;
  /** The key of the last value written. Empty if it was removed, and null if there never was one. */
  private lastValueKey: Buffer | null = null;
  /** True if `lastValueKey` could not be read. The next batch then rewrites it. */
  private isLastValueKeyUnknown = false;
  /** The disk space of values that were swept but not yet reclaimed. */
  private deadBytes = 0;
  /** The highest key that this process has swept. Space is reclaimed up to this key. */
  private highestSweptKey: Buffer | null = null;
  private readonly reclaimer: Reclaimer;
  private readonly tombstones: TombstoneCompactor;
  /** False if no record has its value in the values database. */
  private hasValues = false;
  /** True if the records database may hold values too, as in data directories of early releases (identity-file.ts). */
  private hasOldValues = false;
  /** The first failure of a write since the databases were opened. */
  private failure: Error | null = null;

  private constructor(
    private readonly records: CompactableStore,
    private readonly values: CompactableStore,
    private readonly options: Pick<StateDatabases, 'paced' | 'outdatedMax' | 'deadBytesMax'>,
  ) {
    this.reclaimer = new Reclaimer(values);
    this.tombstones = new TombstoneCompactor(records);
  }

  /** @throws StoreError: locked, damaged or io */
  static async open(databases: StateDatabases): Promise<StateStore> {
    const records = await databases.openRecords();
    let values: CompactableStore | null = null;
    try {
      values = await openValues(databases, records.get(LAST_VALUE_KEY) !== undefined);
      const store = new StateStore(records, values, databases);
      await asPromise<void>((done) => run(store, store.load(), done));
      return store;
    } catch (error) {
      for (const store of [records, values])
        await new Promise((resolve) => (store === null ? resolve(null) : store.close(resolve)));
      throw asStoreError(error);
    }
  }

  get(key: Buffer): Buffer | undefined {
    if (!isValueKey(key)) return this.records.get(key);
    return this.values.get(key) ?? (this.hasOldValues ? this.records.get(key) : undefined);
  }

  /** Value ranges must come after record ranges, and cannot be read in reverse. */
  range(...ranges: readonly KeyRange[]): RangeReader {
    const valueRanges = ranges.filter(({ gte }) => isValueKey(gte));
    if (valueRanges.length === 0) return this.recordsOnlyReader(ranges);
    if (valueRanges.some(({ reverse }) => reverse)) throw new Error('cannot read values in reverse');
    const recordRanges = ranges.filter((range) => this.hasOldValues || !isValueKey(range.gte));
    // The `O` markers are read too, so that the reader can leave out the outdated values.
    const records = this.records.range(...recordRanges, OUTDATED_VALUES);
    return new StateReader(records, this.values.range(...valueRanges), this.hasOldValues);
  }

  private recordsOnlyReader(ranges: readonly KeyRange[]): RangeReader {
    // The values reader has no range: it serves only `getMany()`, to fetch the values of stubs. Both readers are
    // created in the same event loop turn, so every stub that the records reader returns has its value.
    const values = this.hasValues ? this.values.range() : null;
    const hasOnlyKeyRecords = ranges.every(({ gte }) => isKeyRecord(gte));
    return new StateReader(this.records.range(...ranges), values, this.hasOldValues, hasOnlyKeyRecords);
  }

  batch(ops: readonly StoreOp[], done: Done<void>): void {
    this.batchFromPages([ops], done);
  }

  begin(): StoreBatch {
    const batch = new PendingBatch(this.records.begin(), this.hasOldValues);
    return {
      add: (ops) => batch.add(ops),
      write: (done) => this.write(batch, done),
      discard: () => batch.records.discard(),
    };
  }

  batchFromPages(pages: Iterable<readonly StoreOp[]>, done: Done<void>): void {
    writePages(this, pages, this.options.paced, done);
  }

  /** Deletes the outdated values now, because there may be no other batch for a long time. */
  sweep(): void {
    // A failure is reported to the next write. If the store is closed, the next start deletes them.
    if (this.outdated.size > 0) this.sweepNow(() => {});
  }

  private sweepNow(done: Done<void>): void {
    let batch: PendingBatch;
    try {
      batch = new PendingBatch(this.records.begin(), this.hasOldValues);
    } catch (error) {
      return this.defer(() => done(asStoreError(error), undefined));
    }
    const isOnlyForSweep = true;
    this.write(batch, done, isOnlyForSweep);
  }

  purge(scope: PurgeScope, done: Done<void>): void {
    run(this, this.sweepAndPurge(scope), done);
  }

  /** The records get the whole scope too, because they include values in older data directories. */
  private *sweepAndPurge(scope: PurgeScope): Coroutine {
    yield* wait((done) => this.sweepNow(done));
    yield* wait((done) => this.values.purge(scope, done));
    yield* wait((done) => this.records.purge(scope, done));
  }

  defer(task: () => void): void {
    this.records.defer(task);
  }

  /**
   * Reopens both databases. Fails with StoreError damaged if they are inconsistent with each other. Both are then open
   * nevertheless, so that installing a snapshot can replace their contents.
   */
  open(done: Done<void>): void {
    runInSerialQueue(this.batches, this, this.reopen(), done);
  }

  private *reopen(): Coroutine {
    const error =
      (yield* failureOf((done) => this.records.open(done))) ??
      (yield* failureOf((done) => this.values.open(done)));
    // A failure to open is reported as `io`, not `damaged`. A snapshot would not help, because it could not be written.
    this.failure = error && new StoreError('io', error.message);
    if (this.failure !== null) throw this.failure;
    this.tombstones.resume();
    yield* this.load();
  }

  close(done: Done<void>): void {
    this.reclaimer.stop();
    this.tombstones.stop();
    runInSerialQueue(this.batches, this, closeBoth(this.values, this.records), done);
  }

  /**
   * Initializes this object's fields from disk, and checks the two databases for consistency with each other.
   * @throws StoreError damaged, or a disk error
   */
  private *load(): Coroutine {
    const { records, values } = this;
    this.outdated = new Map();
    this.outdatedBytes = 0;
    // Until more is known, values may be in either database.
    this.hasValues = true;
    this.hasOldValues = true;
    this.lastValueKey = null;
    this.isLastValueKeyUnknown = true;
    yield* eachPair(records.range(OUTDATED_VALUES), ([key, record]) =>
      this.addOutdated({ key: outdatedValueKeyOf(key, record), bytes: outdatedValueBytesOf(key, record) }),
    );
    const headRecord = records.get(STATE_HEAD_KEY);
    const head = headRecord && decodeStateHeadRecord(headRecord).head;
    const markedCount = this.outdated.size;
    // An interrupted flush may have left values.
    const orphanedValues = head === undefined ? values.range() : values.range(valuesBeyond(head));
    yield* eachPair(orphanedValues, ([key, { length }]) => this.addOutdated({ key, bytes: length }));
    this.hasOrphanedValues = this.outdated.size > markedCount;
    const lastValueKey = readLastValueKey(records);
    this.checkLastValueExists(lastValueKey, head?.generation);
    this.lastValueKey = lastValueKey;
    this.isLastValueKeyUnknown = false;
    this.hasValues = lastValueKey !== null || this.outdated.size > 0;
    this.deadBytes = deadBytesOf(records);
    this.hasOldValues = (yield* firstPairs(records, 1, ALL_VALUES)).length > 0;
  }

  /** @throws StoreError damaged: the values database has lost its last write */
  private checkLastValueExists(key: Buffer | null, headGeneration: number | undefined): void {
    if (key === null || key.length === 0) return;
    // Each snapshot install writes under a new key prefix (a generation). A value of another generation than the head's
    // is left over from an install, and may be missing.
    if (generationOf(key) !== headGeneration) return;
    if (!this.outdated.has(keyText(key)) && this.values.get(key) === undefined)
      throw damaged(`the value written last, ${formatKey(key)}, is missing`);
  }

  private addOutdated(value: OutdatedValue): void {
    this.outdated.set(keyText(value.key), value);
    this.outdatedBytes += value.bytes;
  }

  /** Writes the values, then the records, one batch at a time. `isOnlyForSweep` marks the empty batch of `sweep()`. */
  private write(batch: PendingBatch, done: Done<void>, isOnlyForSweep = false): void {
    this.batches.run((release) => {
      const finish = (error: Error | null): void => {
        this.failure ??= error;
        release();
        done(error, undefined);
      };
      const { added, records } = batch;
      const { failure } = this;
      if (failure !== null) {
        records.discard();
        return this.defer(() => finish(failure));
      }
      const shouldSweep = this.outdated.size > 0 && (isOnlyForSweep || this.isSweepDueBefore(added));
      if (isOnlyForSweep && !shouldSweep) {
        // Another batch has deleted the outdated values meanwhile.
        records.discard();
        return this.defer(() => finish(null));
      }
      this.writeValues(added, shouldSweep, (error) => {
        if (error !== null) {
          records.discard();
          return finish(error);
        }
        this.writeRecords(batch, shouldSweep, finish);
      });
    });
  }

  /** True if the outdated values are to be deleted before the values `added` are written. */
  private isSweepDueBefore(added: readonly StoreOp[]): boolean {
    if (this.hasOrphanedValues) return true;
    if (this.outdated.size > this.options.outdatedMax || this.outdatedBytes > OUTDATED_BYTES_MAX) return true;
    // If a new value has the key of an outdated one, the marker would hide it, and a later sweep would delete it.
    return added.some(({ key }) => this.outdated.has(keyText(key)));
  }

  writeValues(added: readonly StoreOp[], shouldSweep: boolean, done: (error: Error | null) => void): void {
    if (added.length === 0 && !shouldSweep) return done(null);
    // The values are on disk before the callback, so records may refer to them from now on.
    this.hasValues = true;
    const swept = shouldSweep ? [...this.outdated.values()].map(({ key }) => ({ key, value: null })) : [];
    this.values.batchFromPages(inSlices([...swept, ...added]), done);
  }

  /** Writes the batch's records together with the bookkeeping: the `O` markers, `L`, and the count of dead bytes. */
  private writeRecords(
    batch: PendingBatch,
    shouldSweep: boolean,
    finish: (error: Error | null) => void,
  ): void {
    const { added, removed, records } = batch;
    const bookkeepingOps: StoreOp[] = [];
    const swept = shouldSweep ? [...this.outdated.values()] : [];
    for (const { key } of swept) bookkeepingOps.push({ key: outdatedKey(key), value: null });
    for (const value of removed) bookkeepingOps.push(outdatedMarkerOf(value));
    const newLastValueKey = this.lastValueKeyAfter(added, shouldSweep);
    if (newLastValueKey !== null && newLastValueKey !== this.lastValueKey)
      bookkeepingOps.push({ key: LAST_VALUE_KEY, value: addChecksum(LAST_VALUE_KEY, 0, newLastValueKey) });
    const sweptBytes = swept.reduce((sum, { bytes }) => sum + bytes, 0);
    if (shouldSweep) {
      const deadBytes = this.deadBytes + sweptBytes;
      bookkeepingOps.push({
        key: DEAD_BYTES_KEY,
        value: addChecksumWithNumber(DEAD_BYTES_KEY, 0, deadBytes, EMPTY),
      });
    }
    try {
      records.add(bookkeepingOps);
    } catch (error) {
      records.discard();
      return this.defer(() => finish(asStoreError(error)));
    }
    records.write((error) => {
      if (error === null) {
        this.lastValueKey = newLastValueKey;
        this.isLastValueKeyUnknown = false;
        if (shouldSweep) this.onSwept(swept, sweptBytes);
        for (const value of removed) this.addOutdated(value);
        this.tombstones.onWritten(batch.deletions);
      }
      finish(error);
    });
  }

  /**
   * What the `L` record must hold after a batch. It becomes empty if the last value was removed or is not known. It is
   * never deleted, because its existence shows that this state must not be opened without its values database.
   */
  private lastValueKeyAfter(added: readonly StoreOp[], shouldSweep: boolean): Buffer | null {
    const lastAdded = added.at(-1);
    if (lastAdded !== undefined) return lastAdded.key;
    const isLastValueSwept =
      shouldSweep && this.lastValueKey !== null && this.outdated.has(keyText(this.lastValueKey));
    return isLastValueSwept || this.isLastValueKeyUnknown ? EMPTY : this.lastValueKey;
  }

  private onSwept(swept: readonly OutdatedValue[], sweptBytes: number): void {
    this.outdated = new Map();
    this.outdatedBytes = 0;
    this.hasOrphanedValues = false;
    this.deadBytes += sweptBytes;
    for (const { key } of swept)
      if (this.highestSweptKey === null || this.highestSweptKey.compare(key) < 0) this.highestSweptKey = key;
    this.reclaimSpace();
  }

  private reclaimSpace(): void {
    const { deadBytes, highestSweptKey } = this;
    const { deadBytesMax } = this.options;
    if (highestSweptKey === null) return;
    const sweptRange = { ...ALL_VALUES, lt: keyAfter(highestSweptKey) };
    const isWorthCompacting = (databaseBytes: number): boolean => {
      const liveBytes = Math.max(0, databaseBytes - deadBytes);
      return deadBytes >= deadBytesMax + liveBytes / 2;
    };
    this.reclaimer.reclaim(sweptRange, isWorthCompacting, (bytesLeft) => {
      // Null: the compaction did not run, or did not finish.
      if (bytesLeft === null) return;
      this.deadBytes -= deadBytes;
      // More values were swept in the meantime.
      if (this.deadBytes > 0) this.reclaimSpace();
    });
  }
}

/**
 * A batch under construction. Operations on records go straight into the records database's batch. Operations on values
 * are collected in `added` and `removed` until the batch is written.
 */
class PendingBatch {
  readonly added: StoreOp[] = [];
  readonly removed: OutdatedValue[] = [];
  readonly deletions = new Deletions();

  constructor(
    readonly records: StoreBatch,
    private readonly hasOldValues: boolean,
  ) {}

  add(ops: readonly StoreOp[]): void {
    this.deletions.addAll(ops);
    if (!ops.some(({ key }) => isValueKey(key))) return this.records.add(ops);
    const recordOps: StoreOp[] = [];
    for (const op of ops) {
      const { key, value, freedBytes } = op;
      if (!isValueKey(key)) recordOps.push(op);
      else if (value !== null) this.added.push(op);
      else {
        this.removed.push({ key, bytes: freedBytes ?? 0 });
        if (this.hasOldValues) recordOps.push(op);
      }
    }
    this.records.add(recordOps);
  }
}

function outdatedMarkerOf({ key, bytes }: OutdatedValue): StoreOp {
  const markerKey = outdatedKey(key);
  return { key: markerKey, value: addChecksumWithNumber(markerKey, 0, bytes, EMPTY) };
}

async function openValues(databases: StateDatabases, mustExist: boolean): Promise<CompactableStore> {
  if (mustExist) return databases.openValues(false);
  if (databases.mayCreate) return databases.openValues(true);
  return databases.hasValues() ? databases.openValues(false) : new MemoryStore(new MemoryContent());
}

function readLastValueKey(records: OrderedStore): Buffer | null {
  const record = records.get(LAST_VALUE_KEY);
  return record === undefined ? null : verifyChecksum(LAST_VALUE_KEY, record).body;
}

function* inSlices(ops: readonly StoreOp[]): Generator<readonly StoreOp[]> {
  for (let start = 0; start < ops.length; start += VALUES_PER_TURN)
    yield ops.slice(start, start + VALUES_PER_TURN);
}

/** Reads the stored `deadBytes`. It only decides when to reclaim space, so an unreadable record counts as 0. */
function deadBytesOf(records: OrderedStore): number {
  try {
    const record = records.get(DEAD_BYTES_KEY);
    return record === undefined ? 0 : readU53(verifyChecksum(DEAD_BYTES_KEY, record).body, 0);
  } catch {
    return 0;
  }
}

/** Closes the second store even if closing the first one fails. */
function* closeBoth(first: OrderedStore, second: OrderedStore): Coroutine {
  const failure = yield* failureOf((done) => first.close(done));
  yield* wait((done) => second.close(done));
  if (failure !== null) throw failure;
}
