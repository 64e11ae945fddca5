/**
 * Manages this replica's state (the data that results from applying the log) for the replica's main loop. It
 * connects the parts that apply slots, transfer snapshots, truncate the log and compare digests, and repairs the state.
 *
 * The state becomes "distrusted" if reading, writing or applying fails, or if its hash differs from the majority's. It
 * is then repaired by a reload from disk or by a peer's snapshot (state-trust.ts). Meanwhile the replica serves nothing
 * and does not lead, but it still votes, because its log is independent of the state.
 *
 * A witness is a member that votes but keeps no state. Safety rules of PROTOCOL.md that are cited here:
 * - S9: the log is truncated only behind the state that is on disk.
 * - S10: a snapshot replaces the state atomically.
 * - S12: replicas that applied the same slots have the same state.
 */
import type { ChosenEntry, PaxosNode, RecoveredLog, ReplicaId, Slot } from '@kvd/paxos';
import { KvdError, messageOf } from '@kvd/protocol';
import type { LogOptions, LogPorts } from '../api.js';
import { GapGuard } from '../log/gap-guard.js';
import type { LogRepairer } from '../log/log-repairer.js';
import { LogKeeper } from './log-keeper.js';
import type { LogDriver } from '../log/log-driver.js';
import { LogWindow } from '../log/log-window.js';
import { Retention } from '../log/retention.js';
import type { ReplicaContext } from '../replica-context.js';
import { Applier, type ApplierHandler } from './applier.js';
import type { Divergence } from './digest-voting.js';
import { DivergenceDetector } from './divergence-detector.js';
import { SNAPSHOT_TIMEOUT_MS, SnapshotTransfers } from './snapshot-transfers.js';
import { TrustKeeper } from './trust-keeper.js';
import type { PeerMessage } from '../wire/peer-messages.js';
import type { MembershipManager } from '../membership/membership.js';
import type { Tracer } from '../tracer.js';
import { durableThrough } from './durable-through.js';

/** The interval between attempts to repair the state. */
const REPAIR_EVERY_MS = 1000;
/**
 * The interval while the replica is stuck, which means that applying one slot keeps throwing (state-trust.ts). Each
 * attempt reloads the state, and few succeed.
 */
const STUCK_REPAIR_EVERY_MS = 5000;
/** If a reloaded state fails again within this time, a peer's snapshot is preferred to another reload. */
const RELOAD_PROBATION_MS = 60_000;

export interface StateManagerDependencies
  extends Pick<
    ReplicaContext,
    | 'identity'
    | 'options'
    | 'ports'
    | 'service'
    | 'tracer'
    | 'node'
    | 'logDriver'
    | 'neighbors'
    | 'versions'
    | 'traffic'
    | 'isStopped'
    | 'toTicks'
  > {
  /** `heldThrough`: all voters other than witnesses have every chosen value through this slot on disk. */
  readonly membership: Pick<MembershipManager, 'heldThrough' | 'progress' | 'wantsProposalPause'>;
  readonly repairer: Pick<LogRepairer, 'read' | 'lostThrough'>;
  /** Called after a slot was applied. */
  readonly onApplied: (entry: ChosenEntry, results: readonly unknown[]) => void;
  /** Called when the slots through `slot` were skipped by installing a snapshot. */
  readonly onSkipped: (slot: Slot) => void;
  /** Called with the error that made the state distrusted, or with null when it is trusted again. */
  readonly onTrustChanged: (error: Error | null, divergence?: Divergence) => void;
  /** Tells the main loop that an asynchronous operation has completed. */
  readonly onProgress: () => void;
}

export class StateManager {
  readonly trust: TrustKeeper;
  readonly applier: Applier;
  readonly logKeeper: LogKeeper;
  readonly divergence: DivergenceDetector;
  readonly snapshots: SnapshotTransfers;
  private readonly retention: Retention;
  private readonly gapGuard: GapGuard;
  /** The number of ticks on which a repair of the distrusted state was possible. */
  private repairTicks = 0;

  private readonly options: LogOptions;
  private readonly ports: LogPorts;
  private readonly node: PaxosNode;
  private readonly driver: LogDriver;
  private readonly tracer: Tracer;

