/**
 * The key-value state machine. Slots are applied in memory (apply/slot-applier.ts); this class decides when changes are
 * flushed to disk, and loads them again. Reads are inherited from state-queries.ts.
 *
 * The on-disk state advances from the end of one slot to the end of a later one in a single synced batch, or is
 * replaced by a snapshot. It must never contain a partial slot, and nothing may be applied after an apply that failed
 * midway.
 *
 * A flush has two steps: `captureSnapshot()` captures the pending changes, and `persistSnapshot()` writes them while later slots are
 * applied. The pending changes are those of the keys (`writeBack`), of their history, and of the tables (leases,
 * sessions, tokens and so on). Every write ends with the head, the state's metadata record.
 *
 * The state's data is stored under a key prefix, called its generation (state-records.ts). A snapshot is installed
 * under a new generation, next to the old state. The methods without comments are documented in `KvStateMachine`.
 *
 * `epoch` is incremented whenever the whole state is replaced, by a reload or a snapshot. Background work compares it
 * to detect that the state it began with is gone.
 */
import type { Slot, Value } from '@kvd/paxos';
import type { CommandResult, Revision } from '@kvd/store-protocol';
import type { Done, SnapshotInstaller, SnapshotReader } from '@kvd/log-core';
import type { ErasureState, KvStateMachine, AppliedRevision } from '@kvd/store-service';
import {
  asStoreError,
  failureOf,
  type OrderedStore,
  runInSerialQueue,
  SerialQueue,
  type Coroutine,
  StoreError,
  type StoreOp,
  wait,
  keyText,
} from '@kvd/storage';
import { asApplyError } from './apply/apply-errors.js';
import { readsRanges } from './apply/batches.js';
import { StateModel } from './apply/state-model.js';
import { SlotApplier } from './apply/slot-applier.js';
import { SlotPreparer } from './apply/preparation.js';
import { vacuumPage, unvacuumedErasures } from './erasure/vacuum.js';
import { compactPage, systemCompactedThrough } from './history/compactor.js';
import { HistoryLayer, HistoryRecords } from './history/history-buffer.js';
import { loadQueues } from './queue/load-queues.js';
import type { QueueTable } from './queue/queue-table.js';
import { DEFAULT_STATE_OPTIONS, type KvStateOptions } from './kv-state-options.js';
import { type SnapshotExtent, StateSnapshot } from './snapshot/snapshot.js';
import { discardGenerations, type InstallTarget, StateInstaller } from './snapshot/snapshot-installer.js';
import { type LoadedState, scrubState, loadStateSteps, type Tables } from './persistence/state-loader.js';
import {
  flushKey,
  MARKERS_RETAINED,
  encodeFlushRecord,
  encodeStateHeadRecord,
  STATE_HEAD_KEY,
  type StateHead,
} from './persistence/state-records.js';
import { type FrozenState, inPages, operationsOf } from './persistence/frozen-state.js';
import { StateQueries } from './state-queries.js';

/**
 * A flush costs a sync, and avoids writing values that are overwritten before it. With 10,000 keys of 100 B, flushing
 * every 4,000 changes makes a put a sixth cheaper than flushing every 1,000. Larger flushes save little more, and a
 * restart must reapply whatever was not flushed.
 */
const FLUSH_KEYS = 4000;
const FLUSH_BYTES = 8 * 1024 * 1024;

export class KvState extends StateQueries implements KvStateMachine {
  /** The last slot whose effects are on disk. */
  durableThrough: Slot;

