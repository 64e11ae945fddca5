/**
 * One replica of the log, on which a service runs (service.ts, handle.ts). This class wires up the components and
 * implements the methods that the host calls (documented in api.ts, and under TransportHandler in ports.ts). Each input
 * goes to the components that it concerns; then the main loop (loop.ts) runs until no more progress is possible without
 * waiting.
 *
 * The host is the kvd daemon or `openLog()`, with LevelDB and WebSockets, or the simulator, with virtual disks and a virtual network.
 * A replica has no clock, timer, randomness or promise of its own. It does I/O through ports: interfaces that the host
 * implements.
 *
 * Each component receives only the dependencies that it declares (replica-context.ts), never this object. Callbacks are
 * written as `() => this.loop.drain()`, not bound once, because the simulator injects bugs by replacing methods.
 */
import {
  type ClusterId,
  type Identity,
  type PaxosNode,
  type ReplicaId,
  type Slot,
  ZERO_BALLOT,
} from '@kvd/paxos';
import { CLUSTER_VERSION } from '@kvd/protocol/base';
import type { PaxosRole, LogOptions, LogPorts, LogStatus, LogApi } from './api.js';
import { MainLoop, rethrowAsInternalError } from './loop.js';
import { ClusterClock } from './leadership/cluster-clock.js';
import { SlowLeaderMonitor } from './leadership/leader-health.js';
import { Term } from './leadership/term.js';
import { CatchUpServer } from './log/catch-up.js';
import { CatchUpReporter } from './log/catch-up-reporter.js';
import { DiskProber } from './log/disk-prober.js';
import { HistoryRepairer } from './log/history-repairer.js';
import { Scrubber } from './log/scrubber.js';
import { LogDriver } from './log/log-driver.js';
import { ClusterVersionManager } from './membership/cluster-version-manager.js';
import { MembershipManager } from './membership/membership.js';
import { ChangeNotifier } from './change-notifier.js';
import { Neighbors } from './peers/neighbors.js';
import { PeerInbox } from './peers/peer-inbox.js';
import { PeerTraffic } from './peers/peer-traffic.js';
import type { TransportHandler } from './ports.js';
import { RequestRouter } from './requests/request-router.js';
import { RoleManager } from './role-manager.js';
import { ServingStatus, type ServingRefusal } from './serving-status.js';
import { SiteTracker } from './sites/site-tracker.js';
import { FreshnessTracker } from './stale-reads/freshness-tracker.js';
import { StateManager } from './state/state-manager.js';
import { describeStatus } from './status.js';
import { StepTracer } from './live-trace/step-tracer.js';
import type { PeerMessage } from './wire/peer-messages.js';
import { Tracer } from './tracer.js';
import { createCore } from './create-core.js';
import { createHandle } from './create-handle.js';
import type { ReplicaComponents } from './components.js';
import type { LogHandle, LoopPhase } from './handle.js';
import type { LogService } from './service.js';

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

export interface LogInternals extends ReplicaComponents {
  readonly loop: MainLoop;
  readonly inbox: PeerInbox;
}

export class ReplicatedLog implements LogApi, TransportHandler {
  readonly identity: Identity;
  /** All that the service may use. */
  readonly handle: LogHandle;
  /** The components, for the simulator's checkers and planted bugs, and for tests. No other code may use them. */
  readonly internals: LogInternals;
  /** Writes structured log lines. */
  private readonly tracer: Tracer;
  /** Reports events to the console's live trace. */
  private readonly steps: StepTracer;
  private readonly neighbors: Neighbors;
  private readonly versions: ClusterVersionManager;
  private readonly serving: ServingStatus;
  /** The Paxos roles that chaos testing has shut down. */
  private readonly killedRoles = new Set<PaxosRole>();
  private readonly notifier: ChangeNotifier;
  private readonly roles: RoleManager;
  private readonly inbox: PeerInbox;
  private readonly loop: MainLoop;
  /** The Paxos core. */
  private readonly node: PaxosNode;
  private readonly logDriver: LogDriver;
  private readonly traffic: PeerTraffic;
  private readonly clock: ClusterClock;
  private readonly sites: SiteTracker;
  private readonly freshness: FreshnessTracker;
  private readonly requests: RequestRouter;
  private readonly membership: MembershipManager;
  private readonly stateManager: StateManager;
  private readonly repairer: HistoryRepairer;
  private readonly scrubber: Scrubber;
  private readonly catchUp: CatchUpServer;
  private readonly catchUpReporter: CatchUpReporter;
  private readonly diskProber: DiskProber;
  private readonly slowLeader: SlowLeaderMonitor;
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
  private readonly toTicks = (ms: number): number => Math.max(1, Math.round(ms / this.options.tickMs));

