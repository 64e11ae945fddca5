/**
 * Presents an application's machine to the log as its StateMachine port. The state has two parts: the metadata, and the
 * machine. This class applies slots to both, and leaves snapshots to snapshot-writer.ts and snapshot-loader.ts.
 */
import type {
  ContentHash,
  Done,
  LeaderBallot,
  LogSlots,
  SnapshotInstaller,
  SnapshotReader,
  StateDigest,
  StateMachine,
} from '@kvd/log-core';
import type { ConfigurationAt, Slot, Value } from '@kvd/paxos';
import { type ClusterMs, messageOf } from '@kvd/protocol';
import type { Machine } from '../machine.js';
import type { MachineOptions, MachinePorts } from '../ports.js';
import { ApplyJournal } from '../outcomes/apply-journal.js';
import { CommandIndex } from '../command-index/command-index.js';
import { RecentEvents } from '../events/published-events.js';
import { from } from '../outcomes/index-set.js';
import { InitialSnapshot } from '../snapshots/initial-snapshot.js';
import { type EncodedTimer, MachineDriver, MachineError } from '../driver/machine-driver.js';
import { AgreedHash } from './agreed-hash.js';
import { Metadata } from '../metadata/metadata.js';
import { Contradiction, OutcomeLedger } from '../outcomes/outcome-ledger.js';
import { type ReplayBase, ReplayGuard } from '../metadata/replay-guard.js';
import { logReachesMachine, recoverOutbox } from './outbox-recovery.js';
import { type Callers, SlotApplier } from './slot-applier.js';
import { SnapshotLoader } from '../snapshots/snapshot-loader.js';
import { SnapshotQueue } from '../snapshots/snapshot-queue.js';
import { type MemberRank, SnapshotSchedule } from '../snapshots/snapshot-schedule.js';
import { SnapshotStore } from '../snapshots/snapshot-store.js';
import { SnapshotWriter } from '../snapshots/snapshot-writer.js';
import type { StateParts } from '../snapshots/state-parts.js';

const APPLY_SLICE_MS = 10;
/** An hour at 100 commands a second fits if each has up to 2 KiB with its events. */
const RETAIN_BYTES_WITH_EVENTS = 1024 * 1024 * 1024;

export class MachineState implements StateMachine, StateParts {
  metadata = new Metadata();
  readonly driver: MachineDriver;
  readonly commands: CommandIndex;
  readonly journal: ApplyJournal;
  readonly outcomes: OutcomeLedger;
  readonly agreedHash: AgreedHash;
  readonly guard: ReplayGuard;
  readonly schedule: SnapshotSchedule;
  readonly snapshots: SnapshotStore;
  readonly queue: SnapshotQueue;
  readonly writer: SnapshotWriter;
  readonly loader: SnapshotLoader;
  readonly initial: InitialSnapshot;
  readonly recentEvents = new RecentEvents();
  private hasHashFailed = false;
  private applier: SlotApplier = new SlotApplier(this);
  /** What reloads have replaced, until the metadata has caught up with the machine. */
  readonly earlier: Metadata[] = [];
  private unfinishedSlot: Generator<void, readonly boolean[]> | null = null;
  /** The ledger has been given the outcomes that the index has of the commands before this one. */
  private expectedTo = 0;
  /** The last slot that the log had at the start. Null once a later one has been applied. */
  private lastRecoveredSlot: Slot | null;
  /** How much longer applying may run before it yields, and when the current call reaches that limit. */
  private sliceLeftMs = 0;
  private sliceEndMs = 0;

  constructor(
    machine: Machine,
    readonly options: MachineOptions,
    readonly ports: MachinePorts,
    readonly callers: Callers,
    private readonly slots: () => Pick<LogSlots, 'durableChosenThrough'>,
    readonly settleOutcomes: (index: number) => Promise<void>,
    private readonly onFailure: (error: MachineError) => void,
  ) {
    this.driver = new MachineDriver(machine, ports.files);
    this.schedule = new SnapshotSchedule(options.snapshotSlots, ports, () => this.rank);
    this.journal = new ApplyJournal(ports.files, this.driver.hasOwnStorage ? this.driver.outbox : null);
    this.outcomes = new OutcomeLedger(this.journal, this.driver.hasOwnStorage);
    const { accepted, chosenThrough, configurations, identity } = ports.log.recovered;
    this.lastRecoveredSlot = accepted.reduce((last, { slot }) => Math.max(last, slot), chosenThrough);
    this.commands = new CommandIndex(ports.files, this.outcomes, (reason, isRepaired) => {
      ports.trace.event('warn', 'file-damaged', { reason });
      if (isRepaired) ports.listeners?.onRepair?.('history', reason);
    });
    this.agreedHash = new AgreedHash(ports.files);
    this.guard = new ReplayGuard(identity, this.driver);
    this.guard.onMembers(configurations.at(-1)?.configuration.members ?? []);
    this.queue = new SnapshotQueue(onFailure);
    this.snapshots = new SnapshotStore(ports, this.queue, this.schedule);
    this.writer = new SnapshotWriter(this, (error) => {
      // A program that awaits a migration can do nothing before the upgrade, which needs this snapshot.
      if (this.awaitsMigration) onFailure(error);
    });
    this.loader = new SnapshotLoader(this, this.writer, (metadata, base) => this.adopt(metadata, base));
    this.initial = new InitialSnapshot(this, this.loader, this.writer);
  }