  private readonly queue = new SerialQueue();
  /** Reads the key ranges that a slot needs from disk before it is applied, because apply cannot wait for I/O. */
  private readonly slotPreparer = new SlotPreparer();
  slotApplier: SlotApplier;
  /** Number of the last flush written. */
  private lastFlushNumber: number;
  /** The highest generation in use on disk or handed to an installer. */
  private lastGeneration: number;
  /** The head that was written last. */
  diskHead: StateHead;
  private compacting = false;
  /** The revisions up to which nothing is left to remove from disk: for all keys, and for the system keyspace. */
  private compactedThrough = NOT_COMPACTED;
  private vacuuming = false;
  /** The disk key at which the vacuum of an erasure continues (erasure/vacuum.ts). */
  private vacuumResumeKey: Buffer | null = null;
  /** The snapshots that wait for an erasure to be flushed or vacuumed (E2). Each function tries to open one again. */
  private waitingSnapshots: (() => void)[] = [];
  /** The number of deletions of other generations that have not succeeded yet. These may hold erased values. */
  private discardsPending = 0;
  /** True if the events of new revisions are collected for watchers. */
  private watched = false;
  /** The changes that `captureSnapshot()` captured, until they are on disk. */
  private frozen: FrozenState | null = null;
  /** The error that prevents flushing until a reload. */
  private flushError: Error | null = null;
  /** The error that prevents applying and flushing until a reload, because memory may hold a partial slot. */
  private applyError: Error | null = null;

  constructor(store: OrderedStore, loaded: LoadedState, options: KvStateOptions = DEFAULT_STATE_OPTIONS) {
    super(store, new StateModel(store, loaded, options), options);
    this.slotApplier = new SlotApplier(this.model, options);
    this.lastFlushNumber = loaded.flush;
    this.lastGeneration = loaded.lastGeneration;
    this.diskHead = loaded.head;
    this.durableThrough = loaded.head.appliedThrough;
    this.discardOtherGenerations();
    this.continueVacuum();
  }

  get erasures(): ErasureState {
    const { erasures } = this.model;
    return {
      lastId: erasures.lastId,
      completedThrough: erasures.completedThrough,
      vacuumedThrough: this.discardsPending > 0 ? 0 : erasures.lastIdAt(this.diskHead.vacuumedRevision),
      list: (after, limit) => erasures.list(after, limit),
      check: ({ versions, copiedMs }) => ({
        type: 'erased-keys',
        erased: versions.map(({ key, revision }) => erasures.isCopyErased(keyText(key), revision, copiedMs)),
        records: erasures.size,
        forgottenMs: erasures.forgotten?.wallMs ?? null,
      }),
    };
  }

  /** The slot, revision and hash of the state on disk. */
  get durable(): { readonly slot: Slot; readonly revision: Revision; readonly stateHash: string } {
    const { appliedThrough: slot, revision, runningHash } = this.diskHead;
    return { slot, revision, stateHash: runningHash.toString() };
  }

  get dirtyRecords(): number {
    const { keySpace, tables } = this.model;
    let size = Math.max(keySpace.writeBack.dirtyRecords, keySpace.history.size);
    for (const { dirtySize } of tables.all) size += dirtySize;
    return size;
  }

  get isSnapshotDue(): boolean {
    return this.dirtyRecords >= FLUSH_KEYS || this.dirtyBytes >= FLUSH_BYTES;
  }

  /** About how many bytes the next flush writes. */
  get dirtyBytes(): number {
    return this.model.keySpace.writeBack.activeBytes + this.model.tables.results.dirtyBytes;
  }

  prepare(value: Value, done: Done<void>): boolean {
    return this.slotPreparer.prepare(this.model, value, done);
  }

  readsRanges(command: Uint8Array): boolean {
    return readsRanges(command);
  }

  prefetch(command: Uint8Array, done: (refusal: CommandResult | null) => void): void {
    this.slotPreparer.prefetch(this.slotApplier.commands, command, done);
  }

  /** @param lastRevision skips the commands after the one that created this revision. Replicas never pass it. */
  apply(slot: Slot, value: Value, lastRevision?: Revision): readonly CommandResult[] {
    // Safety rule S6 in PROTOCOL.md: slots are applied in order, without gaps, and once.
    if (slot !== this.appliedThrough + 1)
      throw new Error(`S6: slot ${slot} applied after ${this.appliedThrough}`);
    if (this.applyError !== null) throw this.applyError;
    const { batch, ranges } = this.slotPreparer.take(value);
    try {
      return this.slotApplier.apply(slot, value, batch, ranges, lastRevision);
    } catch (thrown) {
      // A record is corrupt, or apply has a bug. The slot may be partially applied, so it must not be flushed.
      const error = asApplyError(
        thrown,
        { slot, value, index: this.slotApplier.commandIndex },
        this.model.auth,
      );
      this.applyError = asStoreError(error);
      throw error;
    }
  }

