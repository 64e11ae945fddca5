/**
 * The key-value state machine. Slots are applied in memory (apply/slot-applier.ts); this class decides when changes are
 * flushed to disk, and loads them again.
 *
 * The on-disk state advances from the end of one slot to the end of a later one in a single synced batch, or is
 * replaced by a snapshot. It must never contain a partial slot, and nothing may be applied after an apply that failed
 * midway.
 */
import type { ConfigurationAt, Slot, Value } from '@kvd/paxos';
import {
  type AuthReport,
  type ClusterMs,
  type CommandResult,
  type Entry,
  type GetRequest,
  type HistoryPage,
  type JobsPage,
  type JobsRequest,
  type JournalPage,
  type JournalRequest,
  type JournalsPage,
  type JournalsRequest,
  KvdError,
  type LeaseId,
  type LeasesPage,
  type LeasesRequest,
  type Refusal,
  type RequiredPermission,
  type Revision,
  type RevisionAt,
  type RevisionAtRequest,
  type ScanPage,
  type ScanRequest,
  STRICT_QUEUES_LEVEL,
  type TokenId,
} from '@kvd/protocol';
import type {
  Done,
  HistoryBackQuery,
  HistoryMarks,
  HistoryQuery,
  LeaderBallot,
  ClockReading,
  Presence,
  DueQueueWork,
  ScheduleFilter,
  Rights,
  SnapshotInstaller,
  SnapshotReader,
  StateMachine,
  JournalSurplus,
  TakenRevision,
} from '@kvd/replica';
import {
  asStoreError,
  failureOf,
  keyText,
  type OrderedStore,
  run,
  runInSerialQueue,
  SerialQueue,
  type Steps,
  StoreError,
  type StoreOp,
  wait,
} from '@kvd/storage';
import { asApplyError } from './apply/apply-errors.js';
import { readsRanges } from './apply/batches.js';
import { journalsPage } from './journal/list-journals.js';
import { StateModel } from './apply/state-model.js';
import { SlotApplier } from './apply/slot-applier.js';
import { authReport } from './auth/auth-report.js';
import { SlotPreparer } from './apply/preparation.js';
import type { RightsTable } from './auth/auth-table.js';
import { type KeyChange, keyChangesAt, type KeyChangesQuery } from './history/key-changes.js';
import { compactPage, systemCompactedThrough } from './history/compactor.js';
import { HistoryLayer, HistoryRecords } from './history/history-buffer.js';
import { BackwardHistoryPage } from './history/history-backward.js';
import { entryAt, pageForward } from './history/history-reader.js';
import { journalPage } from './journal/journal-page.js';
import { hashKeys, type KeysHash, type KeysHashQuery } from './kv/keys-hash.js';
import { NO_REVISION, revisionAt } from './history/revision-at.js';
import { scanState } from './kv/scan.js';
import { jobsPage } from './queue/jobs-page.js';
import { loadQueues } from './queue/load-queues.js';
import { asText } from './queue/queue-keys.js';
import type { QueueTable } from './queue/queue-table.js';
import { keyStringRangeOf } from './kv/key-range.js';
import { entryOf } from './kv/kv-record.js';
import { DEFAULT_STATE_OPTIONS, type KvStateOptions } from './kv-state-options.js';
import { type SnapshotExtent, StateSnapshot } from './snapshot/snapshot.js';
import { discardGenerations, type InstallTarget, StateInstaller } from './snapshot/snapshot-installer.js';
import { type LoadedState, scrubState, loadStateSteps, type Tables } from './persistence/state-loader.js';
import {
  flushKey,
  MARKERS_KEPT,
  type Retention,
  sealFlush,
  sealStateHead,
  STATE_HEAD_KEY,
  type StateHead,
} from './persistence/state-records.js';
import { type FrozenState, inPages, operationsOf } from './persistence/frozen-state.js';

const REPLACED = 'the state was replaced during the read, which must begin again';

export class KvState implements StateMachine {
  durableThrough: Slot;

  private readonly queue = new SerialQueue();
  private readonly preparation = new SlotPreparer();
  model: StateModel;
  slotApplier: SlotApplier;
  /** Number of the last flush written. */
  private flush: number;
  private lastGeneration: number;
  /** The head that was written last. */
  diskHead: StateHead;
  private compacting = false;
  /** The revisions up to which nothing is left to remove from disk: for all keys, and for the system keyspace. */
  private compacted = NOT_COMPACTED;
  private watched = false;
  private frozen: FrozenState | null = null;
  /** The error that prevents flushing until a reload. */
  private poison: Error | null = null;
  /** The error that prevents applying and flushing until a reload, because memory may hold a partial slot. */
  private broken: Error | null = null;
  /** Incremented when the whole state is replaced. This invalidates any install that began earlier. */
  private epoch = 0;

