/**
 * A replica: wires up its components and implements the methods that its host calls. Each input goes to the components
 * that it concerns; then the main loop (loop.ts) runs until no more progress is possible without waiting.
 *
 * The same class runs in kvd, on LevelDB and ws, and in the simulator, on virtual disks and a virtual network. It has
 * no clock, timer, randomness or promise of its own; slow work completes through ports.
 *
 * Each component receives only the dependencies that it declares (replica-context.ts), never this object. The simulator
 * plants bugs by replacing methods of the components, so callbacks look a method up when they are called.
 */
import {
  type ClusterId,
  type Identity,
  type PaxosNode,
  type ReplicaId,
  type Slot,
  ZERO_BALLOT,
} from '@kvd/paxos';
import {
  errorResponse,
  LEVEL,
  type RequiredPermission,
  OWNERS_LEVEL,
  type Refusal,
  type Request,
  type Revision,
  type TokenId,
  type WatchRequest,
} from '@kvd/protocol';
import type {
  PaxosRole,
  ReplicaApi,
  ReplicaOptions,
  ReplicaPorts,
  ReplicaStatus,
  ReplySink,
  WatchSink,
} from './api.js';
import { Loop, orDefect } from './loop.js';
import { ClusterClock } from './leadership/cluster-clock.js';
import { Housekeeper } from './leadership/leader-maintenance.js';
import { JournalTrimmer } from './leadership/journal-trimmer.js';
import { LeaderQueueTimers } from './leadership/queue-timers.js';
import { SlowLeader } from './leadership/leader-health.js';
import { CatchUp } from './log/catch-up.js';
import { LogDriver } from './log/log-driver.js';
import { Levels } from './membership/cluster-version-manager.js';
import { Membership } from './membership/membership.js';
import { ChangeNotifier } from './change-notifier.js';
import { Neighbors } from './peers/neighbors.js';
import { PeerInbox } from './peers/peer-inbox.js';
import { PeerTraffic } from './peers/peer-traffic.js';
import type { TransportHandler } from './ports.js';
import { OwnRequests } from './requests/internal-requests.js';
import { RequestServer } from './requests/request-server.js';
import { Roles } from './role-manager.js';
import { Serving, type ServingRefusal } from './serving-status.js';
import { StateKeeper } from './state/state-manager.js';
import { describeStatus, type StatusSources } from './status.js';
import { StepTracer } from './live-trace/step-tracer.js';
import { WatchHub } from './watches/watch-hub.js';
import { WatchRights } from './watches/watch-authorizer.js';
import { decodePeerFrame, type PeerMessage } from './wire/peer-codec.js';
import { Tracer } from './tracer.js';
import { refusalOfCommand } from './requests/client-commands.js';
import { makeCore } from './create-core.js';

const IS_STOPPING: ServingRefusal = { code: 'KVD_UNAVAILABLE', message: 'the replica is stopping' };
/**
 * The number of ticks after the last request in which work may still be pending, such as a flush or a late response.
 */
const QUIET_TICKS = 20;
/** Two ticks may be coalesced only if an election timeout spans at least this many ticks and four heartbeats. */
const QUIET_ELECTION_TICKS = 8;
/** The grace period after stop(), in which the next leader may still respond to requests. */
const SHUTDOWN_GRACE_MS = 1_000;
/** Without a leader, watches stay open for at least this long, and for at least this many election timeouts. */
const LEADERLESS_MS_MIN = 10_000;
const LEADERLESS_ELECTIONS = 5;
/** The messages that replicas exchange when the cluster is idle. */
const ROUTINE: ReadonlySet<PeerMessage['type']> = new Set([
  'heartbeat',
  'heartbeat-answer',
  'eager-answer',
  'report',
  'owner-message',
]);

export class Replica implements ReplicaApi, TransportHandler {
  readonly identity: Identity;
  readonly tracer: Tracer;
  readonly steps: StepTracer;
  readonly neighbours: Neighbors;
  readonly levels: Levels;
  readonly serving: Serving;
  readonly down = new Set<PaxosRole>();
  readonly notices: ChangeNotifier;
  readonly roles: Roles;
  readonly inbox: PeerInbox;
  readonly loop: Loop;
  readonly own: OwnRequests;
  readonly node: PaxosNode;
  readonly driver: LogDriver;
  readonly traffic: PeerTraffic;
  readonly clock: ClusterClock;
  readonly requests: RequestServer;
  readonly watches: WatchHub;
  readonly membership: Membership;
  readonly keeper: StateKeeper;
  readonly catchUp: CatchUp;
  readonly watchRights: WatchRights;
  private readonly housekeeper: Housekeeper;
  private readonly trimmer: JournalTrimmer;
  private readonly queueTimers: LeaderQueueTimers;
  private readonly slowLeader: SlowLeader;
  private readonly statusSources: StatusSources;
  slowMs = 0;
  isDiskFull = false;
  logReadFrom = (): Slot => Number.POSITIVE_INFINITY;
  stopped = false;
  private stopping: (() => void) | null = null;
  /** Ticks until stop() fails the requests that are still unanswered. */
  private shutdownTicksLeft = 0;
  private readonly mayBeQuiet: boolean;
  /** Ticks since the last request or message that was not routine. */
  private quietTicks = 0;
  private readonly ticks = (ms: number): number => Math.max(1, Math.round(ms / this.options.tickMs));