  watchRevisions(wanted: boolean): void {
    this.watched = wanted;
    this.model.keySpace.watchRevisions(wanted);
  }

  takeRevisions(): readonly AppliedRevision[] {
    return this.model.keySpace.takeRevisions();
  }

  captureSnapshot(): Slot {
    if (this.frozen === null && this.applyError === null) {
      const { keySpace } = this.model;
      const head = this.model.head(this.diskHead);
      const layer = keySpace.writeBack.freeze();
      this.slotPreparer.prefetcher.onFreeze(keySpace.writeBack.active);
      const history = keySpace.history.freeze();
      const tables = this.model.tables.all.map((table) => table.takeChanges(this.lastFlushNumber + 1));
      this.frozen = { head, layer, history, tables };
    }
    return this.frozen?.head.appliedThrough ?? this.durableThrough;
  }

  persistSnapshot(done: Done<void>): void {
    this.runSerially(this.flushFrozen(), (error) => {
      if (error === null) this.continueCompaction();
      if (error === null) this.continueVacuum();
      this.retryWaitingSnapshots();
      done(error, undefined);
    });
  }

  openSnapshot(done: Done<SnapshotReader>): void {
    this.openDurable('all', done);
  }

  /**
   * Flushes the state and opens a reader of it. For a state without a log, as in a recovery. `extent` selects which
   * records the reader returns.
   */
  openFlushed(extent: SnapshotExtent, done: Done<SnapshotReader>): void {
    this.runSerially(this.flushedSnapshot(extent), done);
  }

  private *flushedSnapshot(extent: SnapshotExtent): Coroutine<StateSnapshot> {
    yield* this.flushAndVacuumAll();
    return new StateSnapshot(this.store, extent);
  }

  /** Flushes the state, and vacuums all its erasures. For a state without a log, like `openFlushed()`. */
  flushAndVacuum(done: Done<void>): void {
    this.runSerially(this.flushAndVacuumAll(), done);
  }

  private *flushAndVacuumAll(): Coroutine {
    yield* this.flushFrozen();
    // An offline erasure creates a revision without a slot.
    if (this.appliedThrough !== this.durableThrough || this.revision !== this.diskHead.revision) {
      this.captureSnapshot();
      yield* this.flushFrozen();
    }
    while (this.isVacuumDue) yield* this.vacuumNext(this.epoch);
    this.retryWaitingSnapshots();
  }

  /**
   * Opens a reader of the on-disk state. It does not flush, because a flush could put the state ahead of its log.
   * Recently applied slots are therefore missing (see durableThrough).
   *
   * Rule: the reader returns no version that was erased before this call. (E2)
   * Why safe: it is opened only once the last of those erasures is on disk, and, if it includes the history, vacuumed.
   */
  openDurable(extent: SnapshotExtent, done: Done<StateSnapshot>): void {
    const { epoch } = this;
    const { lastRevision: erasedAt } = this.model.erasures;
    const tryOpen = (release: () => void): void => {
      let snapshot: StateSnapshot;
      let failure = this.applyError ?? this.flushError;
      const { revision, vacuumedRevision } = this.diskHead;
      if (failure === null && (extent === 'all' ? vacuumedRevision : revision) < erasedAt) {
        // A state that replaces this one may lack the erasure, as after a reload. Its own erasures count then.
        if (epoch === this.epoch) this.waitingSnapshots.push(() => this.queue.run(tryOpen));
        else this.store.defer(() => this.openDurable(extent, done));
        return release();
      }
      try {
        if (failure === null) snapshot = new StateSnapshot(this.store, extent);
      } catch (error) {
        failure = asStoreError(error);
      }
      release();
      this.store.defer(() => done(failure, snapshot));
    };
    this.queue.run(tryOpen);
  }

