/**
 * One replica of the log, on which a service runs (service.ts, handle.ts). This class implements the methods that the host
 * calls (documented in api.ts, and under TransportHandler in ports.ts). Each input goes to the components that it concerns
 * (create-components.ts); then the main loop (loop.ts) runs until no more progress is possible without waiting.
 *
 * The host is the kvd daemon or `openLog()`, with LevelDB and WebSockets, or the simulator, with virtual disks and a virtual network.
 * A replica has no clock, timer, randomness or promise of its own. It does I/O through ports: interfaces that the host
 * implements.
 */
import type { ClusterId, Identity, ReplicaId, Slot } from '@kvd/paxos';
import type { PaxosRole, LogOptions, LogPorts, LogStatus, LogApi } from './api.js';
import { createComponents, type LogInternals } from './create-components.js';
import { createHandle } from './create-handle.js';
import type { LogHandle, LoopPhase, ServingRefusal } from './handle.js';
import { rethrowAsInternalError } from './loop.js';
import type { TransportHandler } from './ports.js';
import type { LogService } from './service.js';
import { describeStatus } from './status.js';
import type { PeerMessage } from './wire/peer-messages.js';

export const STOPPING_REFUSAL: ServingRefusal = {
  code: 'KVD_UNAVAILABLE',
  message: 'the replica is stopping',
};
/**
 * The number of ticks after the last request in which work may still be pending, such as a snapshot or a late response.
 */
const IDLE_TICKS = 20;
/**
 * The host wakes an idle replica only on every second tick. That is allowed only if an election timeout spans at least
 * this many ticks, and at least four heartbeat intervals.
 */
const IDLE_ELECTION_TICKS_MIN = 8;
/** The grace period after stop(), in which the next leader may still respond to requests. */
const SHUTDOWN_GRACE_MS = 1_000;
/** The messages that replicas exchange when the cluster is idle. */
const ROUTINE_MESSAGES: ReadonlySet<string> = new Set<PeerMessage['type']>([
  'heartbeat',
  'heartbeat-answer',
  'eager-answer',
  'report',
  'owner-message',
  'ping',
  'pong',
  'cannot-lead',
  'freshness-request',
  'freshness-proof',
]);

export class ReplicatedLog implements LogApi, TransportHandler {
  readonly identity: Identity;
  /** All that the service may use. */
  readonly handle: LogHandle;
  /** The components, for the simulator's checkers and planted bugs, and for tests. No other code may use them. */
  readonly internals: LogInternals;
  // The host sets these: the latency of a synced write, and whether the disk is full.
  slowMs = 0;
  isDiskFull = false;
  private stopped = false;
  /** The callback passed to stop(). Non-null from the moment that shutdown begins. */
  private onStopped: (() => void) | null = null;
  /** Ticks until stop() fails the requests that are still unanswered. */
  private shutdownTicksLeft = 0;
  private readonly mayBeIdle: boolean;
  /** Ticks since the last request or message that was not routine. */
  private idleTicks = 0;

  constructor(options: LogOptions, ports: LogPorts, service: LogService) {
    this.internals = createComponents({
      options,
      ports,
      service,
      slowMs: () => this.slowMs,
      isDiskFull: () => this.isDiskFull,
      isStopped: () => this.stopped,
      isStopping: () => this.onStopped !== null,
    });
    this.identity = this.internals.identity;
    const { electionTicks, reportTicks } = this.internals.membership.progress;
    this.mayBeIdle = electionTicks >= Math.max(IDLE_ELECTION_TICKS_MIN, 4 * reportTicks);
    this.handle = createHandle({ ...this.internals, wake: () => this.wake(), phase: () => this.phase });
  }

  /** Called once, before any input. Reports what the replica knows to the host, and resumes from where it stopped. */
  start(): void {
    const { stateManager, ports, notifier, tracer, node, steps, loop } = this.internals;
    stateManager.logKeeper.finishInstall(ports.log.recovered);
    notifier.checkConfiguration();
    tracer.event('info', 'replica-start', {
      ...this.identity,
      chosenThrough: node.chosenThrough,
    });
    steps.record({ type: 'started' });
    stateManager.divergence.start();
    loop.drain();
  }