  /** Builds the components from the lowest layer up. Each calls a higher one only through the callbacks given here. */
  constructor(
    readonly options: ReplicaOptions,
    readonly ports: ReplicaPorts,
  ) {
    const { log, state, transport, random } = ports;
    const { level = LEVEL, tickMs, electionTimeoutMs } = options;
    const { identity, configurations } = log.recovered;
    this.identity = identity;
    const { down, ticks } = this;
    const slowMs = (): number => this.slowMs;
    const isDiskFull = (): boolean => this.isDiskFull;
    const logReadFrom = (): Slot => this.logReadFrom();
    const isStopped = (): boolean => this.stopped;

    this.tracer = new Tracer(ports.trace, identity.replicaId);
    this.steps = new StepTracer(identity.replicaId, ports.recorder);
    this.neighbours = new Neighbors(identity, options, configurations.at(-1)?.configuration);
    this.levels = new Levels(level, identity, this.neighbours, () => this.node);
    const { tracer, steps, neighbours, levels } = this;
    this.node = makeCore({
      identity,
      options,
      ports,
      levels,
      neighbours,
      ticks,
      mayServe: () => !this.serving.isStateBehindLog,
      isAwaited: () => this.watches.size > 0 && levels.isPrompt(this.node.leader),
    });
    this.driver = new LogDriver(log, {
      onPersisted: (marker, after, persist) => this.loop.onPersisted(marker, after, persist),
      onLogFailure: (error) => this.loop.onLogFailure(error),
    });
    const { node, driver } = this;
    this.traffic = new PeerTraffic(driver, transport, (peer) =>
      levels.isPrompt(peer)
        ? { ballot: node.leadingBallot ?? ZERO_BALLOT, appliedThrough: state.appliedThrough }
        : null,
    );
    this.clock = new ClusterClock(tickMs, electionTimeoutMs);
    this.catchUp = new CatchUp(log, driver, () => node.chosenThrough, {
      send: (to, message) => this.loop.answerFetch(to, message),
      wantChosenThrough: () => node.step({ type: 'persist-chosen-through' }),
      onReadFailure: (error) => tracer.event('error', 'log-read-failed', { error: error.message }),
    });
    const { traffic, clock, catchUp } = this;

    // Membership and the state
    this.membership = new Membership({
      identity,
      options,
      ports,
      tracer,
      node,
      driver,
      neighbours,
      levels,
      traffic,
      slowMs,
      isDiskFull,
      ticks,
      durableThrough: () => this.keeper.durableThrough,
      retry: (pending, why) => this.requests.retry(pending, why),
      onFailure: (failure) => this.loop.onFailure(failure),
    });
    const { membership } = this;
    this.keeper = new StateKeeper({
      options,
      ports,
      tracer,
      node,
      driver,
      neighbours,
      traffic,
      logReadFrom,
      isStopped,
      ticks,
      membership,
      onApplied: (entry, results) => this.loop.onApplied(entry, results),
      onSkipped: (slot) => this.loop.onSkipped(slot),
      onTrust: (error) => this.loop.onTrust(error),
      onProgress: () => this.loop.progress(),
    });
    const { keeper } = this;
    this.serving = new Serving({ identity, options, ports, node, driver, down, keeper });
    const { serving } = this;

    // Requests and watches
    const firstForwardId = 1 + Math.floor(random() * 2 ** 48);
    this.requests = new RequestServer(
      {
        identity,
        options,
        steps,
        neighbours,
        levels,
        traffic,
        ticks,
        ports,
        node,
        clock,
        membership,
        keeper,
        serving,
        sendInternal: (command, done) => this.own.send(command, done),
        drain: () => this.loop.drain(),
      },
      firstForwardId,
    );
    const { requests } = this;
    this.own = new OwnRequests({ ports, node, levels, requests });
    this.watches = this.makeWatches();
    this.watchRights = new WatchRights(state, this.watches, tracer, tickMs);
    const { watches, watchRights } = this;

    // The leader's background work
    this.housekeeper = new Housekeeper(
      state,
      tickMs,
      this.own.propose,
      () => this.levels.present,
      options.history,
    );
    this.trimmer = new JournalTrimmer(state, tickMs, this.own.propose);
    this.queueTimers = new LeaderQueueTimers(
      state,
      ports.nextTime ?? (() => ({ kind: 'never' })),
      this.own.propose,
      this.tracer,
      (error) => this.keeper.onReadFailure(error),
    );
    const { standing } = membership;
    this.slowLeader = new SlowLeader({ identity, options, tracer, node, slowMs }, standing);
    this.mayBeQuiet = standing.electionTicks >= Math.max(QUIET_ELECTION_TICKS, 4 * standing.reportTicks);

    // The components that drive the others
    this.notices = new ChangeNotifier({
      ports,
      tracer,
      steps,
      node,
      driver,
      neighbours,
      membership,
      requests,
    });
    const { notices } = this;
    this.loop = new Loop({
      identity,
      ports,
      tracer,
      steps,
      node,
      driver,
      traffic,
      down,
      isStopped,
      membership,
      keeper,
      requests,
      watches,
      watchRights,
      catchUp,
      notices,
      finishStop: () => this.finishStop(),
    });
    this.roles = new Roles({ ports, tracer, steps, node, driver, down, keeper, watches, loop: this.loop });
    this.inbox = new PeerInbox({ ports, steps, node, traffic, membership, keeper, requests, notices });
    this.statusSources = {
      identity,
      options,
      ports,
      node,
      driver,
      neighbours,
      levels,
      down,
      isStopped,
      keeper,
      serving,
      requests,
      watches,
    };
  }