  constructor(private readonly deps: StateManagerDependencies) {
    const { options, ports, node, logDriver, service } = deps;
    const { state } = ports;
    this.options = options;
    this.ports = ports;
    this.node = node;
    this.driver = logDriver;
    this.tracer = deps.tracer;
    const trust = new TrustKeeper(deps);
    this.trust = trust;
    this.divergence = new DivergenceDetector({
      ...deps,
      trust,
      hasUsableState: () => options.witness !== true && !this.applier.isPaused && !this.isBehindLog,
      onDiverged: (divergence) => this.onDiverged(divergence),
    });
    const handler: ApplierHandler = {
      onApplied: (entry, results) => this.onApplied(entry, results),
      onAppliedAsync: () => deps.onProgress(),
      yieldThen: (task) =>
        this.ports.endOfTurn(() => {
          if (!this.deps.isStopped()) task();
        }),
      onStateBehindLog: () => this.snapshots.requestFromAnyPeer(),
      onStateFailure: (error) => this.onFailure(error),
      persistChosenThrough: () => node.step({ type: 'persist-chosen-through' }),
      onCaptured: () => this.retention.onSnapshot(),
      onSnapshotWrite: () => ports.listeners?.onStateWork?.('snapshot'),
    };
    this.applier = new Applier(
      state,
      deps.repairer,
      logDriver,
      options.tickMs,
      handler,
      options.snapshotIntervalMs,
      options.applyRecordsPerTurn,
    );
    this.retention = new Retention(
      state,
      new LogWindow(options.snapshotSlots, options.retentionBytes),
      () => service.retainFrom(),
      deps.toTicks(SNAPSHOT_TIMEOUT_MS),
    );
    this.gapGuard = new GapGuard(deps, () => !trust.isLogSuspect && this.logKeeper.truncator.hasReadHistory);
    const shared = { ...deps, trust, applier: this.applier, retention: this.retention };
    this.snapshots = new SnapshotTransfers(shared, {
      maySend: () => trust.isTrusted && options.witness !== true,
      mayReceive: () => !trust.isOffline,
      isAgreed: (slot) => trust.isAgreed(slot),
      divergence: () => trust.divergence,
      onUnreadable: (error) => this.onSnapshotUnreadable(error),
      whyUnwanted: (slot) =>
        slot < (trust.divergence?.slot ?? 0) ? 'the snapshot is older than the divergence' : '',
      delaysInstall: (slot, configurations) => this.gapGuard.delaysInstall(slot, configurations),
      beforeInstall: (slot) => this.pauseIfInstallable(slot),
      // The log continues from the snapshot while the state is being loaded, however long that takes. So no peer has
      // to retain those slots, and this replica votes meanwhile.
      onStored: (slot, configurations, from) => {
        this.logKeeper.continueLogFrom(slot, configurations, from);
        trust.dispatch({ type: 'snapshot-stored', slot });
        handler.yieldThen(() => deps.onProgress());
      },
      onInstalled: (slot, isAgreed) => this.onSnapshotInstalled(slot, isAgreed),
      onAborted: (reason, whileInstalling) => this.onSnapshotAborted(reason, whileInstalling),
    });
    this.logKeeper = new LogKeeper({
      ...shared,
      snapshotNeedsFrom: () => this.snapshots.sender.logNeededFrom,
    });
  }

  /**
   * True if the slots that the state needs next are truncated, damaged or of no use to it, so only a peer's snapshot can help. Never
   * true for a witness, which votes but keeps no state.
   */
  get isBehindLog(): boolean {
    const { state } = this.ports;
    if (state.needsPeerSnapshot === true || this.applier.damage !== null) return true;
    return !this.options.witness && state.appliedThrough < this.driver.truncatedThrough;
  }

  /** True while the state is being loaded from a peer's snapshot that has arrived completely. */
  get isLoadingSnapshot(): boolean {
    return this.snapshots.receiver.active && this.trust.current.unloadedSnapshot !== null;
  }

  /** Through this slot the replica has every chosen value on its disk. */
  get durableThrough(): Slot {
    const { state } = this.ports;
    const through = durableThrough(this.trust.isTrusted, state, this.driver);
    return this.applier.damage === null ? through : Math.min(through, state.durableThrough);
  }

  // Driven by the replica

  tick(): void {
    this.trust.dispatch({ type: 'tick' });
    this.snapshots.tickBackoff();
    this.applier.tick();
    this.divergence.tick();
    this.snapshots.sender.tick();
    this.retention.tick();
    this.snapshots.receiver.tick();
    this.repair();
    if (this.trust.isTrusted && !this.driver.hasFailed) this.logKeeper.tick();
  }

  close(): void {
    if (this.trust.isTrusted && !this.driver.hasFailed) this.logKeeper.truncator.markHistory(1);
    this.snapshots.abortAll('stopping');
  }

  onPeerMessage(from: ReplicaId, message: PeerMessage): void {
    switch (message.type) {
      case 'fetch':
        return this.retention.onLogFetch(from, message.fromSlot);
      case 'cut':
      case 'chosen':
        return this.gapGuard.onFetchResponse(from, message);
      // A heartbeat carries the leader's verdict on the digests, and both kinds of heartbeat response carry their sender's.
      case 'heartbeat':
        return this.divergence.onHeartbeat(message.digest);
      case 'heartbeat-answer':
      case 'eager-answer':
        return this.divergence.poller.onResponse(from, message.digest);
      default:
        return this.snapshots.onPeerMessage(from, message);
    }
  }