  /** The log on disk holds the chosen slots above `truncatedThrough` through `chosenThrough`, except for holes. */
  get heldSlots(): { readonly truncatedThrough: Slot; readonly chosenThrough: Slot } {
    const { deletedThrough, chosenThrough, hasFailed } = this.internals.logDriver;
    return { truncatedThrough: deletedThrough, chosenThrough: hasFailed ? 0 : chosenThrough };
  }

  private get phase(): LoopPhase {
    if (this.stopped) return 'stopped';
    return this.onStopped === null ? 'running' : 'stopping';
  }

  // Inputs

  tick(wallMs: number): void {
    if (this.stopped) return;
    const { ports, service, node, clock, versions, sites, freshness, membership, loop } = this.internals;
    const { stateManager, serving, requests, repairer, scrubber, catchUpReporter } = this.internals;
    this.idleTicks += 1;
    // A large message that is still arriving shows that its sender is alive, and may be delaying other messages.
    for (const peer of ports.transport.peersWithPartialFrames()) {
      node.step({ type: 'arriving', peer });
      stateManager.snapshots.receiver.onPartialFrame(peer);
    }
    freshness.tick();
    node.step({ type: 'tick' });
    // Tell waiting followers of chosen slots that no later proposal has announced.
    if (node.hasPendingNotice) node.step({ type: 'tell-chosen' });
    const { leadingBallot } = node;
    if (leadingBallot !== null) {
      clock.startLeadership(leadingBallot, ports.state.clusterMs);
      // A leader that holds requests back renews no lease, so it must not let one expire either.
      if (serving.isConfirmed && !versions.isBelowMinimum) clock.tick(node.confirmedRound);
    }
    sites.tick();
    membership.tick();
    this.internals.slowLeader.tick();
    this.internals.diskProber.tick();
    serving.tick();
    repairer.tick();
    scrubber.tick();
    stateManager.tick();
    catchUpReporter.tick();
    service.onTick(wallMs);
    stateManager.applier.takeSnapshotIfDue();
    requests.tick(wallMs);
    this.shutdownTicksLeft -= 1;
    loop.drain();
    this.internals.notifier.checkLag();
  }

  get isIdle(): boolean {
    return this.mayBeIdle && this.idleTicks >= IDLE_TICKS;
  }

  private wake(): void {
    this.idleTicks = 0;
    this.internals.loop.applyDeferredSlots();
  }

  onPeerFrame(from: Identity, bytes: Uint8Array): number {
    if (this.stopped) return 0;
    const { service, inbox, loop, buffers } = this.internals;
    buffers.onReceived(bytes);
    let messages = 0;
    let isReplication = true;
    service.codec.decodeFrame(bytes, ({ writeNumber, message }) => {
      messages += 1;
      isReplication &&= message.type === 'accept' || message.type === 'accepted';
      if (!ROUTINE_MESSAGES.has(message.type)) this.idleTicks = 0;
      rethrowAsInternalError(() => inbox.dispatch(from, writeNumber, message));
    });
    loop.drain(isReplication ? 'replication' : 'other');
    return messages;
  }

  onPeerConnected(
    from: Identity,
    address: string,
    clusterId: ClusterId,
    supportedVersion: number,
    holdsUpgrade = false,
  ): void {
    const { neighbors, sites, membership, stateManager, node, notifier, loop } = this.internals;
    neighbors.onConnected(from, address, supportedVersion, holdsUpgrade);
    sites.onConnected();
    membership.onConnected(from);
    stateManager.divergence.poller.onPeerConnected();
    if (clusterId !== '') node.onClusterExists(clusterId);
    notifier.updatePeers();
    loop.onProgress();
  }

  /** Every HOST:PORT at which a member may be, according to the log and to this replica's options. */
  memberAddresses(): string[] {
    const { neighbors, node } = this.internals;
    const inForce = node.configurations.from(node.chosenThrough + 1);
    return neighbors.memberAddresses(
      inForce.length > 0 ? inForce : node.configurations.all.map((each) => each.configuration),
    );
  }

