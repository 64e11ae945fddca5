/**
 * Presents an application's machine to the log as its StateMachine port. Each of its snapshots is a full one.
 *
 * The state has two parts: the metadata, and the machine. Loading a snapshot always replaces the metadata, but restores
 * the machine only if that is behind. Replay then passes over the commands that the machine has. So a machine with
 * storage of its own is neither restored nor replayed at a start, and only a machine that has diverged goes back.
 */
import {
  type Done,
  type LeaderBallot,
  type SnapshotInstaller,
  type SnapshotReader,
  SnapshotRefusedError,
  type StateMachine,
} from '@kvd/log-core';
import type { ConfigurationAt, Slot, Value } from '@kvd/paxos';
import { type ClusterMs, KvdError, messageOf, PAGE_BYTES_MAX } from '@kvd/protocol/base';
import { isDamage, StoreError } from '@kvd/storage';
import type { Machine } from '../machine.js';
import type { DraftFile, MachineOptions, MachinePorts, ReadableFile } from '../ports.js';
import { iterateUntilAborted } from '../until-aborted.js';
import type { Group } from '../wire.js';
import { type CapturedPages, CommandIndex, type IndexedFile } from './command-index.js';
import type { IdTable } from './id-table.js';
import { type EncodedTimer, inBlocks, MachineDriver, MachineError } from './machine-driver.js';
import { EMPTY_HEAD, type Head, Metadata } from './metadata.js';
import { OutcomeJournal } from './outcome-journal.js';
import { type ReplayBase, ReplayGuard } from './replay-guard.js';
import { ScavengePacer } from './scavenge-pacer.js';
import { SESSION_IDLE_MS } from './sessions.js';
import { type OutcomeListener, SlotApplier } from './slot-applier.js';
import {
  type BlockPosition,
  captureMetadata,
  encodeSnapshot,
  readBlocks,
  readMachineBytes,
  readMetadata,
} from './snapshot-file.js';
import { type MemberRank, SnapshotSchedule } from './snapshot-schedule.js';
import { type Complete, SnapshotStore } from './snapshot-store.js';

const APPLY_SLICE_MS = 10;

/** A snapshot that was captured, and is not on disk yet. */
interface CapturedSnapshot {
  readonly head: Head;
  readonly blocks: AsyncIterable<Uint8Array>;
  readonly machineBlocks: AsyncIterableIterator<Uint8Array>;
  /** The outcomes in the journal's files before this one are in the snapshot. */
  readonly journalFile: number;
  readonly pages: CapturedPages;
}

interface StoredSnapshot {
  readonly name: string;
  readonly head: Head;
  wasSent: boolean;
}

export class MachineState implements StateMachine {
  metadata = new Metadata();
  readonly driver: MachineDriver;
  readonly schedule: SnapshotSchedule;
  readonly commands: CommandIndex;
  readonly guard: ReplayGuard;
  readonly sessionIdleMs: number;
  /** The latest intact snapshot. */
  stored: StoredSnapshot | null = null;
  /** What was wrong with the last snapshot, until another has replaced it. */
  private snapshotDamage = '';
  /** Why the last snapshot could not be written, or ''. */
  snapshotError = '';
  // The replica sets these three.
  /** True if the next snapshot from a peer must replace the machine, whatever its index. */
  hasDiverged = false;
  listenerOf: (group: Group) => OutcomeListener | null = () => null;
  onFailure: (error: MachineError) => void = () => undefined;
  private readonly store: SnapshotStore;
  private readonly journal: OutcomeJournal;
  private readonly pacer = new ScavengePacer();
  private applier: SlotApplier;
  /** The tables that reloads have replaced, until the metadata has caught up with the machine. */
  private readonly earlierIds: IdTable[] = [];
  private unfinishedSlot: Generator<void, readonly boolean[]> | null = null;
  private captured: CapturedSnapshot | null = null;
  /** How much longer applying may run before it yields, and when the current call reaches that limit. */
  private sliceLeftMs = 0;
  private sliceEndMs = 0;
  /** Writing and loading snapshots run one at a time, in this queue. */
  private queue = Promise.resolve();
  /** Incremented to cancel the writing of a snapshot. */
  private generation = 0;
  private isClosed = false;
  private readonly snapshotAbandoned = new AbortController();
  private hasHashFailed = false;

