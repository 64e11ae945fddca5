/**
 * Routes every request that reaches this replica. A stale read is served from the local state. A follower forwards
 * everything else to the leader, or holds it until there is one. The leader puts writes into a batch for the log, and
 * serves linearizable reads after a read round (Raft: ReadIndex). The main loop calls submit() to pass queued work to
 * the Paxos core (`node`), and pump() to answer the requests that have become ready. A request's `token` is its
 * client's auth token.
 *
 * Only a request that is safe to repeat is retried: a read, or a mutation with a session or an idempotency key. Every
 * request gets a response, at the latest when it times out.
 */
import {
  type Ballot,
  type ChosenEntry,
  memberOf,
  type PaxosNode,
  type Ready,
  type ReplicaId,
  type Slot,
  votersOf,
} from '@kvd/paxos';
import {
  type CommandResult,
  type ErrorCode,
  errorResponse,
  type JobsRequest,
  KvdError,
  requiredPermissionsOfRequest,
  newKeyPermission,
  NO_TOKEN,
  type PurgeProgress,
  type ErasuresRequest,
  erasuresVisibleTo,
  type RequiredPermission,
  queuePrefix,
  type Refusal,
  type Request,
  type Response,
  type TokenId,
  supports,
} from '@kvd/protocol';
import type { SiteTracker } from '../sites/site-tracker.js';
import type { FreshnessTracker } from '../stale-reads/freshness-tracker.js';
import { erasuresPage } from '../erasure/erasures-page.js';
import type { HostClock, ReplySink } from '../api.js';
import { ExpiryBarrier } from '../expiry/expiry-barrier.js';
import { LeaderClock } from '../expiry/leader-clock.js';
import type { ClockReading, StateMachine } from '../ports.js';
import { RateLimiter } from '../flow-control/rate-limiter.js';
import { Batcher } from './batcher.js';
import { FairScheduler } from '../flow-control/fair-scheduler.js';
import { RequestForwarder, type ForwardingDependencies } from './request-forwarder.js';
import { JobLongPoll } from './job-long-poll.js';
import { deadlineOf, type OutstandingCounter, PendingRequest } from './pending-request.js';
import { ReadRoundQueue } from './read-round-queue.js';
import { StateReader } from './state-reader.js';
import { ConcurrencyLimiter } from '../flow-control/concurrency-limiter.js';
import { WorkerPresence } from './worker-presence.js';
import type { ReplicaContext } from '../replica-context.js';
import type { MembershipManager } from '../membership/membership.js';
import type { StateManager } from '../state/state-manager.js';
import type { ServingStatus } from '../serving-status.js';
import { DeferredResponses } from './deferred-responses.js';
import { StaleReadGate } from '../stale-reads/stale-read-gate.js';
import { commandWithToken, operationsOf } from './client-commands.js';

const QUEUE_BYTES_MAX = 64 * 1024 * 1024;
/** Timeouts are checked, and answered requests dropped, once in this many ticks. */
const SWEEP_TICKS = 5;
/** How many requests may be unanswered at once. */
const OUTSTANDING_MAX = 100_000;

export interface RequestServerDependencies
  extends ForwardingDependencies,
    Pick<ReplicaContext, 'ports' | 'node' | 'clock'> {
  readonly sites: SiteTracker;
  readonly freshness: FreshnessTracker;
  readonly membership: Pick<MembershipManager, 'handleRequest' | 'wantsProposalPause'>;
  readonly stateManager: Pick<StateManager, 'onReadFailure'>;
  readonly serving: ServingStatus;
  /** Sends a command to the leader on this replica's own behalf. */
  readonly sendInternal: (command: Uint8Array, done: (response: Response) => void) => void;
  /** On the leader: how far each member has purged its files. */
  readonly purgeProgress: () => readonly PurgeProgress[];
  /** On the leader: expires the keys that are due. */
  readonly expireNow: () => void;
  /** Runs the main loop. */
  readonly drain: () => void;
}