  isLeading(): boolean {
    return this.internals.node.isEstablished;
  }

  onDuplicateGone(from: Identity): void {
    // Two processes ran on copies of the peer's data directory, so the survivor's votes must not count. Pretend to have
    // seen an impossibly high write number from it, so that its directory counts as rolled back. The peer
    // is notified in response to its next message.
    this.internals.node.step({ type: 'write-number-heard', from, writeNumber: Number.MAX_SAFE_INTEGER });
  }

  onPeerDisconnected(from: Identity): void {
    const { neighbors, sites, notifier, node, steps, stateManager, requests, loop } = this.internals;
    if (this.stopped || !neighbors.onDisconnected(from)) return;
    sites.onDisconnected(from);
    notifier.updatePeers();
    notifier.notifyHost();
    // Another process with the same id may still be connected.
    if (neighbors.has(from.replicaId)) return;
    if (node.leader === from.replicaId)
      steps.setCampaignReason(`the connection to the leader, replica ${from.replicaId}, closed`);
    node.step({ type: 'disconnected', peer: from.replicaId });
    stateManager.divergence.poller.onPeerDisconnected(from.replicaId);
    requests.onForwardsLost(from.replicaId, 'the connection to the leader closed');
    loop.drain();
    notifier.notifyHost();
  }

  campaign(): void {
    const { steps, node, loop } = this.internals;
    steps.setCampaignReason('it was instructed to campaign');
    node.step({ type: 'campaign' });
    loop.drain();
  }

  killRole(role: PaxosRole): void {
    const { roles, loop } = this.internals;
    if (!this.stopped) roles.kill(role);
    loop.drain();
  }

  restoreRole(role: PaxosRole): void {
    if (!this.stopped) this.internals.roles.restore(role);
  }

  recoverLog(done: (error: Error | null) => void): void {
    this.internals.roles.recoverLog(done);
  }

  status(): LogStatus {
    return describeStatus(this.internals);
  }

  sendToHost(to: ReplicaId, topic: string, body: Uint8Array): boolean {
    const { neighbors, traffic } = this.internals;
    if (this.stopped || !neighbors.has(to)) return false;
    return traffic.send(to, { type: 'owner-message', topic, body });
  }

  // Shutdown

  /** Requests that are in progress get a grace period, unless the caller has already waited for those that matter. */
  stop(done: () => void, inProgress: 'await-requests' | 'fail-requests' = 'await-requests'): void {
    const { requests, loop, tracer, node, membership, logDriver, stateManager, neighbors } = this.internals;
    const { toTicks } = this.internals;
    if (this.onStopped || this.stopped) return;
    if (inProgress === 'fail-requests') requests.failAll(STOPPING_REFUSAL.code, STOPPING_REFUSAL.message);
    loop.applyDeferredSlots();
    this.onStopped = done;
    loop.afterInput = () => this.finishStop();
    tracer.event('info', 'replica-stop');
    node.step({ type: 'transfer', to: membership.progress.successor });
    node.killRole('proposer');
    if (!logDriver.hasFailed) stateManager.applier.takeSnapshot();
    if (neighbors.ids.length > 0) this.shutdownTicksLeft = toTicks(SHUTDOWN_GRACE_MS);
    loop.drain();
  }

  /** Completes the shutdown once all requests are answered and the last snapshot is on disk. */
  private finishStop(): void {
    const { stateManager, requests, steps, repairer, scrubber } = this.internals;
    if (!this.onStopped || this.stopped || stateManager.applier.isTakingSnapshot) return;
    if (requests.unanswered > 0 && this.shutdownTicksLeft > 0) return;
    steps.record({ type: 'stopped' });
    this.stopped = true;
    requests.failAll(STOPPING_REFUSAL.code, STOPPING_REFUSAL.message);
    stateManager.close();
    repairer.close();
    scrubber.close();
    this.onStopped();
  }
}