  // Snapshots

  /** Pauses applying and returns '' if the snapshot may be installed. Otherwise returns the reason why not. */
  private pauseIfInstallable(slot: Slot): string {
    const refusal = this.whyNotInstallable(slot);
    if (refusal !== '') return refusal;
    try {
      if (this.options.witness !== true) this.trust.dispatch({ type: 'copy-begun' });
      if (this.trust.isLogSuspect) this.trust.dispatch({ type: 'log-diverged', through: slot });
    } catch (error) {
      return messageOf(error);
    }
    this.applier.pause();
    return '';
  }

  /**
   * Why a snapshot at `slot` may not be installed, or '' if it may.
   *
   * Rule: it must be newer than a trusted state, and the log must still hold every slot above it. (S9)
   * Why safe: a distrusted state may move backward, because the log restores what came after the snapshot. Where the
   *   log is truncated, nothing would restore it: the slots in between may be in no other state, and all other replicas
   *   assume that we have them.
   */
  whyNotInstallable(slot: Slot): string {
    if (this.trust.isTrusted && slot <= this.ports.state.appliedThrough)
      return 'the current state is not older than the snapshot';
    return slot < this.logKeeper.truncator.truncatedThrough
      ? 'the log is already truncated beyond the snapshot'
      : '';
  }

  private onSnapshotInstalled(slot: Slot, isAgreed: boolean): void {
    this.tracer.event('info', 'snapshot-installed', { slot, stateHash: this.ports.state.stateHash });
    this.divergence.onStateReplaced();
    this.trust.dispatch({ type: 'snapshot-loaded', slot, isAgreed, chosenThrough: this.node.chosenThrough });
    this.retention.onSnapshot();
    this.deps.onSkipped(slot);
    this.resumeTrusted('snapshot');
    this.deps.onProgress();
  }

  private onSnapshotAborted(reason: string, whileInstalling: boolean): void {
    if (!this.trust.isTrusted) this.trust.dispatch({ type: 'no-snapshot', whileInstalling });
    // Our own state store failed a write, and must be reopened. Report that now: the next snapshot, which would also
    // reveal it, may be a long time away.
    else if (whileInstalling && !this.trust.current.isLearnerDown) this.onInstallFailure(reason);
  }

  /** Our own disk failed to store a snapshot while the state was healthy. */
  onInstallFailure(reason: string): void {
    this.onFailure(new Error(`cannot install a snapshot: ${reason}`));
  }

  /**
   * Called when reading a snapshot for a peer failed. That counts as a failure of our own state, unless the error is a
   * KvdError other than KVD_STORAGE, such as a lack of capacity.
   */
  onSnapshotUnreadable(error: Error): void {
    this.tracer.event('error', 'snapshot-read-failed', { error: error.message });
    if (!(error instanceof KvdError) || error.code === 'KVD_STORAGE') this.onReadFailure(error);
  }

  // Chaos testing

  /** Drops the learner's in-memory state. */
  killLearner(): void {
    this.trust.dispatch({ type: 'learner-killed' });
    this.snapshots.abortAll('the learner was killed');
    this.applier.pause();
  }

  /**
   * Undoes `killLearner()` by reloading the state from disk.
   * @param recovered returns what the log held when it was read from disk
   * @param done called after the reload, to rebuild the Paxos roles that depend on the state
   */
  restoreLearner(recovered: () => RecoveredLog, done: () => void): void {
    this.reloadFromDisk((error) => {
      this.trust.dispatch({ type: 'learner-restored' });
      done();
      if (error) this.onFailure(error);
      else {
        this.logKeeper.finishInstall(recovered());
        if (this.trust.isTrusted) this.applier.resume();
      }
      this.deps.onProgress();
    });
  }

  // Failures and repair

  /** The service or a snapshot could not read the state. */
  onReadFailure(error: Error): void {
    // A reload interrupts all readers, and after shutdown the stores are closed. Errors are meaningless then.
    if (this.deps.isStopped() || this.trust.isOffline) return;
    if (this.findsPeer()) this.onFailure(error);
    // No other replica has a state, and reloading this one would not improve it. So keep serving what can be read.
    else this.tracer.event('error', 'state-read-failed', { error: error.message });
  }

  /** The state could not be read or written, or apply threw. */
  private onFailure(error: Error): void {
    if (!this.trust.isTrusted) return;
    this.trust.dispatch({ type: 'failed', error, hasPeer: this.findsPeer() });
    this.onDistrusted(error);
  }