export class RequestServer {
  /** The unanswered requests, and some that were answered since the last sweep. */
  requests: PendingRequest[] = [];
  readonly forwarder: RequestForwarder;
  readonly deferredResponses: DeferredResponses;
  readonly staleReads: StaleReadGate;
  readonly leaderClock: LeaderClock;
  readonly expiryBarrier: ExpiryBarrier;
  /** Number of commands in the slot that was applied last. */
  lastSlotCommands = 0;
  private readonly outstanding: OutstandingCounter = { count: 0 };
  readonly rateLimiter: RateLimiter;
  readonly scheduler: FairScheduler;
  private readonly batcher: Batcher;
  private readonly readRoundQueue = new ReadRoundQueue();
  private readonly reader: StateReader;
  private readonly jobLongPoll: JobLongPoll;
  private readonly presence: WorkerPresence;
  /** Commands that read many keys of the state are prefetched one at a time. */
  private readonly prefetches = new ConcurrencyLimiter(1);
  /** Requests that wait for a leader. */
  private awaitingLeader: PendingRequest[] = [];
  private isPumpScheduled = false;
  private readonly node: PaxosNode;
  private readonly state: StateMachine;
  readonly tickMs: number;
  nowTick = 0;
  /** The wall-clock time at the last tick. */
  wallMs = 0;
  private isClockManual = false;

  constructor(
    private readonly deps: RequestServerDependencies,
    firstForwardId: number,
  ) {
    const { tickMs, batchBytes, batchCommands } = deps.options;
    this.node = deps.node;
    this.state = deps.ports.state;
    this.tickMs = tickMs;
    this.rateLimiter = new RateLimiter(this.outstanding, () => this.state.authState, tickMs);
    this.scheduler = new FairScheduler(tickMs, () => deps.steps.nowMs());
    const limits = { batchBytes, batchCommands, queueBytesMax: QUEUE_BYTES_MAX };
    this.batcher = new Batcher(limits, deps.clock, this.scheduler);
    this.leaderClock = new LeaderClock({
      state: this.state,
      node: this.node,
      clusterVersion: () => deps.versions.current,
      isOnlyVoter: () => this.isOnlyVoter,
      leadership: () => this.node.leadingBallot?.counter ?? 0,
    });
    this.expiryBarrier = new ExpiryBarrier({
      state: this.state,
      clock: this.leaderClock,
      expireNow: deps.expireNow,
      serve: this.serve,
    });
    this.reader = new StateReader(
      this.state,
      {
        isReadable: (slot) =>
          (deps.serving.refusal ?? deps.serving.localReadRefusal) === null &&
          this.state.appliedThrough >= slot,
        retry: (pending, reason) => this.retry(pending, reason),
        onFailure: (error) => deps.stateManager.onReadFailure(error),
        expiry: this.expiryBarrier,
      },
      this.scheduler,
    );
    this.jobLongPoll = new JobLongPoll(this.state, (pending) => this.readStale(pending));
    this.presence = new WorkerPresence(this.state, deps.sendInternal);
    this.forwarder = new RequestForwarder(deps, firstForwardId, this.scheduler);
    this.deferredResponses = new DeferredResponses((slot) => deps.serving.isApplied(slot));
    this.staleReads = new StaleReadGate({
      state: this.state,
      freshness: deps.freshness,
      electionTicks: deps.toTicks(deps.options.electionTimeoutMs),
      readLocally: (pending) => this.readStale(pending),
      readLinearizably: (pending) => {
        pending.needsLeader = true;
        this.route(pending);
      },
    });
  }

  get unanswered(): number {
    return this.outstanding.count;
  }

  /** True if a request is unanswered, or arrived since the last sweep. */
  get hasRecentRequests(): boolean {
    return this.requests.length > 0;
  }

  // Incoming requests