  async open(): Promise<void> {
    await this.driver.recover();
    await this.commands.open(Number.POSITIVE_INFINITY);
    await this.outcomes.recover();
    if (this.driver.hasHash) await this.agreedHash.recover();
    let isLagging = await this.isDurableIndexLagging();
    recoverOutbox(this);
    // Nothing tells which state a machine in memory is in. One with storage need not store the index of a rejected command.
    await this.loader.load(this.driver.hasOwnStorage && !isLagging ? 'changedIndex' : 'always');
    const { outbox } = this.driver;
    const mayReplay = outbox.isIncomplete && (await logReachesMachine(this));
    isLagging ||= mayReplay === true;
    if (mayReplay === true && this.snapshots.latest !== null) await this.loader.load('always');
    const mayRebuild = this.ports.log.recovered.truncatedThrough === 0 && this.options.hasLostLog !== true;
    if (this.snapshots.latest === null) await this.initial.open({ isLagging, mayRebuild });
    // Only a peer's snapshot can help. A machine that is ahead of the log is left for recovery-check.ts to refuse.
    if (outbox.isIncomplete && mayReplay !== false) this.driver.distrust();
    if (this.isStoredBeforeJoining) this.guard.base = 'snapshot-before-joining';
  }

  /**
   * Rule: a machine whose durableIndex() precedes a command that it has accepted is restored from a snapshot.
   * Why: it may have that command's changes without its index, and would apply it twice. A correct machine reports the same after
   *   its storage has lost the command, so it is not refused. A restore is right in both cases.
   */
  private async isDurableIndexLagging(): Promise<boolean> {
    const { hasOwnStorage, isRestoring, index } = this.driver;
    if (!hasOwnStorage || isRestoring || !(await this.journal.hasChangeAfter(index))) return false;
    this.ports.onWarning?.(
      `durableIndex() is ${index}, although the machine has accepted later commands, so it is rebuilt from a snapshot. Unless its storage has lost them, make it store the index together with each command's changes`,
    );
    return true;
  }

  /** Resolves when the machine is no longer in use. */
  close(): Promise<void> {
    const { queue, commands } = this;
    // The retained commands then stay readable even if the snapshot is lost before the next start.
    if (!queue.isClosed && this.retainBytes > 0)
      commands.flushAll(this.appliedThrough).catch(() => undefined);
    queue.isClosed = true;
    this.outcomes.flush();
    this.writer.cancel();
    return queue.idle.then(async () => {
      this.journal.rotate();
      await Promise.all([commands.changes.idle, this.outcomes.writes.idle, this.agreedHash.writes.idle]);
    });
  }

  /** Makes close() stop waiting for the machine, unless that is writing to storage which the next start will use. */
  abandon(): void {
    this.writer.abandoned.abort();
    if (!this.driver.hasOwnStorage) this.driver.abandoned.abort();
  }

  get retainBytes(): number {
    return this.options.retainBytes ?? (this.driver.outbox.isUsed ? RETAIN_BYTES_WITH_EVENTS : 0);
  }

  get appliedThrough(): Slot {
    return this.metadata.head.slot;
  }

  get durableThrough(): Slot {
    return this.snapshots.slot;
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
    return this.metadata.chain?.toString() ?? this.index.toString(16).padStart(16, '0');
  }