  private onDiverged(divergence: Divergence): void {
    const { isSplit, isLogIntact, slot } = divergence;
    const what = isSplit ? 'no majority agrees' : 'the majority disagrees';
    const { leader } = this.node;
    // Repair from the leader's snapshot. After a split, or if we are the leader, ask any peer (null).
    const from = isSplit || leader === this.driver.replicaId ? null : leader;
    this.tracer.event('error', 'state-diverged', { slot, what });
    const reason = `${what} about the state after slot ${slot}`;
    // With the same slots as the majority, another state points to a bug in apply.
    const description =
      isLogIntact && !isSplit ? this.deps.service.describeDivergence?.(divergence) : undefined;
    this.trust.dispatch({ type: 'diverged', divergence, reason, from, isBug: description !== undefined });
    this.onDistrusted(new Error(reason), divergence);
    // A restart may interrupt the repair, and would leave no trace of the divergence.
    if (isSplit) return;
    this.ports.listeners?.onRepair?.(
      description === undefined ? 'state' : 'divergence',
      description ?? reason,
    );
  }

  private onDistrusted(cause: Error, divergence?: Divergence): void {
    this.repairTicks = 0;
    this.applier.pause();
    this.tracer.event('error', 'state-distrusted', { reason: this.trust.distrustReason });
    this.deps.onTrustChanged(cause, divergence);
  }

  /** Trusts the state again, and resumes from its current position. */
  private resumeTrusted(how: 'reload' | 'snapshot'): void {
    const { health } = this.trust.current;
    if (health.type === 'distrusted' && how === 'snapshot' && !health.isBug)
      this.ports.listeners?.onRepair?.('state', health.reason);
    const probationTicks = how === 'reload' ? this.deps.toTicks(RELOAD_PROBATION_MS) : 0;
    this.trust.dispatch({ type: 'repaired', probationTicks });
    this.applier.resume();
    if (health.type === 'distrusted') this.deps.onTrustChanged(null);
  }

  /** True if a connected peer may have a snapshot to offer. */
  private findsPeer(): boolean {
    return this.snapshots.randomPeerWithState() !== null;
  }

  private repair(): void {
    const { repair, isOffline } = this.trust;
    if (repair === null || isOffline || this.snapshots.receiver.active) return;
    this.repairTicks += 1;
    const everyMs = this.trust.stuckOn === null ? REPAIR_EVERY_MS : STUCK_REPAIR_EVERY_MS;
    if (this.repairTicks % this.deps.toTicks(everyMs) !== 0) return;
    if (repair.type !== 'fetch') return this.reload();
    const peer = repair.from || this.snapshots.randomPeerWithState();
    if (peer !== null) this.snapshots.request(peer);
    // The peers that had a state are gone.
    else this.trust.dispatch({ type: 'no-snapshot', whileInstalling: false });
  }

  private reloadFromDisk(done: (error: Error | null) => void): void {
    const onEnded = this.ports.listeners?.onStateWork?.('reload');
    this.ports.state.reload((error) => {
      onEnded?.(error);
      done(error);
    });
  }

  private reload(): void {
    this.trust.dispatch({ type: 'reload-begun' });
    this.snapshots.sender.closeAll();
    this.reloadFromDisk((error) => {
      // The state is reloaded again when the learner is restored.
      if (this.trust.current.isLearnerDown) return this.trust.dispatch({ type: 'reload-interrupted' });
      const { repair } = this.trust;
      const isTrustworthy = repair?.type === 'reloading' && repair.trustsReload;
      this.trust.dispatch({ type: 'reload-ended', hasPeer: this.findsPeer() });
      const unloadedSnapshot = this.trust.current.unloadedSnapshot ?? Number.POSITIVE_INFINITY;
      const { appliedThrough, configurations } = this.ports.state;
      if (error) this.tracer.event('error', 'state-reload-failed', { error: error.message });
      // A state ahead of the log means that the last write of a snapshot installation reached the disk, although it
      // reported a failure. Complete that installation. (S10)
      else if (
        isTrustworthy &&
        (appliedThrough > this.node.chosenThrough || appliedThrough >= unloadedSnapshot)
      ) {
        this.logKeeper.continueLogFrom(appliedThrough, configurations);
        this.onSnapshotInstalled(appliedThrough, false);
      } else if (isTrustworthy) this.resumeTrusted('reload');
      this.deps.onProgress();
    });
  }

  // Applying

  private onApplied(entry: ChosenEntry, results: readonly unknown[]): void {
    this.retention.onApplied(entry);
    this.deps.onApplied(entry, results);
    this.divergence.onApplied(entry.slot);
  }
}