  /**
   * Accepts a request, whose response will go to `sink`. Returns null if it was rejected immediately. `forwarded` is
   * true if it must not be passed on to another replica: a peer forwarded it, or it is the leader's own.
   */
  request(sink: ReplySink, requestId: number, request: Request, forwarded: boolean): PendingRequest | null {
    const admission = this.rateLimiter.admit(sink.token ?? NO_TOKEN, request, OUTSTANDING_MAX);
    if (admission.type === 'rejected') {
      sink.reply(requestId, errorResponse('KVD_OVERLOADED', admission.message));
      return null;
    }
    const { steps } = this.deps;
    const pending = new PendingRequest(
      sink,
      requestId,
      request,
      deadlineOf(request, this),
      forwarded,
      admission.outstanding,
      // The arrival time is unknown before the first tick.
      this.nowTick === 0 ? Number.NaN : this.wallMs,
    );
    this.requests.push(pending);
    // Fair scheduling turns on when several tokens are active. Unknown tokens do not count, so that an unauthenticated
    // client cannot turn it on.
    if (pending.token !== NO_TOKEN && this.state.authState.nameOf(pending.token) !== '')
      this.scheduler.onRequest(pending);
    if (request.type === 'mutate') pending.arrivedMs = steps.nowMs();
    if (steps.isRecording) steps.onRequest(pending);
    this.route(pending);
    return pending;
  }

  private route(pending: PendingRequest): void {
    const { serving, versions, identity } = this.deps;
    if (pending.answered) return;
    if (pending.isTimedOut(this)) return pending.expire();
    const { request } = pending;
    const refusal = serving.refusal;
    if (refusal !== null) return pending.fail(refusal.code, refusal.message);
    const version = versions.checkRequest(request, pending.token);
    // `undecided`: a new leader does not know the cluster version yet. The request is routed again on the next tick.
    if (version.type === 'undecided') this.awaitingLeader.push(pending);
    else if (version.type === 'too-low') pending.fail('KVD_LEVEL_TOO_LOW', version.message);
    else if (pending.isStaleRead) this.routeStale(pending);
    else if (this.node.isLeading) this.handleAsLeader(pending);
    else if (pending.forwarded)
      pending.fail('KVD_UNAVAILABLE', `replica ${identity.replicaId} is not the leader`);
    else this.forward(pending);
  }

  private routeStale(pending: PendingRequest): void {
    const { bounds } = pending.request;
    if (bounds === undefined) this.readStale(pending);
    else this.staleReads.admit(pending, bounds);
  }

  private forward(pending: PendingRequest): void {
    if (this.forwarder.queueIfThrottled(pending)) return;
    if (!this.forwarder.send(pending, this.node.leader, pending.requestToForward(this), this.nowTick))
      this.awaitingLeader.push(pending);
  }

  /** Handles a mutation or a linearizable read as the leader. */
  private handleAsLeader(pending: PendingRequest): void {
    pending.attempts += 1;
    const { request } = pending;
    // A membership change may skip the read round only if no permissions can apply. Reads need the round.
    if (request.type === 'members' && pending.isChange && !this.mayRequireAuth)
      this.deps.membership.handleRequest(pending, request);
    else if (request.type !== 'mutate') this.readRoundQueue.add(pending);
    // A write that looks forbidden is checked again on an up-to-date state, rather than proposed: unauthorized clients
    // must not be able to fill the log.
    else if (this.refusalOf(pending) !== null) this.readRoundQueue.add(pending);
    else if (!this.leaderClock.canJudge(request.command)) this.readRoundQueue.add(pending);
    else if (this.mayPrefetchInFlight(request.command)) this.proposeAndPrefetch(pending, request.command);
    else this.prefetch(pending, request.command, () => this.readRoundQueue.add(pending));
  }

  /**
   * True if the command only compares ranges, as that of a lock does, and the quorum is so far away that the ranges can
   * be read while the votes are on their way. A deletion may be far larger, and is always checked first.
   */
  private mayPrefetchInFlight(command: Uint8Array): boolean {
    return (
      this.deps.sites.isQuorumDistant &&
      this.state.readsRanges(command) &&
      !operationsOf(command).some(({ type }) => type === 'delete-range')
    );
  }

