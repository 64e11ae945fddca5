/**
 * Manages this replica's state (the data that results from applying the log) for the replica's main loop. It
 * applies chosen slots, takes, sends and receives snapshots, and compares state hashes with peers.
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
import {
  type ChosenEntry,
  type ConfigurationAt,
  type PaxosNode,
  type RecoveredLog,
  type ReplicaId,
  type Slot,
} from '@kvd/paxos';
import { KvdError, messageOf } from '@kvd/protocol';
import type { LogOptions, LogPorts, LogStatus } from '../api.js';
import type { HistoryRepairer } from '../log/history-repairer.js';
import { LogTruncator, MARK_HISTORY_MS } from '../log/log-truncator.js';
import type { LogDriver } from '../log/log-driver.js';
import { logBaseOf } from '../log/log-head.js';
import { LogWindow } from '../log/log-window.js';
import { Retention } from '../log/retention.js';
import type { ReplicaContext } from '../replica-context.js';
import { Applier, type ApplierHandler } from './applier.js';
import { ApplyError, type ApplyFailure, ApplyFailureTracker } from './apply-failure.js';
import type { Divergence } from './digest-voting.js';
import { DivergenceDetector } from './divergence-detector.js';
import { StateTrust } from './state-trust.js';
import { SnapshotReceiver } from './snapshot-receiver.js';
import { SnapshotSender } from './snapshot-sender.js';
import type { PeerMessage } from '../wire/peer-messages.js';
import type { MembershipManager } from '../membership/membership.js';
import type { Tracer } from '../tracer.js';
import { durableThrough } from './durable-through.js';

const SNAPSHOT_TIMEOUT_MS = 30_000;
/** The interval between attempts to repair the state. */
const REPAIR_EVERY_MS = 1000;
/**
 * The interval while the replica is stuck, which means that applying one slot keeps throwing (apply-failure.ts). Each
 * attempt reloads the state, and few succeed.
 */