  private makeWatches(): WatchHub {
    const { tickMs, electionTimeoutMs } = this.options;
    const leaderlessMs = Math.max(LEADERLESS_MS_MIN, LEADERLESS_ELECTIONS * electionTimeoutMs);
    return new WatchHub(this.ports.state, this.tracer, {
      tickMs,
      leaderlessMs,
      askNow: (answer) => this.own.askNow(leaderlessMs, answer),
      onStateFailure: (error) => this.keeper.onReadFailure(error),
    });
  }

  /** Called once, before any input. Reports what the replica knows to the host, and resumes from where it stopped. */
  start(): void {
    this.keeper.finishInstall(this.ports.log.recovered);
    this.notices.lookAtConfiguration();
    this.tracer.event('info', 'replica-start', {
      ...this.identity,
      chosenThrough: this.node.chosenThrough,
    });
    this.steps.tell({ type: 'started' });
    this.loop.drain();
  }

  /** The range of slots that the log on disk holds and records as chosen. */
  get heldSlots(): { readonly cutThrough: Slot; readonly chosenThrough: Slot } {
    const { cutThrough, chosenThrough, hasFailed } = this.driver;
    return { cutThrough, chosenThrough: hasFailed ? 0 : chosenThrough };
  }

  // Inputs

  tick(wallMs: number, agreedMs = wallMs): void {
    if (this.stopped) return;
    this.quietTicks += 1;
    for (const peer of this.ports.transport.arriving()) {
      this.node.step({ type: 'arriving', peer });
      this.keeper.receiver.onArriving(peer);
    }
    this.node.step({ type: 'tick' });
    if (this.node.owesNotice) this.node.step({ type: 'tell-chosen' });
    const { leadingBallot } = this.node;
    if (leadingBallot !== null) {
      this.clock.lead(leadingBallot, this.ports.state.clusterMs);
      this.clock.tick(this.node.confirmedRound);
      if (this.node.isEstablished) {
        const nowMs = this.clock.read(this.ports.state.clusterMs);
        this.housekeeper.tick(nowMs);
        this.trimmer.tick(nowMs);
        this.queueTimers.tick({ clusterMs: nowMs, wallMs: agreedMs }, this.levels.present);
      }
    }
    this.membership.tick();
    this.slowLeader.tick();
    this.serving.tick();
    this.keeper.tick();
    this.requests.tick(wallMs, agreedMs);
    this.watches.tick(this.node.leader !== 0);
    this.watchRights.tick(wallMs);
    this.shutdownTicksLeft -= 1;
    this.loop.drain();
  }

  get isQuiet(): boolean {
    return this.mayBeQuiet && this.quietTicks >= QUIET_TICKS;
  }

  request(sink: ReplySink, requestId: number, request: Request): void {
    this.quietTicks = 0;
    const refusal = this.stopping ? IS_STOPPING : refusalOfCommand(request);
    if (refusal !== null) {
      sink.reply(requestId, errorResponse(refusal.code, refusal.message));
      return;
    }
    const pending = orDefect(() => this.requests.request(sink, requestId, request, false));
    if (request.type === 'mutate' && pending !== null) this.watches.onChange(pending);
    this.loop.drainAtEndOfTurn();
  }