  private proposeAndPrefetch(pending: PendingRequest, command: Uint8Array): void {
    this.enqueue(pending, command);
    // Apply decides the result, so a refusal or a failure to read is of no interest here.
    this.deps.ports.endOfTurn(() =>
      this.prefetches.run(pending, (release) => {
        try {
          this.state.prefetch(pending.loggedCommand ?? command, release);
        } catch {
          release();
        }
      }),
    );
  }

  /**
   * True if authentication may be enabled; a new leader may not have applied the command that enabled it yet. Writes
   * are authorized again when they are applied, but membership changes are not, so they wait for a read round.
   */
  private get mayRequireAuth(): boolean {
    return this.state.authState.enabled || supports(this.deps.versions.current, 'tokens');
  }

  private enqueue(pending: PendingRequest, command: Uint8Array): void {
    if (!this.batcher.canEnqueue(pending.token)) {
      pending.fail('KVD_OVERLOADED', 'too many writes are waiting; try again');
      return;
    }
    const clockProblem = this.leaderClock.admit(command);
    if (clockProblem !== null) return pending.fail('KVD_UNAVAILABLE', clockProblem);
    const logged = this.commandToLog(pending, command);
    if (logged === null) return;
    pending.loggedCommand = logged;
    this.batcher.add(pending, logged);
  }

  /**
   * The command together with its token, or null if it is too large for that, in which case the request has been
   * failed.
   */
  private commandToLog(pending: PendingRequest, command: Uint8Array): Uint8Array | null {
    try {
      return commandWithToken(command, pending.token, this.deps.versions.current);
    } catch (error) {
      if (!(error instanceof KvdError)) throw error;
      pending.fail(error.code, error.message);
      return null;
    }
  }

  private readStale(pending: PendingRequest): void {
    const { serving } = this.deps;
    const refusal = serving.refusal ?? serving.localReadRefusal;
    if (refusal === null) this.serve(pending, this.state.appliedThrough);
    else pending.fail(refusal.code, refusal.message);
  }

  /** Serves a request once the state has applied `slot`, which makes it recent enough for the request. */
  private readonly serve = (pending: PendingRequest, slot: Slot): void => {
    if (pending.answered) return;
    const { request } = pending;
    try {
      const refusal = this.refusalOf(pending);
      if (refusal !== null) pending.fail(refusal.code, refusal.message);
      else if (request.type === 'mutate')
        this.prefetch(pending, request.command, (result) => pending.reply({ type: 'result', result }));
      else if (request.type === 'members') this.deps.membership.handleRequest(pending, request);
      else if (request.type === 'jobs') this.serveJobs(pending, request);
      else if (request.type === 'cluster-version')
        pending.reply({
          type: 'cluster-version',
          version: this.deps.versions.current,
          nowMs: Math.floor(this.leaderClock.batchMs),
          isClockManual: this.isClockManual,
        });
      else if (request.type === 'erasures') this.serveErasures(pending, request);
      else if (request.type === 'erased-keys') pending.reply(this.state.erasures.check(request));
      else this.reader.read(pending, request, slot, this.now);
    } catch (error) {
      this.reader.fail(pending, error as Error);
    }
  };

  private serveErasures(pending: PendingRequest, request: ErasuresRequest): void {
    const page = erasuresPage(this.state.erasures, request, this.deps.purgeProgress());
    const visible = erasuresVisibleTo(page, (permissions) => this.isAllowed(pending.token, permissions));
    pending.reply({ type: 'erasures', page: visible });
  }

  /** Serves a long poll on a job queue. A worker's poll also shows that the worker is connected to this replica. */
  private serveJobs(pending: PendingRequest, request: JobsRequest): void {
    if (request.of === 'worker' && !pending.forwarded && this.mayTakeJobs(pending.token, request.queue))
      this.presence.onPoll(request, pending.sink);
    this.jobLongPoll.poll(pending, request);
  }