  constructor(
    readonly store: OrderedStore,
    loaded: LoadedState,
    private readonly options: KvStateOptions = DEFAULT_STATE_OPTIONS,
  ) {
    this.model = new StateModel(store, loaded, options);
    this.slotApplier = new SlotApplier(this.model, options);
    this.flush = loaded.flush;
    this.lastGeneration = loaded.lastGeneration;
    this.diskHead = loaded.head;
    this.durableThrough = loaded.head.appliedThrough;
    this.discardOtherGenerations();
  }

  get compactRevision(): Revision {
    return this.model.compactRevision;
  }

  compactRevisionOf(range: Pick<ScanRequest, 'from' | 'to'>): Revision {
    return this.model.compactRevisionOf(keyStringRangeOf(range));
  }

  get marks(): HistoryMarks {
    const { others, programs } = this.model.space.meters;
    return { others: others.marks, programs: programs.marks };
  }

  get retention(): Retention {
    return this.model.retention;
  }

  get appliedThrough(): Slot {
    return this.model.appliedThrough;
  }

  get revision(): Revision {
    return this.model.revision;
  }

  get clusterMs(): ClusterMs {
    return this.model.clusterMs;
  }

  get leader(): LeaderBallot {
    return this.model.leader;
  }

  get stateHash(): string {
    return this.model.runningHash.toString();
  }

  /** The current number of keys. */
  get keys(): number {
    return this.model.space.keys;
  }

  /** The slot, revision and hash of the state on disk. */
  get durable(): { readonly slot: Slot; readonly revision: Revision; readonly stateHash: string } {
    const { appliedThrough: slot, revision, runningHash } = this.diskHead;
    return { slot, revision, stateHash: runningHash.toString() };
  }

  /** Hash of the contents at appliedThrough, independent of their order, 16 hex digits. */
  get contentHash(): string {
    return this.model.contentHash().toString();
  }

  get configurations(): readonly ConfigurationAt[] {
    return this.model.configurations;
  }

  get dirtyKeys(): number {
    const { space, tables } = this.model;
    let size = Math.max(space.writeBack.dirtyKeys, space.history.size);
    for (const { dirtySize } of tables.all) size += dirtySize;
    return size;
  }

  get dirtyBytes(): number {
    return this.model.space.writeBack.activeBytes;
  }

  prepare(value: Value, done: Done<void>): boolean {
    return this.preparation.prepare(this.model, value, done);
  }

  readsRanges(command: Uint8Array): boolean {
    return readsRanges(command);
  }

  foresee(command: Uint8Array, done: (refusal: CommandResult | null) => void): void {
    this.preparation.foresee(this.slotApplier.commands, command, done);
  }

  /** @param lastRevision skips the commands after the one that created this revision. Replicas never pass it. */
  apply(slot: Slot, value: Value, lastRevision?: Revision): readonly CommandResult[] {
    if (slot !== this.appliedThrough + 1)
      throw new Error(`S6: slot ${slot} applied after ${this.appliedThrough}`);
    if (this.broken !== null) throw this.broken;
    const { batch, ranges } = this.preparation.take(value);
    try {
      return this.slotApplier.apply(slot, value, batch, ranges, lastRevision);
    } catch (thrown) {
      // A record is corrupt, or apply has a bug. The slot may be partially applied, so it must not be flushed.
      const error = asApplyError(
        thrown,
        { slot, value, index: this.slotApplier.commandIndex },
        this.model.rights,
      );
      this.broken = asStoreError(error);
      throw error;
    }
  }

  get(key: Uint8Array): Entry | null {
    const record = this.model.space.lookup(keyText(key));
    return record === null ? null : entryOf(key, record);
  }

  getAt({ key, revision }: GetRequest, done: Done<Entry | null>): void {
    this.read(entryAt(this.model, key, revision), done);
  }

  scan(request: ScanRequest, done: Done<ScanPage>): void {
    this.read(scanState(this.model, request, this.options.countedKeys), done);
  }

  /** Hashes all keys with their values. */
  hashKeys(query: KeysHashQuery, done: Done<KeysHash>): void {
    run(this.store, hashKeys(this.model, query), this.failIfReplaced(done, true));
  }