  private retryWaitingSnapshots(): void {
    for (const retry of this.waitingSnapshots.splice(0)) retry();
  }

  createInstaller(purgedRevision: Revision = 0): SnapshotInstaller {
    this.lastGeneration += 1;
    const { epoch } = this;
    const target: InstallTarget = {
      store: this.store,
      commitInstall: (head, tables, done) => this.runSerially(this.commitInstall(epoch, head, tables), done),
    };
    return new StateInstaller(target, this.lastGeneration, purgedRevision);
  }

  /**
   * Reads the whole state on disk, page by page, and compares it with the hash of all records in the head. Errors:
   * StoreError damaged; the state must then be replaced by a snapshot, or dropped.
   */
  scrub(done: Done<void>, pause?: (resume: () => void) => void): void {
    scrubState(this.store, done, pause);
  }

  reload(done: Done<void>): void {
    this.runSerially(this.reopen(), (error) => {
      this.retryWaitingSnapshots();
      done(error, undefined);
    });
  }

  /** Closes and opens the database, then loads the state from it. Changes that were not flushed are lost. */
  private *reopen(): Coroutine {
    const { store } = this;
    const failure =
      (yield* failureOf((done) => store.close(done))) ?? (yield* failureOf((done) => store.open(done)));
    // After corruption, the database is still open. Only `applyError` is set, below, so that a snapshot install can
    // still write to the database and replace the whole state.
    this.flushError = isCorruption(failure) ? null : failure;
    if (this.flushError !== null) throw this.flushError;
    try {
      if (failure !== null) throw failure;
      this.replaceState(yield* loadStateSteps(store));
    } catch (error) {
      this.applyError = asStoreError(error);
      throw error;
    }
  }

  close(done: Done<void>): void {
    this.queue.run((release) => {
      this.flushError ??= new StoreError('closed', 'the state is closed');
      this.store.close((error) => {
        release();
        done(error, undefined);
      });
    });
    this.retryWaitingSnapshots();
  }

  /** Runs steps that write, or that must not overlap with a write. */
  private runSerially<T>(steps: Coroutine<T>, done: Done<T>): void {
    runInSerialQueue(this.queue, this.store, steps, done);
  }

  private replaceState(loaded: LoadedState): void {
    this.model = new StateModel(this.store, loaded, this.options);
    this.slotApplier = new SlotApplier(this.model, this.options);
    this.slotPreparer.clear();
    this.model.keySpace.watchRevisions(this.watched);
    this.diskHead = loaded.head;
    this.compacting = false;
    this.compactedThrough = NOT_COMPACTED;
    this.vacuuming = false;
    this.vacuumResumeKey = null;
    this.lastFlushNumber = loaded.flush;
    this.lastGeneration = Math.max(loaded.lastGeneration, this.lastGeneration);
    this.durableThrough = loaded.head.appliedThrough;
    this.frozen = null;
    this.flushError = null;
    this.applyError = null;
    this.epoch += 1;
    this.discardOtherGenerations();
    this.continueVacuum();
    this.retryWaitingSnapshots();
  }

  /** Writes the frozen state. Must run in the serial queue. */
  private *flushFrozen(): Coroutine {
    const { frozen } = this;
    const failure = this.applyError ?? this.flushError;
    if (failure !== null) throw failure;
    if (frozen === null) return;
    const flushedRevision = this.diskHead.revision;
    const { keepsHistory = true } = this.options;
    // A history layer holds the revisions and superseded versions since the last flush. A new one is empty.
    const historyLayer = keepsHistory ? frozen.history : new HistoryLayer();
    const history = new HistoryRecords(
      historyLayer,
      this.lastFlushNumber + 1,
      flushedRevision,
      this.model.spans,
      (key, revision) => {
        // An erasure that was applied after the freeze is lost in a crash, and the version would then be missing.
        const erasedAt = this.model.erasures.erasedAt(key);
        return revision < erasedAt && erasedAt <= frozen.head.revision;
      },
    );
    // The head counts and hashes the history records on disk (`retainedHistory`). This flush's records are generated
    // lazily, so their totals are known only after the last page.
    const headAfter = (): StateHead => {
      const { retainedHistory, systemHistoryFrom, vacuumedRevision } = this.diskHead;
      const hash = retainedHistory.hash.clone();
      hash.add(history.hash);
      return {
        ...frozen.head,
        systemHistoryFrom,
        vacuumedRevision,
        retainedHistory: { ...retainedHistory, records: retainedHistory.records + history.count, hash },
      };
    };
    const ops = operationsOf(frozen, history, flushedRevision, this.model.keySpace.writeBack);
    yield* wait((done) => this.writePages(inPages(ops), headAfter, done));
    this.model.keySpace.writeBack.releaseFrozen();
    this.model.keySpace.history.releaseFrozen();
    this.model.tables.results.releaseFrozen();
    this.durableThrough = frozen.head.appliedThrough;
    this.frozen = null;
  }