  /** A token that may only read a queue must not be able to mark its workers as offline. */
  private mayTakeJobs(token: TokenId, queue: string): boolean {
    return this.isAllowed(token, [newKeyPermission(queuePrefix(queue))]);
  }

  private isAllowed(token: TokenId, permissions: readonly RequiredPermission[]): boolean {
    return (
      !this.state.authState.enabled || this.state.refusalOf(() => permissions, token, this.wallMs) === null
    );
  }

  private get isOnlyVoter(): boolean {
    const configuration = this.node.history.latest?.configuration;
    const voters = configuration === undefined ? [] : votersOf(configuration);
    return voters.length === 1 && voters[0]?.replicaId === this.deps.identity.replicaId;
  }

  private get now(): ClockReading {
    return {
      clusterMs: this.deps.clock.read(this.state.clusterMs),
      wallMs: this.leaderClock.batchMs,
      isManual: this.isClockManual,
    };
  }

  /** Permission check as of the last applied slot: why the request is forbidden, or null if it is allowed. */
  private refusalOf({ request, token }: PendingRequest): Refusal | null {
    // The state machine checks this too. Checking first makes every read cheaper.
    if (!this.state.authState.enabled) return null;
    return this.state.refusalOf(() => requiredPermissionsOfRequest(request), token, this.wallMs);
  }

  /**
   * Proposes a write. If it deletes or compares a range, the keys are loaded first, because all other requests wait
   * while the command is applied. If the range is too large, `onRefused` is called instead.
   *
   * Rule: a write may be proposed without a read round, but is rejected only after one.
   * Why safe: apply decides the result of a proposed write, whatever was prefetched. A rejection here does not go
   *   through the log, so it is a read, and must be based on an up-to-date state (rule S7).
   */
  private prefetch(
    pending: PendingRequest,
    command: Uint8Array,
    onRefused: (refusal: CommandResult) => void,
  ): void {
    if (!this.state.readsRanges(command)) return this.proposeOrRetry(pending, command);
    const logged = this.commandToLog(pending, command);
    if (logged === null) return;
    this.prefetches.run(pending, (release) => {
      try {
        this.state.prefetch(logged, (refusal) => {
          release();
          if (pending.answered) return;
          if (refusal !== null) onRefused(refusal);
          else this.proposeOrRetry(pending, command);
          this.deps.drain();
        });
      } catch (error) {
        release();
        this.reader.fail(pending, error as Error);
      }
    });
  }

  private proposeOrRetry(pending: PendingRequest, command: Uint8Array): void {
    if (this.node.isLeading) this.enqueue(pending, command);
    else this.retry(pending, 'no longer the leader');
  }

  // Exchange with the core

  /** Submits to the core the queued commands and reads that may proceed. */
  submit(): void {
    for (let next = this.forwarder.takeNext(); next; next = this.forwarder.takeNext()) this.route(next);
    // This token is not an auth token: it identifies a group of reads to the core.
    const token = this.readRoundQueue.takeReadToken(this.node.claimedThrough);
    if (token !== null) this.node.step({ type: 'read', token });
    this.proposeBatches();
  }

  /** Would submit() give the core anything? */
  get hasWork(): boolean {
    return this.readRoundQueue.hasUnsubmitted || this.wantsToPropose;
  }

  private get wantsToPropose(): boolean {
    const { batcher, node } = this;
    if (!batcher.hasNext || !node.canPropose || this.deps.membership.wantsProposalPause) return false;
    if (!this.leaderClock.mayPropose) return false;
    // Waiting for a distant quorum to choose the previous slot would cost a command more than a slot of its own.
    const isWorthASlot = batcher.isWorthASlot || this.deps.sites.isQuorumDistant;
    return (node.isDiskIdle && isWorthASlot) || batcher.isFull;
  }