  hashContents(isLatestSlot: boolean): ContentHash {
    if (!this.driver.hasHash || !this.isFounded) return { type: 'none' };
    const { index, version, preparedVersion } = this.metadata.head;
    // In an earlier process, a later slot may have migrated a machine with its own storage.
    if (!this.isAtSlotBoundary || (preparedVersion > version && !isLatestSlot))
      return { type: 'unavailable' };
    try {
      const hex = this.driver.hash({ index, version });
      this.hasHashFailed = false;
      return hex === null ? { type: 'none' } : { type: 'computed', hex };
    } catch (error) {
      // All replicas call hash() at the same index, and must not stop together for it.
      if (!this.hasHashFailed) {
        this.ports.onWarning?.(`${messageOf(error)}; the state is not compared`);
        this.ports.trace.event('error', 'hash-failed', { error: messageOf(error) });
      }
      this.hasHashFailed = true;
      return { type: 'unavailable' };
    }
  }

  onAgreed(slot: Slot, index: number, digest: StateDigest): void {
    if (!this.queue.isClosed) this.agreedHash.onAgreed(slot, index, digest);
  }

  /** Called after the slot of the agreed hash. Only commands that this process has applied are checked. @throws MachineError */
  private checkAgreedHash(): void {
    const { driver, index, stateHash: chain } = this;
    const hash = driver.baseIndex < index ? this.hashContents(true) : null;
    const error = this.agreedHash.contradictionOf({
      chain,
      contents: hash?.type === 'computed' ? hash.hex : null,
    });
    if (error !== null) throw error;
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
    return !this.queue.isClosed && this.unfinishedSlot === null && !this.isRestoring && !isMachineAhead;
  }

  /** True while the state has a shape that the program has dropped, as in a new cluster or an old backup. */
  private get awaitsMigration(): boolean {
    return this.driver.hasMigrations && this.version < this.driver.oldestVersion;
  }

  /** The last command that the machine has. Unlike `index`, it does not go back when the metadata is reloaded. */
  get machineIndex(): number {
    return Math.max(this.index, this.driver.index);
  }

  /** The version whose shape the machine has. Null before the first, and while the machine may be past a change that the metadata awaits. */
  get machineVersion(): number | null {
    const { index, version, preparedVersion } = this.metadata.head;
    if (version === 0 || (this.driver.index > index && preparedVersion > version)) return null;
    return Math.max(version, this.driver.migratedVersion);
  }

  get index(): number {
    return this.metadata.head.index;
  }

  get version(): number {
    return this.metadata.head.version;
  }

  /** True once the cluster has its first version and its initial state. */
  get isFounded(): boolean {
    return this.metadata.head.version > 0 && !this.metadata.isFounding;
  }

  /** True if the machine has a state of this cluster, in a shape that the program knows. */
  get isUsable(): boolean {
    return this.isFounded && !this.isRestoring && !this.awaitsMigration;
  }

  get isRestoring(): boolean {
    return this.driver.isRestoring;
  }

  get persistsOnApply(): boolean {
    return this.driver.hasOwnStorage;
  }

  get needsPeerSnapshot(): boolean {
    return (
      this.driver.isRestoring || this.initial.isAwaited || !this.guard.mayApply(this.metadata.head.version)
    );
  }

  private get isStoredBeforeJoining(): boolean {
    const { latest } = this.snapshots;
    return latest !== null && !this.guard.isMemberIn(latest.head.configurations);
  }

  private get rank(): MemberRank {
    const members = (this.configurations.at(-1)?.configuration.members ?? []).filter(
      ({ role }) => role !== 'witness',
    );
    const { replicaId } = this.ports.log.recovered.identity;
    return { rank: members.findIndex((member) => member.replicaId === replicaId), members: members.length };
  }

  /** A snapshot from before the first version would count as a base for a replay of all versions (replay-guard.ts). */
  get mayCapture(): boolean {
    return (
      this.isFounded &&
      !this.needsPeerSnapshot &&
      !this.guard.wasRemoved(this.snapshots.latest?.head, this.metadata.head)
    );
  }

  get isSnapshotDue(): boolean {
    return !this.schedule.isPostponed && this.needsSnapshot;
  }

  get needsSnapshot(): boolean {
    const { head } = this.metadata;
    // The last two cases let a later version of the program recover without a peer.
    const isRequired =
      this.snapshots.slot < head.preparedSlot ||
      !this.guard.isBaseSafe ||
      (this.isStoredBeforeJoining && this.guard.isMemberIn(head.configurations));
    if (!this.schedule.isDue(isRequired)) return false;
    if (!this.isAtSlotBoundary || !this.mayCapture || this.initial.isWriting) return false;
    // A replay that the agreed hash has yet to confirm must not become the base of later ones.
    return head.slot >= Math.min(this.agreedHash.last.slot, this.ports.log.recovered.chosenThrough);
  }