  /** Builds the components from the lowest layer up. Each calls a higher one only through the callbacks given here. */
  constructor(
    private readonly options: LogOptions,
    private readonly ports: LogPorts,
    private readonly service: LogService,
  ) {
    const { log, state, transport, random } = ports;
    const { supportedVersion = CLUSTER_VERSION, tickMs, electionTimeoutMs } = options;
    const { identity, configurations } = log.recovered;
    this.identity = identity;
    const { killedRoles, toTicks } = this;
    const slowMs = (): number => this.slowMs;
    const isDiskFull = (): boolean => this.isDiskFull;
    const isStopped = (): boolean => this.stopped;

    this.tracer = new Tracer(ports.trace, identity.replicaId);
    this.steps = new StepTracer(identity.replicaId, ports.recorder);
    this.neighbors = new Neighbors(identity, options, configurations.at(-1)?.configuration);
    this.versions = new ClusterVersionManager(
      supportedVersion,
      identity,
      this.neighbors,
      () => this.node,
      options.holdUpgrade,
    );
    const { tracer, steps, neighbors, versions } = this;
    this.node = createCore({
      identity,
      options,
      ports,
      versions,
      neighbors,
      toTicks,
      mayServe: () => !this.serving.isStateBehindLog,
      wantsChosenNotice: () => service.slotUrgency() !== 'none',
      campaignDelayTicks: () => this.membership.preference.campaignDelayTicks,
      isQuorumDistant: () => this.sites.isQuorumDistant,
    });
    this.logDriver = new LogDriver(log, {
      onPersisted: (writeNumber, deferredMessages, persist) =>
        this.loop.onPersisted(writeNumber, deferredMessages, persist),
      onLogFailure: (error) => this.loop.onLogFailure(error),
    });
    const { node, logDriver } = this;
    this.traffic = new PeerTraffic(
      service.codec,
      logDriver,
      transport,
      () => ({ ballot: node.leadingBallot ?? ZERO_BALLOT, appliedThrough: state.appliedThrough }),
      (peer, type) => node.mayDelay(peer, type),
    );
    this.clock = new ClusterClock(tickMs, electionTimeoutMs);
    const term = new Term(node, state);
    this.repairer = new HistoryRepairer({
      identity,
      options,
      ports,
      node,
      logDriver,
      neighbors,
      tracer,
      toTicks,
      isStopped,
      traffic: this.traffic,
      isDisputed: () => this.stateManager.isDisputed,
      isNeeded: (slot) => this.stateManager.isNeeded(slot),
      onLost: (slot, throughSlot, reason) => this.stateManager.onSlotsLost(slot, throughSlot, reason),
      onProgress: () => this.loop.onProgress(),
    });
    const { repairer } = this;
    this.scrubber = new Scrubber({
      options,
      ports,
      service,
      logDriver,
      tracer,
      toTicks,
      isStopped,
      repairer,
    });
    this.catchUp = new CatchUpServer(repairer, logDriver, () => node.chosenThrough, {
      send: (to, message) => this.loop.respondToFetch(to, message),
      persistChosenThrough: () => node.step({ type: 'persist-chosen-through' }),
      onReadFailure: (error) => tracer.event('error', 'log-read-failed', { error: error.message }),
    });
    const { traffic, clock, catchUp } = this;
    this.sites = new SiteTracker({ identity, options, ports, node, neighbors, traffic, slowMs, toTicks });
    this.freshness = new FreshnessTracker({
      identity,
      options,
      ports,
      node,
      traffic,
      isConfirmed: () => this.serving.isConfirmed,
    });
    const { sites, freshness } = this;

    // Membership and the state
    this.membership = new MembershipManager({
      service,
      identity,
      options,
      ports,
      tracer,
      node,
      logDriver,
      neighbors,
      versions,
      traffic,
      sites,
      slowMs,
      isDiskFull,
      toTicks,
      canLead: () => this.onStopped === null && !this.isDiskFull && this.serving.canLead,
      durableThrough: () => this.stateManager.durableThrough,
      appliedThrough: () => state.appliedThrough,
      retryRequest: (pending, why) => this.requests.retry(pending, why),
      onFailure: (failure) => this.loop.onFailure(failure),
    });
    const { membership } = this;
    this.diskProber = new DiskProber({
      node,
      logDriver,
      slowMs,
      toTicks,
      isPreferredToLeader: () => membership.preference.isPreferredToLeader,
    });
    this.stateManager = new StateManager({
      service,
      identity,
      versions,
      options,
      ports,
      tracer,
      node,
      logDriver,
      neighbors,
      traffic,
      isStopped,
      toTicks,
      membership,
      repairer,
      onApplied: (entry, results) => this.loop.onApplied(entry, results),
      onSkipped: (slot) => this.loop.onSkipped(slot),
      onTrustChanged: (error, divergence) => this.loop.onTrustChanged(error, divergence),
      onProgress: () => this.loop.onProgress(),
    });
    const { stateManager } = this;
    this.serving = new ServingStatus({
      identity,
      options,
      ports,
      node,
      logDriver,
      killedRoles,
      stateManager,
    });
    const { serving } = this;
    this.catchUpReporter = new CatchUpReporter({
      node,
      logDriver,
      neighbors,
      traffic,
      toTicks,
      receiver: stateManager.receiver,
    });

    // Random, so that a late response to a request forwarded before a restart matches no new request.
    const firstForwardId = 1 + Math.floor(random() * 2 ** 48);
    this.requests = new RequestRouter(
      {
        identity,
        options,
        steps,
        service,
        traffic,
        toTicks,
        ports,
        node,
        clock,
        versions,
        sites,
        membership,
        serving,
        drain: () => this.loop.drain(),
        drainAtEndOfTurn: () => this.loop.drainAtEndOfTurn(),
      },
      firstForwardId,
    );
    const { requests } = this;
    const { progress } = membership;
    this.slowLeader = new SlowLeaderMonitor({ identity, options, tracer, node, slowMs }, progress);
    this.mayBeIdle = progress.electionTicks >= Math.max(IDLE_ELECTION_TICKS_MIN, 4 * progress.reportTicks);

    // The components that drive the others
    this.notifier = new ChangeNotifier({
      ports,
      tracer,
      steps,
      node,
      logDriver,
      neighbors,
      versions,
      membership,
      serving,
      requests,
    });
    const { notifier } = this;
    this.loop = new MainLoop({
      service,
      identity,
      options,
      ports,
      tracer,
      steps,
      node,
      logDriver,
      traffic,
      killedRoles,
      isStopped,
      term,
      membership,
      stateManager,
      requests,
      catchUp,
      notifier,
      finishStop: () => this.finishStop(),
    });
    this.roles = new RoleManager({
      service,
      ports,
      tracer,
      steps,
      node,
      logDriver,
      killedRoles,
      stateManager,
      loop: this.loop,
    });
    this.inbox = new PeerInbox({
      service,
      ports,
      steps,
      node,
      traffic,
      membership,
      stateManager,
      requests,
      notifier,
      sites,
      freshness,
      repairer,
      catchUpReporter: this.catchUpReporter,
    });
    this.internals = {
      identity,
      options,
      ports,
      service,
      tracer,
      steps,
      node,
      logDriver,
      neighbors,
      versions,
      traffic,
      clock,
      term,
      killedRoles,
      slowMs,
      isDiskFull,
      isStopped,
      toTicks,
      sites,
      freshness,
      membership,
      stateManager,
      serving,
      requests,
      catchUp,
      repairer,
      scrubber: this.scrubber,
      loop: this.loop,
      inbox: this.inbox,
    };
    this.handle = createHandle({
      ...this.internals,
      wake: () => this.wake(),
      phase: () => this.phase,
    });
  }