const STUCK_REPAIR_EVERY_MS = 5000;
/** If a reloaded state fails again within this time, a peer's snapshot is preferred to another reload. */
const RELOAD_PROBATION_MS = 60_000;
/** The snapshot id of the single, empty chunk that `sendLogBase()` sends to a witness. */
const LOG_BASE_SNAPSHOT_ID = 1;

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
  readonly repairer: Pick<HistoryRepairer, 'read' | 'lostThrough'>;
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
  readonly trust: StateTrust;
  readonly applier: Applier;
  readonly truncator: LogTruncator;
  readonly divergence: DivergenceDetector;
  readonly sender: SnapshotSender;
  readonly receiver: SnapshotReceiver;
  private readonly retention: Retention;
  private readonly applyFailures: ApplyFailureTracker;
  /** True if the state is distrusted because of a bug in apply, which implies nothing about the disk. */
  private isDistrustedForBug = false;
  /** The slot at which the state was found to have diverged, until it is repaired, and otherwise 0. */
  private divergedAt: Slot = 0;
  /** True if the divergence may be in the log too, and not only in the state. */
  private hasLogDiverged = false;
  /** The slot of a peer's snapshot that is on disk and has not been loaded yet, or else Infinity. */
  private unloadedSnapshot = Number.POSITIVE_INFINITY;
  /** The number of ticks on which a repair of the distrusted state was possible. */
  private repairTicks = 0;
  /** The peer that had nothing to offer to the last request for a snapshot, or else 0. */
  private lastPeerWithoutSnapshot: ReplicaId = 0;
  /**
   * The ticks to wait after an aborted transfer before requesting another snapshot. This applies when the slots that
   * the state needs next are truncated from our log. Repairs of a distrusted state have their own interval.
   */
  private snapshotBackoffTicks = 0;
  /** True while chaos testing has killed this replica's Paxos learner role, which includes the state. */
  private isLearnerDown = false;

  private readonly options: LogOptions;
  private readonly ports: LogPorts;
  private readonly node: PaxosNode;
  private readonly driver: LogDriver;
  private readonly tracer: Tracer;

  constructor(private readonly deps: StateManagerDependencies) {
    const { options, ports, node, logDriver, service } = deps;
    const { state, log } = ports;
    this.options = options;
    this.ports = ports;
    this.node = node;
    this.driver = logDriver;
    this.tracer = deps.tracer;
    const send = (to: ReplicaId, message: PeerMessage): void => void deps.traffic.send(to, message);
    const timeoutTicks = deps.toTicks(SNAPSHOT_TIMEOUT_MS);
    this.trust = new StateTrust(deps.toTicks(RELOAD_PROBATION_MS));
    this.applyFailures = new ApplyFailureTracker(state);
    this.divergence = new DivergenceDetector({
      ...deps,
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
      onStateBehindLog: () => {
        if (this.snapshotBackoffTicks === 0) this.startSnapshot(this.randomPeerWithState());
      },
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
      timeoutTicks,
    );
    this.sender = new SnapshotSender(
      state,
      timeoutTicks,
      send,
      (error) => this.onSnapshotUnreadable(error),
      this.retention,
      (slot, to) =>
        slot <= this.divergence.provenance.agreedThrough && deps.neighbors.supports(to, 'copied-states'),
    );
    this.receiver = new SnapshotReceiver(
      { createInstaller: () => service.createInstaller?.() ?? state.createInstaller() },
      deps.toTicks(options.electionTimeoutMs),
      timeoutTicks,
      {
        send,
        isConnected: (peer) => deps.neighbors.has(peer),
        onRefused: (from, snapshot) => {
          this.lastPeerWithoutSnapshot = from;
          if (snapshot !== undefined) service.onSnapshotRefused?.(snapshot);
        },
        whyUnwanted: (slot) => (slot < this.divergedAt ? 'the snapshot is older than the divergence' : ''),
        beforeInstall: (slot) => this.pauseIfInstallable(slot),
        // The log continues from the snapshot while the state is being loaded, however long that takes. So no peer has
        // to retain those slots, and this replica votes meanwhile.
        onStored: (slot, configurations, from) => {
          this.continueLogFrom(slot, configurations, from);
          this.unloadedSnapshot = slot;
          handler.yieldThen(() => deps.onProgress());
        },
        onInstalled: (slot, isAgreed) => this.onSnapshotInstalled(slot, isAgreed),
        onAborted: (reason, whileInstalling) => this.onSnapshotAborted(reason, whileInstalling),
      },
      options.witness ?? false,
    );
    this.truncator = new LogTruncator(
      options.snapshotSlots,
      deps.toTicks(MARK_HISTORY_MS),
      state,
      node,
      logDriver,
      this.retention,
      {
        snapshotNeedsFrom: () => this.sender.logNeededFrom,
        heldThrough: () => deps.membership.heldThrough,
        quorumDurableThrough: () => deps.membership.progress.quorumDurableThrough,
        serviceTruncatesThrough: () => service.truncateThrough?.() ?? 0,
        lostThrough: () => deps.repairer.lostThrough,
        markHistory: (slot) => log.history?.markHistory(slot),
      },
    );
    if (ports.stateFlags?.has('log-diverged') === true) this.truncator.divergedThrough = state.durableThrough;
  }

  /** Why the state serves nothing, or '' if it is healthy. */
  get unusableReason(): string {
    const { stuckOn } = this.applyFailures;
    // Also applies while a stuck replica retries, so that it does not briefly appear ready.
    if (stuckOn !== null) return `it is stuck: ${stuckOn.message} repeatedly; see docs/guide/BACKUP.md`;
    return this.trust.reason;
  }

  /** Which damaged command the replay needs next, and what the operator can do, or '' if there is none. */
  get whyReplayWaits(): string {
    const { damage } = this.applier;
    if (damage === null) return '';
    const { index, appliedThrough } = this.ports.state;
    const next =
      index === undefined ? `slot ${appliedThrough + 1}` : `the commands from index ${index + 1} on`;
    return `its state needs ${next}, but ${damage.message}. Start any member that is down. If none has a copy or a later snapshot, ${this.deps.service.hints.howToRecover}`;
  }

  /** The failure that this replica is stuck on, or null if it is not stuck. */
  get applyFailure(): ApplyFailure | null {
    return this.applyFailures.stuckOn?.failure ?? null;
  }

  /** The progress of copying another replica's state, or null if no copy is in progress. */
  get copying(): NonNullable<LogStatus['copying']> | null {
    const { progress } = this.receiver;
    if (progress === null) return null;
    return { from: progress.from, bytes: progress.bytes, ms: progress.ticks * this.options.tickMs };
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
    return this.receiver.active && this.unloadedSnapshot < Number.POSITIVE_INFINITY;
  }

  /** True while this replica's history may differ from that of the others (S12). */
  get isDisputed(): boolean {
    return (
      this.divergedAt > 0 ||
      this.truncator.divergedThrough !== null ||
      this.divergence.confirmation.contest !== null
    );
  }

  /** Through this slot the replica has every chosen value on its disk. */
  get durableThrough(): Slot {
    const { state } = this.ports;
    const through = durableThrough(this.trust.isTrusted, state, this.driver);
    return this.applier.damage === null ? through : Math.min(through, state.durableThrough);
  }

  // Driven by the replica

  /**
   * Called at startup. Installing a snapshot first replaces the state and then truncates the log. After a crash between
   * the two steps, the state is ahead of the log, and this performs the second step. (S10)
   */
  finishInstall(recovered: RecoveredLog): void {
    const { appliedThrough: slot, configurations } = this.ports.state;
    if (slot > recovered.chosenThrough) this.continueLogFrom(slot, configurations);
  }

  /** Called when a peer's snapshot is on disk. */
  private continueLogFrom(slot: Slot, configurations: readonly ConfigurationAt[], from?: ReplicaId): void {
    const { truncator, node } = this;
    const { chosenThrough } = node;
    const keepsHistory =
      this.options.witness !== true && truncator.keepsHistory(slot, configurations.at(-1)?.configuration);
    if (keepsHistory && slot > chosenThrough)
      this.tracer.event('warn', 'log-gap', { slot: chosenThrough + 1, throughSlot: slot });
    if (!keepsHistory && truncator.hasReadHistory) {
      const why =
        truncator.divergedThrough === null
          ? "below cluster version 12, a log cannot keep what precedes a peer's snapshot"
          : "it differed from the majority's";
      this.reportLoss(
        truncator.deletedThrough + 1,
        Math.min(slot, chosenThrough),
        `the history through slot ${slot} was deleted, because ${why}`,
      );
    }
    node.step({ type: 'snapshot-installed', slot, configurations, from, keepsHistory });
  }

  tick(): void {
    this.trust.tick();
    this.snapshotBackoffTicks = Math.max(0, this.snapshotBackoffTicks - 1);
    this.applier.tick();
    this.divergence.tick();
    this.sender.tick();
    this.retention.tick();
    this.receiver.tick();
    this.repair();
    if (!this.trust.isTrusted || this.driver.hasFailed) return;
    this.truncator.tick();
    this.coverLostSlots();
    this.forgetDivergedLog();
  }

  /** True while a start would need this slot: as a vote, or to replay it. */
  isNeeded(slot: Slot): boolean {
    const inState = this.options.witness === true ? slot : this.ports.state.durableThrough;
    return slot > Math.min(this.truncator.historyThrough, inState);
  }

  /** No member has a copy of these damaged slots. */
  onSlotsLost(slot: Slot, throughSlot: Slot, reason: string): void {
    const consequence =
      slot > this.ports.state.appliedThrough && this.whyReplayWaits !== ''
        ? `The replica serves nothing: ${this.whyReplayWaits}`
        : 'The state is intact, and all other history stays readable. Take a backup';
    const slots = slot === throughSlot ? `slot ${slot}` : `slots ${slot} to ${throughSlot}`;
    this.reportLoss(
      slot,
      throughSlot,
      `no member had a copy of ${slots} of the log (${reason}). ${consequence}`,
    );
  }

  private reportLoss(slot: Slot, throughSlot: Slot, reason: string): void {
    this.tracer.event('error', 'log-history-lost', { slot, throughSlot, reason });
    this.ports.listeners?.onHistoryLost?.(reason);
  }

  /** Makes the lost slots history, and has a snapshot cover them, so that no start and no peer needs them. */
  private coverLostSlots(): void {
    const { lostThrough } = this.deps.repairer;
    if (lostThrough === 0) return;
    const isErasing = (this.deps.service.truncateThrough?.() ?? 0) > 0;
    // An erasure truncates them, which takes alpha further slots (S9).
    const needed = lostThrough + (isErasing ? this.node.history.alpha : 0);
    const { appliedThrough, durableThrough: snapshotSlot } = this.ports.state;
    if (isErasing || this.truncator.historyThrough < lostThrough) this.proposeNoopsAfter(lostThrough);
    if (snapshotSlot < needed && appliedThrough >= needed && !this.applier.isTakingSnapshot)
      this.deps.service.onSnapshotWanted?.();
  }

  private forgetDivergedLog(): void {
    const { divergedThrough } = this.truncator;
    if (divergedThrough === null || this.driver.deletedThrough < divergedThrough) return;
    try {
      this.ports.stateFlags?.set('log-diverged', false);
      this.truncator.divergedThrough = null;
    } catch {
      // The next tick tries again.
    }
  }

  /** See LogSlots. */
  proposeNoopsAfter(slot: Slot): void {
    const { node, options } = this;
    const lastSlot = slot + node.history.alpha;
    while (
      node.proposedThrough < lastSlot &&
      node.proposedThrough - node.chosenThrough < options.inFlightSlots / 2 &&
      node.canPropose &&
      !this.deps.membership.wantsProposalPause
    )
      node.propose({ type: 'noop' });
  }

  close(): void {
    if (this.trust.isTrusted && !this.driver.hasFailed) this.truncator.markHistory(1);
    this.receiver.abort('stopping');
    this.sender.closeAll();
  }

  onPeerMessage(from: ReplicaId, message: PeerMessage): void {
    switch (message.type) {
      case 'snapshot-fetch':
        // `headOnly` marks a witness's request, which needs no data.
        if (message.headOnly) this.sendLogBase(from);
        else if (this.trust.isTrusted && !this.options.witness) this.sender.onFetch(from, message);
        // Refuse immediately, so that two replicas that both need repair do not wait for each other.
        else this.deps.traffic.send(from, { type: 'snapshot-gone', snapshotId: message.snapshotId });
        return;
      case 'snapshot-chunk':
        return this.receiver.onChunk(from, message);
      case 'snapshot-agreed':
        return this.receiver.onAgreed(from, message.snapshotId);
      case 'snapshot-gone':
        // We may be the receiver or the sender of the canceled transfer. Each side ignores ids that are not its own.
        this.receiver.onSenderAborted(from, message.snapshotId);
        return this.sender.onReceiverAborted(from, message.snapshotId);
      case 'fetch':
        return this.retention.onLogFetch(from, message.fromSlot);
      // A heartbeat carries the leader's verdict on the digests, and both kinds of heartbeat response carry their sender's.
      case 'heartbeat':
        return this.divergence.onHeartbeat(message.digest);
      case 'heartbeat-answer':
      case 'eager-answer':
        return this.divergence.poller.onResponse(from, message.digest);
      default:
    }
  }

  // Snapshots

  /**
   * Sends a witness the base of our log in place of a snapshot: the slot through which the log is truncated, and the
   * configurations that apply there (log-head.ts). The witness skips to that slot. (Rule W2 of MEMBERSHIP.md)
   */
  sendLogBase(to: ReplicaId): void {
    const base = logBaseOf(this.driver, this.node.history, this.deps.membership.heldThrough);
    if (base === null) this.deps.traffic.send(to, { type: 'snapshot-gone', snapshotId: 0 });
    else {
      const singleChunk = {
        snapshotId: LOG_BASE_SNAPSHOT_ID,
        sequence: 0,
        last: true,
        records: new Uint8Array(0),
      } as const;
      this.deps.traffic.send(to, { type: 'snapshot-chunk', ...singleChunk, ...base });
    }
  }

  /** Requests a snapshot from a peer, unless one is already being received or our own state is being reloaded. */
  startSnapshot(preferred: ReplicaId | null): void {
    const isReloading = this.trust.repair?.type === 'reloading';
    if (this.isLearnerDown || isReloading || preferred === null || this.receiver.active) return;
    if (this.deps.service.mayFetchSnapshot?.() === false) return;
    // `preferred` may have no state to offer, because it is a witness or needs repair itself. If it has just
    // refused, ask another peer, but only once: that peer's state may be too old, while `preferred` has recovered.
    const from =
      preferred === this.lastPeerWithoutSnapshot
        ? (this.randomPeerWithState(preferred) ?? preferred)
        : preferred;
    this.lastPeerWithoutSnapshot = 0;
    this.tracer.event('info', 'snapshot-wanted', { from, appliedThrough: this.ports.state.appliedThrough });
    // Whatever history the snapshot finds in the log can then be recorded as such.
    this.node.step({ type: 'persist-chosen-through' });
    this.receiver.start(from);
  }

  /**
   * A random connected peer that may have a state to offer, other than `except` if possible, or null if none is
   * connected.
   */
  private randomPeerWithState(except?: ReplicaId): ReplicaId | null {
    const members = this.node.history.latest?.configuration.members ?? [];
    const nonWitnesses = this.deps.neighbors.ids.filter(
      (id) => members.find(({ replicaId }) => replicaId === id)?.role !== 'witness',
    );
    const candidates = nonWitnesses.length > 1 ? nonWitnesses.filter((id) => id !== except) : nonWitnesses;
    return candidates[Math.floor(this.ports.random() * candidates.length)] ?? null;
  }

  /** Pauses applying and returns '' if the snapshot may be installed. Otherwise returns the reason why not. */
  private pauseIfInstallable(slot: Slot): string {
    const refusal = this.whyNotInstallable(slot);
    if (refusal !== '') return refusal;
    try {
      if (this.options.witness !== true) this.divergence.provenance.markAsCopy();
      // After a crash, nothing else would show that the history before the snapshot must go. (L14)
      if (this.hasLogDiverged) {
        this.ports.stateFlags?.set('log-diverged', true);
        this.truncator.divergedThrough = slot;
      }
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
    return slot < this.truncator.truncatedThrough ? 'the log is already truncated beyond the snapshot' : '';
  }

  private onSnapshotInstalled(slot: Slot, isAgreed: boolean): void {
    this.tracer.event('info', 'snapshot-installed', { slot, stateHash: this.ports.state.stateHash });
    this.unloadedSnapshot = Number.POSITIVE_INFINITY;
    this.divergence.onSnapshotInstalled(slot, { isAgreed, hadDiverged: this.divergedAt > 0 });
    this.retention.onSnapshot();
    this.divergedAt = 0;
    this.hasLogDiverged = false;
    this.deps.onSkipped(slot);
    this.resumeTrusted('snapshot');
    this.deps.onProgress();
  }

  private onSnapshotAborted(reason: string, whileInstalling: boolean): void {
    this.tracer.event('warn', 'snapshot-aborted', { reason });
    // Back off, because the next peer may have nothing to offer either.
    this.snapshotBackoffTicks = this.deps.toTicks(this.options.electionTimeoutMs);
    if (!this.trust.isTrusted) this.trust.onNoSnapshot(whileInstalling);
    // Our own state store failed a write, and must be reopened. Report that now: the next snapshot, which would also
    // reveal it, may be a long time away.
    else if (whileInstalling && !this.isLearnerDown) this.onInstallFailure(reason);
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
    this.isLearnerDown = true;
    this.receiver.abort('the learner was killed');
    this.sender.closeAll();
    this.applier.pause();
  }

  /**
   * Undoes `killLearner()` by reloading the state from disk.
   * @param recovered returns what the log held when it was read from disk
   * @param done called after the reload, to rebuild the Paxos roles that depend on the state
   */
  restoreLearner(recovered: () => RecoveredLog, done: () => void): void {
    this.reloadFromDisk((error) => {
      this.isLearnerDown = false;
      done();
      if (error) this.onFailure(error);
      else {
        this.finishInstall(recovered());
        if (this.trust.isTrusted) this.applier.resume();
      }
      this.deps.onProgress();
    });
  }

  // Failures and repair

  /** The service or a snapshot could not read the state. */
  onReadFailure(error: Error): void {
    // A reload interrupts all readers, and after shutdown the stores are closed. Errors are meaningless then.
    if (this.deps.isStopped() || this.isLearnerDown || this.trust.repair?.type === 'reloading') return;
    if (this.randomPeerWithState() !== null) this.onFailure(error);
    // No other replica has a state, and reloading this one would not improve it. So keep serving what can be read.
    else this.tracer.event('error', 'state-read-failed', { error: error.message });
  }

  /** The state could not be read or written, or apply threw. */
  private onFailure(error: Error): void {
    if (!this.trust.isTrusted) return;
    if (error instanceof ApplyError && this.applyFailures.onFailure(error)) {
      const { details, ...failure } = error.failure;
      const help = 'docs/guide/BACKUP.md, "A command cannot be applied"';
      this.tracer.event('error', 'apply-failed', { ...failure, ...details, help });
    }
    this.trust.onFailure(`the state failed: ${error.message}`, this.randomPeerWithState() !== null);
    this.onDistrusted(error);
  }

  private onDiverged(divergence: Divergence): void {
    const { isSplit, slot } = divergence;
    const what = isSplit ? 'no majority agrees' : 'the majority disagrees';
    const { leader } = this.node;
    // Repair from the leader's snapshot. After a split, or if we are the leader, ask any peer (null).
    const from = isSplit || leader === this.driver.replicaId ? null : leader;
    this.tracer.event('error', 'state-diverged', { slot, what });
    const reason = `${what} about the state after slot ${slot}`;
    this.divergedAt = slot;
    this.hasLogDiverged = divergence.isLogIntact !== true;
    this.trust.onDiverged(reason, from);
    this.onDistrusted(new Error(reason), divergence);
    // A restart may interrupt the repair, and would leave no trace of the divergence.
    if (!isSplit) this.ports.listeners?.onRepair?.('state', reason);
  }

  private onDistrusted(cause: Error, divergence?: Divergence): void {
    this.repairTicks = 0;
    this.isDistrustedForBug = cause instanceof ApplyError;
    this.applier.pause();
    this.tracer.event('error', 'state-distrusted', { reason: this.trust.reason });
    this.deps.onTrustChanged(cause, divergence);
  }

  /** Trusts the state again, and resumes from its current position. */
  private resumeTrusted(how: 'reload' | 'snapshot'): void {
    const wasTrusted = this.trust.isTrusted;
    if (!wasTrusted && how === 'snapshot' && !this.isDistrustedForBug)
      this.ports.listeners?.onRepair?.('state', this.trust.reason);
    this.trust.onRepaired(how);
    this.applier.resume();
    if (!wasTrusted) this.deps.onTrustChanged(null);
  }

  private repair(): void {
    const { repair } = this.trust;
    if (repair === null || repair.type === 'reloading' || this.receiver.active || this.isLearnerDown) return;
    this.repairTicks += 1;
    const everyMs = this.applyFailure === null ? REPAIR_EVERY_MS : STUCK_REPAIR_EVERY_MS;
    if (this.repairTicks % this.deps.toTicks(everyMs) !== 0) return;
    if (repair.type === 'reload') return this.reload();
    const peer = repair.from || this.randomPeerWithState();
    if (peer !== null) this.startSnapshot(peer);
    // The peers that had a state are gone.
    else this.trust.onNoSnapshot(false);
  }

  private reloadFromDisk(done: (error: Error | null) => void): void {
    const onEnded = this.ports.listeners?.onStateWork?.('reload');
    this.ports.state.reload((error) => {
      onEnded?.(error);
      done(error);
    });
  }

  private reload(): void {
    this.trust.onReloadBegun();
    this.sender.closeAll();
    this.reloadFromDisk((error) => {
      // The state is reloaded again when the learner is restored.
      if (this.isLearnerDown) return this.trust.onReloadInterrupted();
      const isTrustworthy = this.trust.onReloaded(this.randomPeerWithState() !== null);
      const { appliedThrough, configurations } = this.ports.state;
      if (error) this.tracer.event('error', 'state-reload-failed', { error: error.message });
      // A state ahead of the log means that the last write of a snapshot installation reached the disk, although it
      // reported a failure. Complete that installation. (S10)
      else if (
        isTrustworthy &&
        (appliedThrough > this.node.chosenThrough || appliedThrough >= this.unloadedSnapshot)
      ) {
        this.continueLogFrom(appliedThrough, configurations);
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