  /** Commands that accumulated while the disk was busy go into one slot. A full batch does not wait for the disk. */
  private proposeBatches(): void {
    const { clock, steps } = this.deps;
    while (this.wantsToPropose) {
      const ballot = this.node.leadingBallot as Ballot;
      const { clusterMs } = this.state;
      clock.startLeadership(ballot, clusterMs);
      const batch = this.batcher.takeBatch(ballot, clusterMs, this.leaderClock.batchMs);
      if (!batch) return;
      const slot = this.node.propose(batch.value);
      steps.onBatch(slot, batch.requests);
      const earlier = this.batcher.onProposed(slot, ballot, batch.requests);
      this.retryAll(earlier, 'another value was proposed in its slot');
      if (!this.batcher.isFull) return;
    }
  }

  onReady({ confirmedReads, refusedReads }: Ready): void {
    this.readRoundQueue.onConfirmed(confirmedReads);
    this.retryAll(this.readRoundQueue.takeRefused(refusedReads), 'no longer the leader');
  }

  onApplied(entry: ChosenEntry, results: readonly CommandResult[]): void {
    this.lastSlotCommands = results.length;
    this.reader.onApplied(entry.slot);
    this.retryAll(this.batcher.onApplied(entry, results), 'another value was chosen in its slot');
  }

  /** The slots through this one were skipped by installing a snapshot. */
  onSkipped(slot: Slot): void {
    this.retryAll(this.batcher.takeSkipped(slot), 'its slot was covered by a snapshot');
  }

  /** Serves the requests whose slot is applied. */
  pump(): void {
    const isDrained = this.readRoundQueue.pump(this.state.appliedThrough, this.serve, this.scheduler.mayRead);
    if (isDrained) this.scheduler.onNextTurn();
    else this.pumpInNextTurn();
    this.deferredResponses.pump();
    this.staleReads.pump();
    if (this.node.isLeading) this.expiryBarrier.pump();
    else if (this.expiryBarrier.hasWaitingReads)
      this.retryAll(this.expiryBarrier.takeWaiting(), 'no longer the leader');
    this.jobLongPoll.onApplied();
  }

  /** Yields to the event loop, so that other tokens' requests can arrive in the meantime. */
  private pumpInNextTurn(): void {
    if (this.isPumpScheduled) return;
    this.isPumpScheduled = true;
    this.deps.ports.endOfTurn(() => {
      this.isPumpScheduled = false;
      this.scheduler.onNextTurn();
      this.deps.drain();
    });
  }

  onStateDistrusted(): void {
    this.retryAll(this.expiryBarrier.takeWaiting(), 'the state of this replica is not trusted');
    this.retryAll(this.readRoundQueue.takeConfirmed(), 'the state of this replica is not trusted');
  }

  // Leader changes

  /**
   * Called when a leader becomes known, to route the requests that waited for one. Retries and requests with an
   * idempotency key wait for the next tick, which updates the clock: the process may have been suspended for so long
   * that the cluster has forgotten the key, and would execute them twice.
   */
  onLeader(): void {
    const held = this.takeAwaitingLeader();
    const mustWait = ({ isRetry, hasIdempotencyKey }: PendingRequest): boolean =>
      isRetry || hasIdempotencyKey;
    this.awaitingLeader = held.filter(mustWait);
    for (const pending of held) if (!mustWait(pending)) this.route(pending);
  }

  onLeadershipEnded(): void {
    this.retryAll(this.batcher.takeRetryable(), 'no longer the leader');
  }