  /** Called once, before any input. Reports what the replica knows to the host, and resumes from where it stopped. */
  start(): void {
    this.stateManager.finishInstall(this.ports.log.recovered);
    this.notifier.checkConfiguration();
    this.tracer.event('info', 'replica-start', {
      ...this.identity,
      chosenThrough: this.node.chosenThrough,
    });
    this.steps.record({ type: 'started' });
    this.loop.drain();
  }

  /** The log on disk holds the chosen slots above `truncatedThrough` through `chosenThrough`, except for holes. */
  get heldSlots(): { readonly truncatedThrough: Slot; readonly chosenThrough: Slot } {
    const { deletedThrough, chosenThrough, hasFailed } = this.logDriver;
    return { truncatedThrough: deletedThrough, chosenThrough: hasFailed ? 0 : chosenThrough };
  }

  private get phase(): LoopPhase {
    if (this.stopped) return 'stopped';
    return this.onStopped === null ? 'running' : 'stopping';
  }

  // Inputs

  tick(wallMs: number): void {
    if (this.stopped) return;
    this.idleTicks += 1;
    // A large message that is still arriving shows that its sender is alive, and may be delaying other messages.
    for (const peer of this.ports.transport.peersWithPartialFrames()) {
      this.node.step({ type: 'arriving', peer });
      this.stateManager.receiver.onPartialFrame(peer);
    }
    this.freshness.tick();
    this.node.step({ type: 'tick' });
    // Tell waiting followers of chosen slots that no later proposal has announced.
    if (this.node.hasPendingNotice) this.node.step({ type: 'tell-chosen' });
    const { leadingBallot } = this.node;
    if (leadingBallot !== null) {
      this.clock.startLeadership(leadingBallot, this.ports.state.clusterMs);
      // A leader that holds requests back renews no lease, so it must not let one expire either.
      if (this.serving.isConfirmed && !this.versions.isBelowMinimum)
        this.clock.tick(this.node.confirmedRound);
    }
    this.sites.tick();
    this.membership.tick();
    this.slowLeader.tick();
    this.diskProber.tick();
    this.serving.tick();
    this.repairer.tick();
    this.scrubber.tick();
    this.stateManager.tick();
    this.catchUpReporter.tick();
    this.service.onTick(wallMs);
    this.stateManager.applier.takeSnapshotIfDue();
    this.requests.tick(wallMs);
    this.shutdownTicksLeft -= 1;
    this.loop.drain();
  }