  /** Also works for the compact revision itself, if possible. The result is null if the changes are unavailable. */
  keyChangesAt(query: KeyChangesQuery, done: Done<readonly KeyChange[] | null>): void {
    this.read(keyChangesAt(this.model, query), done);
  }

  history(query: HistoryQuery, done: Done<HistoryPage>): void {
    this.read(pageForward(this.model, query, this.options.nearEvents), done);
  }

  historyBack(query: HistoryBackQuery, done: Done<HistoryPage>): void {
    this.read(new BackwardHistoryPage(this.model, query).read(this.options.nearEvents), done);
  }

  revisionAt(request: RevisionAtRequest, now: ClockReading, done: Done<RevisionAt>): void {
    const end = this.failIfReplaced(done, true);
    revisionAt(this.model, request, now).then(
      (found) => end(null, found),
      (error: Error) => end(error, NO_REVISION),
    );
  }

  leases({ lease, after }: LeasesRequest): LeasesPage {
    return this.model.leases.page(lease, after, this.model.clusterMs, this.model.revision);
  }

  journal(request: JournalRequest, done: Done<JournalPage>): void {
    this.read(journalPage(this.model, request), done);
  }

  journals(request: JournalsRequest): JournalsPage {
    return journalsPage(this.model.journals, request, this.revision);
  }

  jobs(request: JobsRequest): JobsPage | null {
    return jobsPage(this.model, request);
  }

  /** Returns and resets the long polls to wake, as keys built by `waitsFor()`. */
  takeJobNews(isWanted: boolean): Iterable<string> | null {
    return this.model.queues.takeWakeups(isWanted);
  }

  presenceOf(queue: string, worker: string): Presence {
    const { queues } = this.model;
    const found = queues.get(asText(queue))?.workers.get(asText(worker));
    const hasMeaning = this.model.levelAt(this.model.appliedThrough + 1) >= STRICT_QUEUES_LEVEL;
    if (!hasMeaning || found === undefined || !found.isRegistered || found.concurrency === 0) return 'absent';
    return found.isOffline ? 'offline' : 'online';
  }

  queuesToTend(moment: ClockReading, isWanted: ScheduleFilter = () => true): DueQueueWork {
    return this.model.queues.timers.nextRound(moment, this.model.space, isWanted);
  }

  surplusOfJournals(nowMs: ClusterMs, prefixes?: readonly string[]): Iterable<JournalSurplus> {
    return this.model.journals.surplus(nowMs, prefixes);
  }

  get rights(): Rights {
    return this.model.rights;
  }

  /** The passwords, and the keys that verify logins. */
  get logins(): Pick<RightsTable, 'loginKeys' | 'passwordOf'> {
    return this.model.rights;
  }

  refusalOf(needs: () => readonly RequiredPermission[], token: TokenId, wallMs: number): Refusal | null {
    return this.model.judge.refusalOf(needs, token, wallMs);
  }

  auth(token: TokenId, wallMs: number, list: boolean): AuthReport {
    return authReport(this.model, token, wallMs, list);
  }

  get hasLeases(): boolean {
    return this.model.leases.size > 0;
  }

  dueLeases(nowMs: ClusterMs, max: number): readonly LeaseId[] {
    return this.model.leases.due(nowMs, max);
  }

  watchRevisions(wanted: boolean): void {
    this.watched = wanted;
    this.model.space.watchRevisions(wanted);
  }

  takeRevisions(): readonly TakenRevision[] {
    return this.model.space.takeRevisions();
  }

  freeze(): Slot {
    if (this.frozen === null && this.broken === null) {
      const { space } = this.model;
      const head = this.model.head(this.diskHead);
      const layer = space.writeBack.freeze();
      this.preparation.foresight.onFreeze(space.writeBack.active);
      const history = space.history.freeze();
      const tables = this.model.tables.all.map((table) => table.takeChanges(this.flush + 1));
      this.frozen = { head, layer, history, tables };
    }
    return this.frozen?.head.appliedThrough ?? this.durableThrough;
  }

  writeFrozen(done: Done<void>): void {
    this.inTurn(this.flushFrozen(), (error) => {
      if (error === null) this.compactMore();
      done(error, undefined);
    });
  }

  openSnapshot(done: Done<SnapshotReader>): void {
    this.openDurable('all', done);
  }

  /** Flushes the state and opens a reader of it. For a state without a log, as in a recovery. */
  openFlushed(extent: SnapshotExtent, done: Done<SnapshotReader>): void {
    this.inTurn(this.flushedSnapshot(extent), done);
  }