  constructor(
    machine: Machine,
    private readonly options: MachineOptions,
    private readonly ports: MachinePorts,
  ) {
    this.driver = new MachineDriver(machine, ports.files);
    this.schedule = new SnapshotSchedule(options.snapshotSlots, ports, () => this.rank);
    this.commands = new CommandIndex(ports.files, {
      onRepaired: (reason) => {
        ports.trace.event('warn', 'file-damaged', { reason });
        ports.listeners?.onRepair?.('history', reason);
      },
      onLost: (reason) => {
        ports.trace.event('warn', 'file-damaged', { reason });
        ports.listeners?.onHistoryLost?.(reason);
      },
    });
    this.guard = new ReplayGuard(ports.log.recovered.identity, this.driver.version);
    this.sessionIdleMs = options.sessionIdleMs ?? SESSION_IDLE_MS;
    this.store = new SnapshotStore(ports.files, this.complete);
    this.journal = new OutcomeJournal(ports.files);
    this.applier = this.createApplier();
  }

  async open(): Promise<void> {
    await this.driver.recover();
    if (this.driver.hasOwnStorage) await this.journal.recover();
    // A machine need not store the index of a rejected command, and a start must not restore it for that.
    await this.load(this.driver.hasOwnStorage ? 'changedIndex' : 'index');
    if (this.isStoredBeforeJoining) this.guard.base = 'snapshot-before-joining';
  }

  /** Resolves when the machine is no longer in use. */
  close(): Promise<void> {
    this.isClosed = true;
    this.cancelWork();
    return this.queue;
  }

  /** Makes close() stop waiting for the machine, unless that is writing to storage which the next start will use. */
  abandon(): void {
    this.snapshotAbandoned.abort();
    if (!this.driver.hasOwnStorage) this.driver.abandoned.abort();
  }

  get appliedThrough(): Slot {
    return this.metadata.head.slot;
  }

  get durableThrough(): Slot {
    return (this.stored?.head ?? EMPTY_HEAD).slot;
  }

  get clusterMs(): ClusterMs {
    return this.metadata.head.clusterMs;
  }

  get leader(): LeaderBallot {
    return this.metadata.head.leader;
  }

  get configurations(): readonly ConfigurationAt[] {
    return this.metadata.head.configurations;
  }

  /** Before there is a hash chain, replicas compare only how many commands they have applied. */
  get stateHash(): string {
    return this.metadata.history?.toString() ?? this.index.toString(16).padStart(16, '0');
  }

  hashContents(): string | null {
    const { index, version, preparedVersion } = this.metadata.head;
    // A machine with its own storage may have been migrated already, in an earlier process.
    if (!this.isAtSlotBoundary || version === 0 || preparedVersion > version) return null;
    try {
      const hash = this.driver.hash({ index, version });
      this.hasHashFailed = false;
      return hash;
    } catch (error) {
      // All replicas call it at the same index, and must not stop together for it.
      if (!this.hasHashFailed) this.ports.onWarning?.(`${messageOf(error)}; the state is not compared`);
      this.ports.trace.event('error', 'hash-failed', { error: messageOf(error) });
      this.hasHashFailed = true;
      return null;
    }
  }

  nextTimer(): EncodedTimer | null {
    try {
      return this.driver.nextTimer();
    } catch (error) {
      this.onFailure(error as MachineError);
      return null;
    }
  }

  /** True if the machine has exactly the commands of the slots through appliedThrough, and may be called. */
  get isAtSlotBoundary(): boolean {
    const isMachineAhead = this.driver.index > this.index || this.driver.migratedVersion > this.version;
    return !this.isClosed && this.unfinishedSlot === null && !this.isRestoring && !isMachineAhead;
  }

  /** True while the state has a shape that the program has dropped, as in a new cluster or an old backup. */
  get awaitsMigration(): boolean {
    return this.driver.hasMigrations && this.version < this.driver.oldestVersion;
  }

  /** The last command that the machine has. Unlike `index`, it does not go back when the metadata is reloaded. */
  get machineIndex(): number {
    return Math.max(this.index, this.driver.index);
  }