  get isIdle(): boolean {
    return this.mayBeIdle && this.idleTicks >= IDLE_TICKS;
  }

  private wake(): void {
    this.idleTicks = 0;
    this.loop.applyDeferredSlots();
  }

  onPeerFrame(from: Identity, bytes: Uint8Array): number {
    if (this.stopped) return 0;
    let messages = 0;
    let hasOnlyAccepts = true;
    this.service.codec.decodeFrame(bytes, ({ writeNumber, message }) => {
      messages += 1;
      hasOnlyAccepts &&= message.type === 'accept';
      if (!ROUTINE_MESSAGES.has(message.type)) this.idleTicks = 0;
      rethrowAsInternalError(() => this.inbox.dispatch(from, writeNumber, message));
    });
    this.loop.drain(hasOnlyAccepts ? 'may-defer-apply' : 'apply-now');
    return messages;
  }

  onPeerConnected(
    from: Identity,
    address: string,
    clusterId: ClusterId,
    supportedVersion: number,
    holdsUpgrade = false,
  ): void {
    this.neighbors.onConnected(from, address, supportedVersion, holdsUpgrade);
    this.sites.onConnected();
    this.membership.onConnected(from);
    this.stateManager.divergence.poller.onPeerConnected();
    if (clusterId !== '') this.node.onClusterExists(clusterId);
    this.notifier.updatePeers();
    this.notifier.notifyHost();
  }