  private *flushedSnapshot(extent: SnapshotExtent): Steps<StateSnapshot> {
    yield* this.flushFrozen();
    if (this.appliedThrough !== this.durableThrough) {
      this.freeze();
      yield* this.flushFrozen();
    }
    return new StateSnapshot(this.store, extent);
  }

  /**
   * Opens a reader of the on-disk state. It does not flush, because a flush could put the state ahead of its log.
   * Recently applied slots are therefore missing (see durableThrough).
   */
  openDurable(extent: SnapshotExtent, done: Done<StateSnapshot>): void {
    this.queue.run((release) => {
      let snapshot: StateSnapshot;
      let failure = this.broken ?? this.poison;
      try {
        if (failure === null) snapshot = new StateSnapshot(this.store, extent);
      } catch (error) {
        failure = asStoreError(error);
      }
      release();
      this.store.defer(() => done(failure, snapshot));
    });
  }

  createInstaller(): SnapshotInstaller {
    this.lastGeneration += 1;
    const { epoch } = this;
    const target: InstallTarget = {
      store: this.store,
      commit: (head, tables, done) => this.inTurn(this.commit(epoch, head, tables), done),
    };
    return new StateInstaller(target, this.lastGeneration);
  }

  /**
   * Reads the whole state on disk, page by page, and compares it with its content hash. Errors: StoreError
   * damaged; the state must then be replaced by a snapshot, or dropped.
   */
  scrub(done: Done<void>, pause?: (resume: () => void) => void): void {
    scrubState(this.store, done, pause);
  }

  reload(done: Done<void>): void {
    this.inTurn(this.reopen(), done);
  }

  private *reopen(): Steps {
    const { store } = this;
    const failure =
      (yield* failureOf((done) => store.close(done))) ?? (yield* failureOf((done) => store.open(done)));
    // A database with a corrupt state is still open. Only an install, which replaces the whole state, may write to it.
    this.poison = isDamage(failure) ? null : failure;
    if (this.poison !== null) throw this.poison;
    try {
      if (failure !== null) throw failure;
      this.adopt(yield* loadStateSteps(store));
    } catch (error) {
      this.broken = asStoreError(error);
      throw error;
    }
  }

  close(done: Done<void>): void {
    this.queue.run((release) => {
      this.poison ??= new StoreError('closed', 'the state is closed');
      this.store.close((error) => {
        release();
        done(error, undefined);
      });
    });
  }

  private read<T>(steps: Steps<T>, done: Done<T>): void {
    run(this.store, steps, this.failIfReplaced(done));
  }

  /** Runs steps that write, or that must not overlap with a write. */
  private inTurn<T>(steps: Steps<T>, done: Done<T>): void {
    runInSerialQueue(this.queue, this.store, steps, done);
  }

  /**
   * If the state was replaced during a read, missing records were removed and do not indicate corruption. A read that
   * opens readers as it goes (`opensReaders`) may have seen part of each state, so it always fails.
   */
  private failIfReplaced<T>(done: Done<T>, opensReaders = false): Done<T> {
    const { epoch } = this;
    return (error, result) => {
      const isReplaced = epoch !== this.epoch && (opensReaders || error instanceof StoreError);
      done(isReplaced ? new KvdError('KVD_UNAVAILABLE', REPLACED) : error, result);
    };
  }

  private adopt(loaded: LoadedState): void {
    this.model = new StateModel(this.store, loaded, this.options);
    this.slotApplier = new SlotApplier(this.model, this.options);
    this.preparation.clear();
    this.model.space.watchRevisions(this.watched);
    this.diskHead = loaded.head;
    this.compacting = false;
    this.compacted = NOT_COMPACTED;
    this.flush = loaded.flush;
    this.lastGeneration = Math.max(loaded.lastGeneration, this.lastGeneration);
    this.durableThrough = loaded.head.appliedThrough;
    this.frozen = null;
    this.poison = null;
    this.broken = null;
    this.epoch += 1;
    this.discardOtherGenerations();
  }

  /** Writes the frozen state. Must run in the serial queue. */
  private *flushFrozen(): Steps {
    const { frozen } = this;
    const poison = this.broken ?? this.poison;
    if (poison !== null) throw poison;
    if (frozen === null) return;
    const flushed = this.diskHead.revision;
    const { keepsHistory = true } = this.options;
    const past = keepsHistory ? frozen.history : new HistoryLayer();
    const history = new HistoryRecords(past, this.flush + 1, flushed, this.model.spans);
    const headAfter = (): StateHead => {
      const { kept, programsFrom } = this.diskHead;
      const hash = kept.hash.clone();
      hash.add(history.hash);
      return { ...frozen.head, programsFrom, kept: { ...kept, records: kept.records + history.count, hash } };
    };
    const ops = operationsOf(frozen, history, flushed, this.model.space.writeBack);
    yield* wait((done) => this.writePages(inPages(ops), headAfter, done));
    this.model.space.writeBack.thaw();
    this.model.space.history.thaw();
    this.durableThrough = frozen.head.appliedThrough;
    this.frozen = null;
  }