  get index(): number {
    return this.metadata.head.index;
  }

  get version(): number {
    return this.metadata.head.version;
  }

  get isRestoring(): boolean {
    return this.driver.isRestoring;
  }

  get persistsOnApply(): boolean {
    return this.driver.hasOwnStorage;
  }

  get needsPeerSnapshot(): boolean {
    return this.isRestoring || !this.guard.mayApply(this.version);
  }

  private get isStoredBeforeJoining(): boolean {
    return this.stored !== null && !this.guard.isMemberIn(this.stored.head.configurations);
  }

  private get rank(): MemberRank {
    const members = (this.configurations.at(-1)?.configuration.members ?? []).filter(
      ({ role }) => role !== 'witness',
    );
    const { replicaId } = this.ports.log.recovered.identity;
    return { rank: members.findIndex((member) => member.replicaId === replicaId), members: members.length };
  }

  /** A snapshot from before the first version would count as a base for a replay of all versions (replay-guard.ts). */
  private get mayCapture(): boolean {
    return (
      this.version > 0 &&
      !this.needsPeerSnapshot &&
      !this.guard.wasRemoved(this.stored?.head, this.metadata.head)
    );
  }

  get isSnapshotDue(): boolean {
    const { head } = this.metadata;
    if (!this.isAtSlotBoundary || !this.mayCapture) return false;
    // The last two cases let a later version of the program recover without a peer.
    return this.schedule.isDue(
      this.durableThrough < head.preparedSlot ||
        !this.guard.isBaseSafe ||
        (this.isStoredBeforeJoining && this.guard.isMemberIn(head.configurations)),
    );
  }

  // Applying

  apply(slot: Slot, value: Value): readonly boolean[] | null {
    if (slot !== this.appliedThrough + 1)
      throw new Error(`S6: slot ${slot} applied after ${this.appliedThrough}`);
    this.guard.onApplying(slot, value);
    this.unfinishedSlot ??= this.applier.apply(slot, value);
    if (this.sliceLeftMs <= 0) this.sliceLeftMs = this.options.applySliceMs ?? APPLY_SLICE_MS;
    this.sliceEndMs = this.ports.steadyMs() + this.sliceLeftMs;
    try {
      const step = this.unfinishedSlot.next();
      this.sliceLeftMs = this.sliceEndMs - this.ports.steadyMs();
      if (step.done !== true) return null;
      this.onSlotFinished(value);
      return step.value;
    } catch (cause) {
      this.onFailure(
        cause instanceof MachineError ? cause : new MachineError(`slot ${slot} cannot be applied`, { cause }),
      );
      return null;
    }
  }

  private onSlotFinished(value: Value): void {
    this.unfinishedSlot = null;
    this.schedule.onApplied(value, this.applier.addedIds);
    if (value.type === 'batch') this.pacer.onBatch(value.bytes.length);
    if (this.earlierIds.length === 0 || this.index < this.driver.index) return;
    this.earlierIds.length = 0;
    this.journal.recovered.clear();
  }

  private createApplier(): SlotApplier {
    const { metadata, driver, commands, sessionIdleMs, journal, earlierIds } = this;
    return new SlotApplier({
      metadata,
      driver,
      commands,
      sessionIdleMs,
      journal,
      earlierIds,
      listenerOf: (group) => this.listenerOf(group),
      shouldYield: () => this.ports.steadyMs() >= this.sliceEndMs,
    });
  }

  // Writing a snapshot

  captureSnapshot(): Slot {
    const { index, version, preparedSlot } = this.metadata.head;
    this.schedule.restart(this.durableThrough < preparedSlot);
    try {
      const machineBlocks = iterateUntilAborted(
        inBlocks(this.driver.snapshot({ index, version }), this.options.snapshotBlockBytes ?? PAGE_BYTES_MAX),
        this.snapshotAbandoned.signal,
      );
      const blocks = this.untilCanceled(
        encodeSnapshot(captureMetadata(this.metadata), machineBlocks),
        this.generation,
      );
      this.captured = {
        head: { ...this.metadata.head },
        blocks,
        machineBlocks,
        journalFile: this.journal.rotate(),
        pages: this.commands.capture(this.appliedThrough),
      };
    } catch (error) {
      this.onSnapshotFailed(error);
    }
    return this.appliedThrough;
  }