  /**
   * @param appliedThrough the slot that the response depends on; 0 from a leader of an older release, which does not
   *   report it
   */
  onForwardReply(from: ReplicaId, forwardId: number, response: Response, appliedThrough: Slot): void {
    const pending = this.forwarder.takeForResponse(from, forwardId, response);
    if (pending === null) return;
    const code = response.type === 'error' ? response.code : null;
    const isLost = code === 'KVD_OUTCOME_UNKNOWN';
    pending.mayHaveEffect ||= isLost;
    if (response.type === 'error' && code === 'KVD_UNAVAILABLE' && this.isForwardingForbidden) {
      // Another attempt from here would be refused too. The client is told why, and tries another replica.
      pending.fail(code, response.message);
    } else if (code === 'KVD_UNAVAILABLE' || code === 'KVD_TIMEOUT') {
      // The leader is certain that this attempt had no effect, so it may be retried until the request times out.
      this.awaitingLeader.push(pending);
    } else if (response.type === 'error' && isLost && pending.retrySafe) {
      this.retry(pending, response.message);
    } else {
      pending.holdResponse(response);
      this.deferredResponses.add(pending, appliedThrough);
    }
  }

  /** With authentication enabled, the leader accepts forwarded requests only from members (peer-inbox.ts). */
  private get isForwardingForbidden(): boolean {
    if (!this.state.authState.enabled) return false;
    const { latest } = this.node.history;
    return latest !== undefined && memberOf(latest.configuration, this.deps.identity) === undefined;
  }

  /** Called when the leader has changed, or the connection to it has closed. Requests in flight to it may be lost. */
  onForwardsLost(to: ReplicaId, reason: string): void {
    this.retryAll(this.forwarder.takeLost(to), reason);
  }

  /**
   * Handles an attempt that ended without a result: queues the request for another attempt, or fails it. A forwarded
   * request is failed, because retrying is up to the replica that forwarded it.
   */
  retry(pending: PendingRequest, reason: string): void {
    if (pending.answered) return;
    if (pending.forwarded || (pending.mayHaveEffect && !pending.retrySafe))
      pending.fail('KVD_UNAVAILABLE', reason);
    else {
      pending.beginRetry();
      this.awaitingLeader.push(pending);
    }
  }

  private retryAll(requests: readonly PendingRequest[], reason: string): void {
    for (const pending of requests) this.retry(pending, reason);
  }

  private takeAwaitingLeader(): readonly PendingRequest[] {
    const { awaitingLeader } = this;
    if (awaitingLeader.length > 0) this.awaitingLeader = [];
    return awaitingLeader;
  }

  // Time

  tick(wallMs: number, agreedMs = wallMs, clock?: HostClock): void {
    this.nowTick += 1;
    this.wallMs = wallMs;
    this.setAgreedTime(agreedMs, clock);
    this.rateLimiter.tick();
    this.scheduler.tick();
    this.staleReads.tick();
    for (const pending of this.takeAwaitingLeader()) this.route(pending);
    if (this.nowTick % SWEEP_TICKS === 0) this.sweep();
    this.deferredResponses.sweep();
  }

  setAgreedTime(agreedMs: number, clock?: HostClock): void {
    this.isClockManual = clock?.isManual === true;
    this.leaderClock.tick(agreedMs, clock);
  }

  private sweep(): void {
    const live: PendingRequest[] = [];
    for (const pending of this.requests) {
      if (!pending.answered && pending.deadlineTick <= this.nowTick) pending.expire();
      if (pending.answered) {
        this.forwarder.forget(pending);
        continue;
      }
      live.push(pending);
      if (this.forwarder.takeIfTimedOut(pending, this.nowTick))
        this.retry(pending, 'the leader did not respond');
    }
    this.requests = live;
    this.jobLongPoll.sweep();
    this.awaitingLeader = this.awaitingLeader.filter((pending) => !pending.answered);
    this.presence.sweep();
  }

  // Shutdown

  /** Abandons one request of a client, or, without `requestId`, all of them because its connection has closed. */
  dropRequests(sink: ReplySink, requestId?: number): void {
    for (const pending of this.requests)
      if (pending.sink === sink && (requestId ?? pending.requestId) === pending.requestId) pending.abandon();
    if (requestId === undefined) this.presence.onClosed(sink);
  }

  failAll(code: ErrorCode, message: string): void {
    for (const pending of this.requests) pending.fail(code, message);
    this.requests = [];
    this.awaitingLeader = [];
    this.forwarder.clear();
  }
}