  forgetSink(sink: ReplySink, requestId?: number): void {
    this.requests.forgetSink(sink, requestId);
    if (!this.stopped && this.requests.hasWork) this.loop.drainAtEndOfTurn();
  }

  refusalOf(needs: readonly RequiredPermission[], token: TokenId): Refusal | null {
    return this.ports.state.refusalOf(() => needs, token, this.requests.wallMs);
  }

  takeTurn(token: TokenId): string | null {
    return this.requests.limits.takeTurn(token);
  }

  watch(sink: WatchSink, watchId: number, request: WatchRequest): void {
    this.quietTicks = 0;
    const { serving, watchRights } = this;
    const refusal = this.stopping
      ? IS_STOPPING
      : (serving.refusal ?? serving.staleRefusal ?? watchRights.refusalOf(sink, request));
    if (refusal === null) {
      orDefect(() => this.watches.open(sink, watchId, request));
      this.loop.drainAtEndOfTurn();
    } else sink.tell(watchId, { type: 'ended', ...refusal, resumeRevision: request.fromRevision });
  }

  unwatch(sink: WatchSink, watchId: number): void {
    this.watches.close(sink, watchId);
  }

  forgetWatches(sink: WatchSink): void {
    this.watches.forget(sink);
  }

  watchedThrough(sink: WatchSink): Revision | null {
    return this.watches.toldThrough(sink);
  }

  onPeerFrame(from: Identity, bytes: Uint8Array): number {
    if (this.stopped) return 0;
    let messages = 0;
    decodePeerFrame(bytes, ({ marker, message }) => {
      messages += 1;
      if (!ROUTINE.has(message.type)) this.quietTicks = 0;
      orDefect(() => this.inbox.take(from, marker, message));
    });
    this.loop.drain();
    return messages;
  }

  onPeerConnected(from: Identity, address: string, clusterId: ClusterId, level: number): void {
    this.neighbours.onConnected(from, address, level);
    this.membership.onConnected(from);
    if (clusterId !== '') this.node.heardOfCluster();
    this.notices.updatePeers();
    this.notices.changed();
  }

  isLeading(): boolean {
    return this.node.isEstablished;
  }

  onTwinGone(from: Identity): void {
    // Pretend to have seen a marker higher than any that the process can have written, so that its directory counts as
    // rolled back. The peer is notified in response to its next message.
    this.node.step({ type: 'marker-heard', from, marker: Number.MAX_SAFE_INTEGER });
  }

  onPeerDisconnected(from: Identity): void {
    if (this.stopped || !this.neighbours.onDisconnected(from)) return;
    this.notices.updatePeers();
    this.notices.changed();
    // Another process with the same id may still be connected.
    if (this.neighbours.has(from.replicaId)) return;
    if (this.node.leader === from.replicaId)
      this.steps.because(`the connection to the leader, replica ${from.replicaId}, closed`);
    this.node.step({ type: 'disconnected', peer: from.replicaId });
    this.requests.onForwardsLost(from.replicaId, 'the connection to the leader ended');
    this.loop.drain();
    this.notices.changed();
  }

  campaign(): void {
    this.steps.because('it was instructed to campaign');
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

  status(): ReplicaStatus {
    return describeStatus(this.statusSources);
  }

  tellOwner(to: ReplicaId, topic: string, body: Uint8Array): boolean {
    const peers = this.neighbours.of(to);
    if (this.stopped || peers.length === 0 || peers.some(({ level }) => level < OWNERS_LEVEL)) return false;
    return this.traffic.send(to, { type: 'owner-message', topic, body });
  }

  // Shutdown

  stop(done: () => void): void {
    if (this.stopping || this.stopped) return;
    this.stopping = done;
    this.tracer.event('info', 'replica-stop');
    this.node.step({ type: 'transfer', to: this.membership.standing.successor });
    this.node.killRole('proposer');
    if (!this.driver.hasFailed) this.keeper.applier.flush();
    if (this.neighbours.ids.length > 0) this.shutdownTicksLeft = this.ticks(SHUTDOWN_GRACE_MS);
    this.watches.endAll(IS_STOPPING.code, IS_STOPPING.message);
    this.loop.drain();
  }

  /** Completes the shutdown once all requests are answered and everything is flushed. */
  private finishStop(): void {
    if (!this.stopping || this.stopped || this.keeper.applier.isFlushing) return;
    if (this.requests.unanswered > 0 && this.shutdownTicksLeft > 0) return;
    this.steps.tell({ type: 'stopped' });
    this.stopped = true;
    this.requests.failAll(IS_STOPPING.code, IS_STOPPING.message);
    this.watches.stop();
    this.keeper.close();
    this.stopping();
  }
}