  persistSnapshot(done: Done<void>): void {
    const { captured, generation } = this;
    this.captured = null;
    this.complete(
      captured === null ? Promise.resolve() : this.enqueue(() => this.write(captured, generation)),
      done,
    );
  }

  /** A failure of the disk or the machine leaves the state in memory intact. So the log only sees that nothing has become durable. */
  private async write(captured: CapturedSnapshot, generation: number): Promise<void> {
    try {
      const onStored = await this.commands.write(captured.pages);
      const { name, bytes } = await this.store.write(captured.blocks, () => this.checkWanted(generation));
      onStored();
      this.onSnapshotStored({ name, head: captured.head, wasSent: false }, bytes);
      this.guard.base = 'snapshot';
      this.snapshotError = '';
      await this.store.removeOlder();
      if (this.driver.hasOwnStorage) await this.journal.removeBefore(captured.journalFile);
    } catch (error) {
      await release(captured);
      if (generation === this.generation) this.onSnapshotFailed(error);
    }
    // The next snapshot tries again.
    await this.commands.tidy().catch(() => undefined);
  }

  private onSnapshotFailed(error: unknown): void {
    this.schedule.onFailure();
    this.snapshotError = messageOf(error);
    this.ports.trace.event('error', 'snapshot-write-failed', { error: this.snapshotError });
    // Such a program can do nothing before the upgrade, which needs this snapshot.
    if (error instanceof MachineError && this.awaitsMigration) this.onFailure(error);
  }

  // Transferring and loading a snapshot

  openSnapshot(done: Done<SnapshotReader>): void {
    this.complete(this.openReader(), done);
  }

  private async openReader(): Promise<SnapshotReader> {
    const { stored } = this;
    if (stored === null && !this.mayCapture)
      throw new SnapshotRefusedError('this replica has no state to offer yet');
    // A peer refuses a snapshot that its own log has passed, and asks again. So a repeated request causes a newer one.
    if (stored === null || stored.wasSent) this.schedule.isWanted = true;
    if (stored === null) throw new KvdError('KVD_UNAVAILABLE', 'the first snapshot is being written');
    stored.wasSent = true;
    const onFailure = (error: unknown): never => {
      this.onSnapshotUnreadable(stored, error);
      throw new KvdError('KVD_UNAVAILABLE', `${stored.name}: ${messageOf(error)}`);
    };
    return this.store.createReader(
      await this.ports.files.open(stored.name).catch(onFailure),
      stored.head,
      onFailure,
    );
  }

  /** The state in memory is intact, and replaces the file. */
  onSnapshotUnreadable(stored: StoredSnapshot, error: unknown): void {
    if (this.stored !== stored) return;
    this.stored = null;
    this.schedule.isWanted = true;
    if (isDamage(error)) this.onSnapshotDamaged(stored.name, error);
  }

  private onSnapshotDamaged(name: string, { message }: StoreError): void {
    this.snapshotDamage = `the file ${name} is damaged: ${message}`;
    this.ports.trace.event('warn', 'file-damaged', { reason: this.snapshotDamage });
  }

  private onSnapshotStored(stored: StoredSnapshot, bytes: number): void {
    this.stored = stored;
    this.schedule.onStored(bytes);
    if (this.snapshotDamage !== '') this.ports.listeners?.onRepair?.('state', this.snapshotDamage);
    this.snapshotDamage = '';
  }

  /** See CommandIndex.scrubAfter(). A repair must not overlap with the removal of files. */
  async scrubIndexAfter(slot: Slot): Promise<Slot | null> {
    return this.enqueue(async () => (this.isClosed ? null : this.commands.scrubAfter(slot)));
  }

  createInstaller(): SnapshotInstaller {
    return this.store.createInstaller(
      (head) => this.guard.mayInstall(head),
      (draft, onStored) => {
        this.cancelWork();
        // Only the restore waits for the machine, whose snapshot() may still be running.
        const storing = this.commit(draft).then(onStored);
        storing.catch(() => undefined);
        return this.enqueue(() => storing.then(() => this.install()));
      },
    );
  }