  /** Writes `ops` and a new head in one synced batch. */
  writeHead(head: StateHead, ops: readonly StoreOp[], done: Done<void>): void {
    this.writePages([ops], () => head, done);
  }

  /**
   * Writes one synced batch: `pages`, then the head, which is known only after the pages have been generated, and the
   * flush marker, a record of the flush's number, last slot and record count. Must run in the serial queue, so that
   * nothing changes while the pages are generated.
   */
  private writePages(
    pages: Iterable<readonly StoreOp[]>,
    headAfter: () => StateHead,
    done: Done<void>,
  ): void {
    const flushNumber = this.lastFlushNumber + 1;
    let head = this.diskHead;
    function* pagesWithHead(): Generator<readonly StoreOp[]> {
      let recordCount = 1;
      for (const page of pages) {
        recordCount += page.length;
        yield page;
      }
      head = headAfter();
      const finalOps: StoreOp[] = [
        { key: STATE_HEAD_KEY, value: encodeStateHeadRecord(flushNumber, head) },
        {
          key: flushKey(flushNumber),
          value: encodeFlushRecord(flushNumber, head.appliedThrough, recordCount),
        },
      ];
      if (flushNumber > MARKERS_RETAINED)
        finalOps.push({ key: flushKey(flushNumber - MARKERS_RETAINED), value: null });
      yield finalOps;
    }
    this.store.batchFromPages(pagesWithHead(), (error) => {
      if (error === null) {
        this.lastFlushNumber = flushNumber;
        this.diskHead = head;
      } else this.flushError = asStoreError(error);
      done(this.flushError, undefined);
    });
  }

  /**
   * Switches to the installed generation in one batch. The old generation is removed later. (Safety rule S10 in
   * PROTOCOL.md: a snapshot replaces the state atomically.)
   */
  private *commitInstall(epoch: number, head: StateHead, tables: Tables): Coroutine {
    if (epoch !== this.epoch)
      throw new StoreError('closed', 'the state was replaced during the installation');
    if (this.flushError !== null) throw this.flushError;
    yield* wait((done) => this.writeHead(head, [], done));
    try {
      const queues = yield* wait<QueueTable>((done) => loadQueues(this.store, head.generation, done));
      this.replaceState({
        head,
        flush: this.lastFlushNumber,
        tables,
        queues,
        lastGeneration: head.generation,
      });
    } catch (error) {
      this.applyError = asStoreError(error);
      throw error;
    }
  }

  /**
   * Removes compacted history from disk one page at a time, each in its own batch between flushes. It uses the compact
   * revisions on disk, not those that have been applied but not yet flushed.
   */
  continueCompaction(): void {
    const { allKeys, systemKeys } = this.compactedThrough;
    const isDone =
      allKeys === this.diskHead.compactRevision && systemKeys === systemCompactedThrough(this.diskHead);
    if (this.compacting || isDone) return;
    this.compacting = true;
    const { epoch } = this;
    this.runSerially(this.compactNext(epoch), (error) => {
      if (epoch !== this.epoch) return;
      this.compacting = false;
      if (isCorruption(error)) this.applyError = error;
      if (error === null) this.continueCompaction();
    });
  }

