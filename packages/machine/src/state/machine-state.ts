/**
 * Presents an application's machine to the log as its StateMachine port. The state on disk is the latest snapshot, and
 * a flush writes a new one.
 *
 * The state has two parts: the metadata, and the machine. Loading a snapshot always replaces the metadata, but restores
 * the machine only if that is behind. Replay then passes over the commands that the machine has. So a machine with
 * storage of its own is neither restored nor replayed at a start, and no machine ever goes back.
 */
import {
  type Done,
  type LeaderBallot,
  type SnapshotInstaller,
  type SnapshotReader,
  SnapshotRefusedError,
  type StateMachine,
} from '@kvd/log';
import { type ConfigurationAt, memberOf, type Slot, type Value } from '@kvd/paxos';
import { type ClusterMs, KvdError, messageOf, PAGE_BYTES_MAX } from '@kvd/protocol/base';
import { StoreError } from '@kvd/storage';
import type { Machine } from '../machine.js';
import type { MachineOptions, MachinePorts, ReadableFile } from '../ports.js';
import type { Group } from '../wire.js';
import type { IdTable } from './id-table.js';
import { inBlocks, MachineDriver, MachineError } from './machine-driver.js';
import { EMPTY_HEAD, type Head, Metadata } from './metadata.js';
import { OutcomeJournal } from './outcome-journal.js';
import { type OutcomeListener, SlotApplier } from './slot-applier.js';
import {
  captureMetadata,
  encodeSnapshot,
  readBlocks,
  readMachineBytes,
  readMetadata,
} from './snapshot-file.js';
import { SnapshotSchedule } from './snapshot-schedule.js';
import { type Complete, SnapshotStore } from './snapshot-store.js';

const APPLY_SLICE_MS = 10;

/** A snapshot that was captured, and is not on disk yet. */
interface CapturedSnapshot {
  readonly head: Head;
  readonly blocks: AsyncIterable<Uint8Array>;
  readonly machineBlocks: AsyncGenerator<Uint8Array>;
  /** The outcomes in the journal's files before this one are in the snapshot. */
  readonly journalFile: number;
}

export class MachineState implements StateMachine {
  metadata = new Metadata();
  readonly driver: MachineDriver;
  readonly schedule: SnapshotSchedule;
  /** The latest intact snapshot. */
  stored: { readonly name: string; readonly head: Head; wasSent: boolean } | null = null;
  /** Why the last snapshot could not be written, or ''. */
  snapshotError = '';
  // The replica sets these two.
  listenerOf: (group: Group) => OutcomeListener | null = () => null;
  onFailure: (error: MachineError) => void = () => undefined;
  private readonly store: SnapshotStore;
  private readonly journal: OutcomeJournal;
  private applier: SlotApplier;
  /** The tables that reloads have replaced, until the metadata has caught up with the machine. */
  private readonly earlierIds: IdTable[] = [];
  private unfinishedSlot: Generator<void, readonly boolean[]> | null = null;
  private captured: CapturedSnapshot | null = null;
  /** What the replay is based on (needsSnapshot). */
  private base: 'snapshot' | 'nothing' | 'damaged-snapshot' | 'snapshot-before-joining' = 'nothing';
  private isInitialMember = false;
  /** How much longer applying may run before it yields, and when the current call reaches that limit. */
  private sliceLeftMs = 0;
  private sliceEndMs = 0;
  /** Writing and loading snapshots run one at a time, in this queue. */
  private queue = Promise.resolve();
  /** Incremented to cancel the writing of a snapshot. */
  private generation = 0;
  private isClosed = false;

  constructor(
    machine: Machine,
    private readonly options: MachineOptions,
    private readonly ports: MachinePorts,
  ) {
    this.driver = new MachineDriver(machine, ports.files);
    this.schedule = new SnapshotSchedule(options.snapshotSlots, ports.steadyMs);
    this.store = new SnapshotStore(ports.files, this.complete);
    this.journal = new OutcomeJournal(ports.files);
    this.applier = this.createApplier();
  }