  private async commit(draft: DraftFile): Promise<void> {
    // After a crash, the peer's metadata must not seem to confirm a machine that has diverged.
    if (this.hasDiverged) await Promise.all([this.driver.discard(), this.journal.clear()]);
    await this.store.commit(draft);
  }

  private async install(): Promise<void> {
    await this.load();
    if (this.stored === null) throw new StoreError('damaged', 'the snapshot was damaged on this disk');
    this.hasDiverged = false;
    this.commands.trim(this.appliedThrough, this.appliedThrough);
    await this.store.removeOlder();
    await this.commands.tidy();
  }

  reload(done: Done<void>): void {
    this.cancelWork();
    this.complete(
      this.enqueue(() => this.load()),
      done,
    );
  }

  /**
   * Continues from the latest snapshot, or from the beginning if there is none or it is damaged. The machine is restored
   * if it is behind the snapshot's `required`.
   */
  private async load(required: 'index' | 'changedIndex' = 'index'): Promise<void> {
    const name = await this.store.findLatest();
    if (name === null) return this.adopt(new Metadata(), 'nothing');
    const file = await this.ports.files.open(name);
    try {
      const { metadata, end } = await readMetadata(file);
      const { driver } = this;
      const { head } = metadata;
      driver.requireVersion(head.version);
      const chain = await this.commands.readChain(head.slot);
      if (driver.index < head[required] || (driver.index <= head.index && driver.mayJustHaveMigrated(head)))
        await this.restore(file, end, head);
      this.adopt(metadata, 'snapshot', chain);
      this.onSnapshotStored({ name, head: { ...head }, wasSent: false }, file.size);
    } catch (error) {
      if (!isDamage(error)) throw error;
      this.onSnapshotDamaged(name, error);
      this.ports.trace.event('error', 'snapshot-read-failed', { error: `${name}: ${error.message}` });
      this.adopt(new Metadata(), 'damaged-snapshot');
    } finally {
      await file.close();
    }
  }

  private async restore(file: ReadableFile, from: BlockPosition, { index, version }: Head): Promise<void> {
    // The first pass only verifies, so that a damaged snapshot leaves the machine as it is.
    const blocks = this.untilCanceled(readBlocks(file, from));
    while ((await blocks.next()).done !== true);
    await this.driver.restore(this.untilCanceled(readMachineBytes(file, from)), { index, version });
  }

  private adopt(metadata: Metadata, base: ReplayBase, chain: readonly IndexedFile[] = []): void {
    this.earlierIds.push(this.metadata.ids);
    this.metadata = metadata;
    this.guard.base = base;
    this.commands.reset(metadata.head, chain);
    this.stored = null;
    this.unfinishedSlot = null;
    this.applier = this.createApplier();
    this.schedule.restart(true);
  }

  // Asynchronous work

  private enqueue<T>(work: () => Promise<T>): Promise<T> {
    const result = this.queue.then(work);
    this.queue = result.then(
      () => undefined,
      () => undefined,
    );
    return result;
  }

  private cancelWork(): void {
    const { captured } = this;
    this.generation += 1;
    this.captured = null;
    if (captured !== null) void this.enqueue(() => release(captured));
  }

  /** Fails once the state is closed, or the given generation has ended. */
  private async *untilCanceled<T>(items: AsyncIterable<T>, generation?: number): AsyncGenerator<T> {
    for await (const item of items) {
      this.checkWanted(generation);
      yield item;
    }
  }

  private checkWanted(generation = this.generation): void {
    if (this.isClosed || generation !== this.generation)
      throw new StoreError('closed', 'the snapshot is no longer needed');
  }

  private readonly complete: Complete = (work, done) => {
    work.then(
      (result) => done(null, result),
      (error: Error) =>
        error instanceof MachineError && !this.isClosed
          ? this.onFailure(error)
          : done(error, undefined as never),
    );
  };
}

/** Ends the iteration of a snapshot early. It is begun first, because the `finally` of a generator runs only then. */
async function release({ machineBlocks }: CapturedSnapshot): Promise<void> {
  await Promise.allSettled([machineBlocks.next(), machineBlocks.return?.()]);
}