  // Applying

  /** A replay of slots that the index has needs their outcomes, to compare them with the machine's (O2). */
  prepare(_value: Value, done: Done<void>): boolean {
    const { commands, metadata } = this;
    if (!commands.isAhead(metadata.head.slot) || this.expectedTo > metadata.nextIndex) return true;
    const first = metadata.nextIndex;
    this.expectedTo = Number.POSITIVE_INFINITY;
    const loading = commands.outcomesIn(from(first)).then(({ outcomes, end }) => {
      this.outcomes.agreed.fillFrom(outcomes, { first, end });
      if (metadata === this.metadata) this.expectedTo = end;
    });
    // An unreadable index must not stop the replay. The peers still compare its outcomes.
    this.queue.complete(
      loading.catch(() => undefined),
      done,
    );
    return false;
  }

  apply(slot: Slot, value: Value): readonly boolean[] | null {
    if (slot !== this.metadata.head.slot + 1)
      throw new Error(`S6: slot ${slot} applied after ${this.appliedThrough}`);
    this.guard.onApplying(slot, value);
    // If the disk has lost the end of the log, the indexes that follow may now mean other commands.
    if (this.lastRecoveredSlot !== null && slot > this.lastRecoveredSlot) {
      this.lastRecoveredSlot = null;
      this.outcomes.forgetAfter(this.machineIndex);
    }
    if (this.unfinishedSlot === null && slot > this.slots().durableChosenThrough)
      this.journal.appendChosen(slot, value);
    this.unfinishedSlot ??= this.applier.apply(slot, value);
    if (this.sliceLeftMs <= 0) this.sliceLeftMs = this.options.applySliceMs ?? APPLY_SLICE_MS;
    this.sliceEndMs = this.ports.monotonicMs() + this.sliceLeftMs;
    try {
      const step = this.unfinishedSlot.next();
      if (step.done !== true) return null;
      this.onSlotFinished(value);
      return step.value;
    } catch (cause) {
      // The machine's own storage has those commands now, and the next start would not apply them again.
      if (cause instanceof Contradiction) void this.queue.run(() => this.driver.discard());
      this.onFailure(
        cause instanceof MachineError ? cause : new MachineError(`slot ${slot} cannot be applied`, { cause }),
      );
      return null;
    } finally {
      // After a transaction that has failed, the driver's index has gone back.
      if (this.driver.hasOwnStorage)
        this.journal.writeChangedIndex(Math.min(this.metadata.head.changedIndex, this.driver.index));
    }
  }

  private onSlotFinished(value: Value): void {
    this.unfinishedSlot = null;
    if (this.metadata.head.slot === this.agreedHash.last.slot) this.checkAgreedHash();
    this.schedule.onApplied(value);
    if (this.earlier.length === 0 || this.index < this.driver.index) return;
    if (this.appliedThrough < this.ports.log.recovered.chosenThrough) return;
    this.earlier.length = 0;
    this.journal.forgetRecovered();
  }

  shouldYield(): boolean {
    this.sliceLeftMs = this.sliceEndMs - this.ports.monotonicMs();
    return this.sliceLeftMs <= 0;
  }

  // Snapshots

  captureSnapshot(): Slot {
    // A replica that stops asks although no snapshot is due.
    if (!this.initial.isWriting) this.writer.capture(this.metadata);
    return this.appliedThrough;
  }

  persistSnapshot(done: Done<void>): void {
    this.writer.persist(done);
  }

  openSnapshot(done: Done<SnapshotReader>): void {
    this.queue.complete(this.snapshots.openReader(this.mayCapture), done);
  }

  createInstaller(): SnapshotInstaller {
    return this.loader.createInstaller();
  }

  reload(done: Done<void>): void {
    this.writer.cancel();
    const loading = this.queue.run(() => this.loader.load());
    this.queue.complete(loading, done);
  }

  private adopt(metadata: Metadata, base: ReplayBase): void {
    this.earlier.push(this.metadata);
    this.metadata = metadata;
    this.unfinishedSlot = null;
    this.expectedTo = 0;
    this.recentEvents.clear();
    this.driver.outbox.dropThrough(metadata.publishedIndex);
    this.initial.onLoaded();
    // The machine will get these commands again, and its program may have been corrected.
    this.outcomes.votes.delete(from(this.machineIndex + 1));
    this.applier = new SlotApplier(this);
    this.guard.base = base;
    this.commands.continueFrom(metadata.head);
    this.snapshots.latest = null;
    this.schedule.restart(true);
  }
}