  isLeading(): boolean {
    return this.node.isEstablished;
  }

  onDuplicateGone(from: Identity): void {
    // Two processes ran on copies of the peer's data directory, so the survivor's votes must not count. Pretend to have
    // seen an impossibly high write number from it, so that its directory counts as rolled back. The peer
    // is notified in response to its next message.
    this.node.step({ type: 'write-number-heard', from, writeNumber: Number.MAX_SAFE_INTEGER });
  }

  onPeerDisconnected(from: Identity): void {
    if (this.stopped || !this.neighbors.onDisconnected(from)) return;
    this.sites.onDisconnected(from);
    this.notifier.updatePeers();
    this.notifier.notifyHost();
    // Another process with the same id may still be connected.
    if (this.neighbors.has(from.replicaId)) return;
    if (this.node.leader === from.replicaId)
      this.steps.setCampaignReason(`the connection to the leader, replica ${from.replicaId}, closed`);
    this.node.step({ type: 'disconnected', peer: from.replicaId });
    this.stateManager.divergence.poller.onPeerDisconnected(from.replicaId);
    this.requests.onForwardsLost(from.replicaId, 'the connection to the leader closed');
    this.loop.drain();
    this.notifier.notifyHost();
  }

  campaign(): void {
    this.steps.setCampaignReason('it was instructed to campaign');
    this.node.step({ type: 'campaign' });
    this.loop.drain();
  }

  killRole(role: PaxosRole): void {
    if (!this.stopped) this.roles.kill(role);
    this.loop.drain();
  }

  restoreRole(role: PaxosRole): void {
    if (!this.stopped) this.roles.restore(role);
  }

  recoverLog(done: (error: Error | null) => void): void {
    this.roles.recoverLog(done);
  }

  status(): LogStatus {
    return describeStatus(this.internals);
  }

  sendToHost(to: ReplicaId, topic: string, body: Uint8Array): boolean {
    if (this.stopped || !this.neighbors.has(to)) return false;
    return this.traffic.send(to, { type: 'owner-message', topic, body });
  }

  // Shutdown

  /** Requests that are in progress get a grace period, unless the caller has already waited for those that matter. */
  stop(done: () => void, inProgress: 'await-requests' | 'fail-requests' = 'await-requests'): void {
    if (this.onStopped || this.stopped) return;
    if (inProgress === 'fail-requests')
      this.requests.failAll(STOPPING_REFUSAL.code, STOPPING_REFUSAL.message);
    this.loop.applyDeferredSlots();
    this.onStopped = done;
    this.tracer.event('info', 'replica-stop');
    this.node.step({ type: 'transfer', to: this.membership.progress.successor });
    this.node.killRole('proposer');
    if (!this.logDriver.hasFailed) this.stateManager.applier.takeSnapshot();
    if (this.neighbors.ids.length > 0) this.shutdownTicksLeft = this.toTicks(SHUTDOWN_GRACE_MS);
    this.loop.drain();
  }

  /** Completes the shutdown once all requests are answered and the last snapshot is on disk. */
  private finishStop(): void {
    if (!this.onStopped || this.stopped || this.stateManager.applier.isTakingSnapshot) return;
    if (this.requests.unanswered > 0 && this.shutdownTicksLeft > 0) return;
    this.steps.record({ type: 'stopped' });
    this.stopped = true;
    this.requests.failAll(STOPPING_REFUSAL.code, STOPPING_REFUSAL.message);
    this.stateManager.close();
    this.repairer.close();
    this.scrubber.close();
    this.onStopped();
  }
}
