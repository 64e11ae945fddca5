/**
 * A replica: wires up its components and implements the methods that its owner calls. Each input goes to the components
 * that it concerns; then the main loop (loop.ts) runs until no more progress is possible without waiting.
 *
 * The same class runs in kvd, on LevelDB and ws, and in the simulator, on virtual disks and a virtual network. It has
 * no clock, timer, randomness or promise of its own; slow work completes through ports.
 *
 * Each component receives this object, and declares which parts of it it uses (replica-context.ts). The simulator replaces some
 * of their methods to plant bugs.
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
import { makeCore, type ReplicaComponents } from './components.js';
import { Loop, orDefect } from './loop.js';
import { ClusterClock } from './leadership/cluster-clock.js';
import { Housekeeper } from './leadership/housekeeper.js';
import { JournalTrimmer } from './leadership/journal-trimmer.js';
import { LeaderQueueTimers } from './leadership/queue-timers.js';
import { SlowLeader } from './leadership/leader-health.js';
import { CatchUp } from './log/catch-up.js';
import { LogDriver } from './log/log-driver.js';
import { Levels } from './membership/levels.js';
import { Membership } from './membership/membership.js';
import { ChangeNotifier } from './change-notifier.js';
import { Neighbors } from './peers/neighbors.js';
import { PeerInbox } from './peers/peer-inbox.js';
import { PeerTraffic } from './peers/peer-traffic.js';
import type { TransportHandler } from './ports.js';
import { refusalOfCommand } from './flow-control/token-limits.js';
import { OwnRequests } from './requests/own-requests.js';
import { RequestServer } from './requests/request-server.js';
import { Roles } from './roles.js';
import { Serving, type ServingRefusal } from './serving.js';
import { StateKeeper } from './state/state-keeper.js';
import { describeStatus } from './status.js';
import { StepTracer } from './steps/steps.js';
import { Tracer } from './replica-context.js';
import { WatchHub } from './watches/watch-hub.js';
import { WatchRights } from './watches/watch-rights.js';
import { decodePeerFrame, type PeerMessage } from './wire/peer-codec.js';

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

export class Replica implements ReplicaApi, TransportHandler, ReplicaComponents {
  readonly identity: Identity;
  readonly tracer: Tracer;
  readonly steps: StepTracer;
  readonly neighbours: Neighbors;
  readonly levels: Levels;
  readonly serving = new Serving(this);
  readonly down = new Set<PaxosRole>();
  readonly notices = new ChangeNotifier(this);
  readonly roles = new Roles(this);
  readonly inbox = new PeerInbox(this);
  readonly loop = new Loop(this);
  readonly own = new OwnRequests(this);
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

  constructor(
    readonly options: ReplicaOptions,
    readonly ports: ReplicaPorts,
  ) {
    const { log, state, transport, random } = ports;
    const { level = LEVEL, tickMs, electionTimeoutMs } = options;
    this.identity = log.recovered.identity;
    const { replicaId } = this.identity;
    this.tracer = new Tracer(ports.trace, replicaId);
    this.steps = new StepTracer(replicaId, ports.recorder);
    this.neighbours = new Neighbors(
      this.identity,
      options,
      log.recovered.configurations.at(-1)?.configuration,
    );
    this.levels = new Levels(level, this.identity, this.neighbours, () => this.node);
    this.node = makeCore(this);
    this.driver = new LogDriver(log, {
      onPersisted: (marker, after, persist) => this.loop.onPersisted(marker, after, persist),
      onLogFailure: (error) => this.loop.onLogFailure(error),
    });
    this.traffic = new PeerTraffic(this.driver, transport, (peer) =>
      this.levels.isPrompt(peer)
        ? { ballot: this.node.leadingBallot ?? ZERO_BALLOT, appliedThrough: state.appliedThrough }
        : null,
    );
    this.clock = new ClusterClock(tickMs, electionTimeoutMs);
    this.requests = new RequestServer(this, 1 + Math.floor(random() * 2 ** 48));
    this.watches = this.makeWatches();
    this.watchRights = new WatchRights(state, this.watches, this.tracer, tickMs);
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
    this.membership = new Membership(this);
    const { standing } = this.membership;
    this.slowLeader = new SlowLeader(this, standing);
    this.mayBeQuiet = standing.electionTicks >= Math.max(QUIET_ELECTION_TICKS, 4 * standing.reportTicks);
    this.keeper = new StateKeeper(this);
    this.catchUp = new CatchUp(log, this.driver, () => this.node.chosenThrough, {
      send: (to, message) => this.loop.answerFetch(to, message),
      wantChosenThrough: () => this.node.step({ type: 'persist-chosen-through' }),
      onReadFailure: (error) => this.tracer.event('error', 'log-read-failed', { error: error.message }),
    });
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

  /** Called once, before any input. Reports what the replica knows to the owner, and resumes from where it stopped. */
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

  ticks(ms: number): number {
    return Math.max(1, Math.round(ms / this.options.tickMs));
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
      this.steps.because(`the connection to replica ${from.replicaId}, which led, ended`);
    this.node.step({ type: 'disconnected', peer: from.replicaId });
    this.requests.onForwardsLost(from.replicaId, 'the connection to the leader ended');
    this.loop.drain();
    this.notices.changed();
  }

  campaign(): void {
    this.steps.because('it was told to lead');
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
    return describeStatus(this);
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
  finishStop(): void {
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