  writeHead(head: StateHead, ops: readonly StoreOp[], done: Done<void>): void {
    this.writePages([ops], () => head, done);
  }

  /**
   * Writes one synced batch: `pages`, then the head, which is known only after the pages have been generated, and the
   * flush marker. Must run in the serial queue, so that nothing changes while the pages are generated.
   */
  private writePages(
    pages: Iterable<readonly StoreOp[]>,
    headAfter: () => StateHead,
    done: Done<void>,
  ): void {
    const number = this.flush + 1;
    let head = this.diskHead;
    function* all(): Generator<readonly StoreOp[]> {
      let records = 1;
      for (const page of pages) {
        records += page.length;
        yield page;
      }
      head = headAfter();
      const last: StoreOp[] = [
        { key: STATE_HEAD_KEY, value: sealStateHead(number, head) },
        { key: flushKey(number), value: sealFlush(number, head.appliedThrough, records) },
      ];
      if (number > MARKERS_KEPT) last.push({ key: flushKey(number - MARKERS_KEPT), value: null });
      yield last;
    }
    this.store.batchOf(all(), (error) => {
      if (error === null) {
        this.flush = number;
        this.diskHead = head;
      } else this.poison = asStoreError(error);
      done(this.poison, undefined);
    });
  }

  /** Switches to the installed generation in one batch. The old generation is removed later. (S10) */
  private *commit(epoch: number, head: StateHead, tables: Tables): Steps {
    if (epoch !== this.epoch)
      throw new StoreError('closed', 'the state was replaced during the installation');
    if (this.poison !== null) throw this.poison;
    yield* wait((done) => this.writeHead(head, [], done));
    try {
      const queues = yield* wait<QueueTable>((done) => loadQueues(this.store, head.generation, done));
      this.adopt({ head, flush: this.flush, tables, queues, lastGeneration: head.generation });
    } catch (error) {
      this.broken = asStoreError(error);
      throw error;
    }
  }

  /**
   * Removes compacted history from disk one page at a time, each in its own batch between flushes. It uses the compact
   * revisions on disk, not those that have been applied but not yet flushed.
   */
  compactMore(): void {
    const { all, programs } = this.compacted;
    const isDone =
      all === this.diskHead.compactRevision && programs === systemCompactedThrough(this.diskHead);
    if (this.compacting || isDone) return;
    this.compacting = true;
    const { epoch } = this;
    this.inTurn(this.compactNext(epoch), (error) => {
      if (epoch !== this.epoch) return;
      this.compacting = false;
      if (isDamage(error)) this.broken = error;
      if (error === null) this.compactMore();
    });
  }

  private *compactNext(epoch: number): Steps {
    if (epoch !== this.epoch) return;
    const refused = this.broken ?? this.poison;
    if (refused !== null) throw refused;
    const head = this.diskHead;
    const systemKeysOnly = this.compacted.all === head.compactRevision;
    const page = yield* compactPage(this.model, head, this.flush + 1, systemKeysOnly);
    if (epoch !== this.epoch) return;
    if (page.isLast)
      this.compacted = systemKeysOnly
        ? { ...this.compacted, programs: systemCompactedThrough(head) }
        : { ...this.compacted, all: head.compactRevision };
    const after = { ...head, ...page.head };
    if (page.ops.length > 0) return yield* wait((done) => this.writeHead(after, page.ops, done));
    // The next write persists this.
    this.diskHead = after;
    // Under load the sweep is deferred to a later round, because it is more efficient in large batches.
    if (this.frozen === null && this.dirtyKeys === 0) this.store.sweep();
  }

  /** Removes generations that an install replaced or left behind. */
  private discardOtherGenerations(): void {
    const { generation } = this.model;
    discardGenerations(this.store, 0, generation - 1);
    // Higher generations belong to installs that were aborted, or that a later install has invalidated (epoch).
    discardGenerations(this.store, generation + 1, this.lastGeneration);
  }
}

const NOT_COMPACTED = { all: -1, programs: -1 };

function isDamage(error: Error | null): boolean {
  return error instanceof StoreError && error.kind === 'damaged';
}