  /** Removes one page of history. `epoch` is the value with which the compaction was queued. */
  private *compactNext(epoch: number): Coroutine {
    if (epoch !== this.epoch) return;
    const failure = this.applyError ?? this.flushError;
    if (failure !== null) throw failure;
    const head = this.diskHead;
    // Once the pass over all keys is done, compact the system keyspace (the keys below `kvd/`), whose compact revision
    // can be higher.
    const systemKeysOnly = this.compactedThrough.allKeys === head.compactRevision;
    const page = yield* compactPage(this.model, head, this.lastFlushNumber + 1, systemKeysOnly);
    if (epoch !== this.epoch) return;
    if (page.isLast)
      this.compactedThrough = systemKeysOnly
        ? { ...this.compactedThrough, systemKeys: systemCompactedThrough(head) }
        : { ...this.compactedThrough, allKeys: head.compactRevision };
    const newHead = { ...head, ...page.head };
    if (page.ops.length > 0) return yield* wait((done) => this.writeHead(newHead, page.ops, done));
    // The page removed nothing, so its progress needs no write of its own. The next write persists the head.
    this.diskHead = newHead;
    // Under load the sweep, which deletes unreferenced values (state-store.ts), is deferred to a later round, because
    // it is more efficient in large batches.
    if (this.frozen === null && this.dirtyRecords === 0) this.store.sweep();
  }

  private get isVacuumDue(): boolean {
    return unvacuumedErasures(this.model, this.diskHead, 1).length > 0;
  }

  /** Deletes erased versions from disk one page at a time, each in its own batch between flushes. */
  continueVacuum(): void {
    if (this.vacuuming || !this.isVacuumDue) return;
    this.vacuuming = true;
    const { epoch } = this;
    this.runSerially(this.vacuumNext(epoch), (error) => {
      if (epoch !== this.epoch) return;
      this.vacuuming = false;
      if (isCorruption(error)) this.applyError = error;
      // After any other error, the next flush resumes the vacuum.
      if (error === null) this.continueVacuum();
      this.retryWaitingSnapshots();
    });
  }

  /** Vacuums one page. `epoch` is the value with which the vacuum was queued. */
  private *vacuumNext(epoch: number): Coroutine {
    if (epoch !== this.epoch) return;
    const failure = this.applyError ?? this.flushError;
    if (failure !== null) throw failure;
    const page = yield* vacuumPage(this.model, this.diskHead, this.vacuumResumeKey);
    const { ops, retainedHistory, vacuumedRevision } = page;
    if (ops.length > 0)
      yield* wait((done) => this.writeHead({ ...this.diskHead, retainedHistory }, ops, done));
    if (vacuumedRevision > this.diskHead.vacuumedRevision) {
      // Deleting a large value only marks it as outdated. The sweep deletes it, and the store finishes that before it
      // writes the head, so that an erasure never counts as vacuumed while a database still has one of its values.
      this.store.sweep();
      yield* wait((done) => this.writeHead({ ...this.diskHead, vacuumedRevision }, [], done));
    }
    this.vacuumResumeKey = page.resumeKey;
  }

  /** Removes generations that an install replaced or left behind. */
  private discardOtherGenerations(): void {
    const { generation } = this.model;
    this.discardsPending = 0;
    this.discard(0, generation - 1);
    // Higher generations belong to installs that were aborted, or that a later install has invalidated (epoch).
    this.discard(generation + 1, this.lastGeneration);
  }

  private discard(from: number, through: number): void {
    if (through < from) return;
    const { epoch } = this;
    this.discardsPending += 1;
    discardGenerations(this.store, from, through, (error) => {
      if (error === null && epoch === this.epoch) this.discardsPending -= 1;
    });
  }
}

/** No compaction pass has finished yet. -1 differs from every compact revision, so both passes run at least once. */
const NOT_COMPACTED = { allKeys: -1, systemKeys: -1 };

function isCorruption(error: Error | null): boolean {
  return error instanceof StoreError && error.kind === 'damaged';
}