  async open(): Promise<void> {
    await this.driver.recover();
    if (this.driver.hasOwnStorage) await this.journal.recover();
    // A machine need not store the index of a rejected command, and a start must not restore it for that.
    await this.load(this.driver.hasOwnStorage ? 'changedIndex' : 'index');
    if (this.isStoredBeforeJoining) this.base = 'snapshot-before-joining';
  }

  /** Resolves when the machine is no longer in use. */
  close(): Promise<void> {
    this.isClosed = true;
    this.cancelWork();
    return this.queue;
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

  /** The machine's state cannot be hashed, so replicas compare only how many commands they have applied. */
  get stateHash(): string {
    return this.index.toString(16).padStart(16, '0');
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

  /**
   * Rule: a replica applies commands of an older version than its program's only on top of a snapshot that it has stored
   *   as a member or with this program, or as an initial member that has never stored one.
   * Why safe: a version ends only when every member has a snapshot of all its commands (version-manager.ts). So the
   *   commands that follow a member's snapshot are of the version in effect, whose rules the program still has. Any
   *   other replica may have missed the end of a version.
   */
  get needsSnapshot(): boolean {
    return (
      this.isRestoring ||
      (!this.mayReplayOlderVersions && this.version > 0 && this.version < this.driver.version)
    );
  }

  private get mayReplayOlderVersions(): boolean {
    return this.base === 'snapshot' || (this.base === 'nothing' && this.isInitialMember);
  }

  private get isStoredBeforeJoining(): boolean {
    return this.stored !== null && !this.isMemberAt(this.stored.head);
  }

  private isMemberAt({ configurations }: Head): boolean {
    const latest = configurations.at(-1);
    return (
      latest !== undefined && memberOf(latest.configuration, this.ports.log.recovered.identity) !== undefined
    );
  }

  /** A snapshot from before the first version would count as a base for a replay of all versions (needsSnapshot). */
  private get mayCapture(): boolean {
    return this.version > 0 && !this.needsSnapshot;
  }

  get needsFlush(): boolean {
    const { head } = this.metadata;
    if (this.isClosed || this.unfinishedSlot !== null || this.driver.index > head.index || !this.mayCapture)
      return false;
    // The last two cases let a later version of the program recover without a peer.
    return this.schedule.isDue(
      this.durableThrough < head.preparedSlot ||
        !this.mayReplayOlderVersions ||
        (this.isStoredBeforeJoining && this.isMemberAt(head)),
    );
  }

  // Applying

  apply(slot: Slot, value: Value): readonly boolean[] | null {
    if (slot !== this.appliedThrough + 1)
      throw new Error(`S6: slot ${slot} applied after ${this.appliedThrough}`);
    if (slot === 1 && value.type === 'configuration')
      this.isInitialMember = memberOf(value.configuration, this.ports.log.recovered.identity) !== undefined;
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
    this.schedule.onApplied(value);
    if (this.earlierIds.length === 0 || this.index < this.driver.index) return;
    this.earlierIds.length = 0;
    this.journal.recovered.clear();
  }

  private createApplier(): SlotApplier {
    const { metadata, driver, journal, earlierIds } = this;
    return new SlotApplier({
      metadata,
      driver,
      journal,
      earlierIds,
      listenerOf: (group) => this.listenerOf(group),
      shouldYield: () => this.ports.steadyMs() >= this.sliceEndMs,
    });
  }

  // Writing a snapshot

  freeze(): Slot {
    this.schedule.restart();
    try {
      const machineBlocks = inBlocks(
        this.driver.snapshot(),
        this.options.snapshotBlockBytes ?? PAGE_BYTES_MAX,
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
      };
    } catch (error) {
      this.onFailure(error as MachineError);
    }
    return this.appliedThrough;
  }

  writeFrozen(done: Done<void>): void {
    const { captured, generation } = this;
    this.captured = null;
    if (captured !== null)
      this.complete(
        this.enqueue(() => this.write(captured, generation)),
        done,
      );
  }

  /** A failure of the disk leaves the state in memory intact. So the log only sees that nothing has become durable. */
  private async write(captured: CapturedSnapshot, generation: number): Promise<void> {
    try {
      const { name, bytes } = await this.store.write(captured.blocks);
      this.stored = { name, head: captured.head, wasSent: false };
      this.base = 'snapshot';
      this.snapshotError = '';
      this.schedule.onStored(bytes);
      await this.store.removeOlder();
      if (this.driver.hasOwnStorage) await this.journal.removeBefore(captured.journalFile);
    } catch (error) {
      if (error instanceof MachineError) throw error;
      await release(captured);
      if (generation !== this.generation) return;
      this.schedule.onFailure();
      this.snapshotError = messageOf(error);
      this.ports.trace.event('error', 'snapshot-write-failed', { error: this.snapshotError });
    }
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
    if (this.isStoredBeforeJoining && stored.head.version < this.driver.version)
      throw new SnapshotRefusedError('only the snapshot of a member is sure to cover an earlier version');
    const onFailure = (error: unknown): never => {
      // The state in memory is intact, and replaces the file.
      if (this.stored === stored) this.stored = null;
      this.schedule.isWanted = true;
      throw new KvdError('KVD_UNAVAILABLE', `${stored.name}: ${messageOf(error)}`);
    };
    return this.store.createReader(
      await this.ports.files.open(stored.name).catch(onFailure),
      stored.head,
      onFailure,
    );
  }

  createInstaller(): SnapshotInstaller {
    return this.store.createInstaller((draft) => {
      this.cancelWork();
      return this.enqueue(async () => {
        await this.store.commit(draft);
        await this.load();
        if (this.stored === null) throw new StoreError('damaged', 'the snapshot was damaged on this disk');
        await this.store.removeOlder();
      });
    });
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
      const metadata = await readMetadata(file);
      this.driver.requireVersion(metadata.head.version);
      if (this.driver.index < metadata.head[required]) await this.restore(file, metadata.head);
      this.adopt(metadata, 'snapshot');
      this.stored = { name, head: { ...metadata.head }, wasSent: false };
      this.schedule.onStored(file.size);
    } catch (error) {
      if (!(error instanceof StoreError && error.kind === 'damaged')) throw error;
      this.ports.trace.event('error', 'snapshot-read-failed', { error: `${name}: ${error.message}` });
      this.adopt(new Metadata(), 'damaged-snapshot');
    } finally {
      await file.close();
    }
  }

  private async restore(file: ReadableFile, { index, version }: Head): Promise<void> {
    // The first pass only verifies, so that a damaged snapshot leaves the machine as it is.
    const blocks = this.untilCanceled(readBlocks(file));
    while ((await blocks.next()).done !== true);
    await this.driver.restore(this.untilCanceled(readMachineBytes(file)), { index, version });
  }

  private adopt(metadata: Metadata, base: MachineState['base']): void {
    this.earlierIds.push(this.metadata.ids);
    this.metadata = metadata;
    this.base = base;
    this.stored = null;
    this.unfinishedSlot = null;
    this.applier = this.createApplier();
    this.schedule.restart();
  }

  // Asynchronous work

  private enqueue(work: () => Promise<void>): Promise<void> {
    const result = this.queue.then(work);
    this.queue = result.catch(() => undefined);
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
      if (this.isClosed || (generation ?? this.generation) !== this.generation)
        throw new StoreError('closed', 'the snapshot is no longer needed');
      yield item;
    }
  }

  private readonly complete: Complete = (work, done) => {
    work.then(
      (result) => done(null, result),
      (error: Error) =>
        error instanceof MachineError ? this.onFailure(error) : done(error, undefined as never),
    );
  };
}

/** Ends the iteration of a snapshot early. It is begun first, because the `finally` of a generator runs only then. */
async function release({ machineBlocks }: CapturedSnapshot): Promise<void> {
  await Promise.allSettled([machineBlocks.next(), machineBlocks.return(undefined)]);
}
