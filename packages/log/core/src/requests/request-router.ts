/**
 * Brings every request to the leader. A follower forwards it, or holds it until there is a leader. There, the service
 * has its command put into a batch, or has it wait for a read round (Raft: ReadIndex). The main loop calls submit() to
 * pass queued work to the Paxos core (`node`), and pump() to answer the requests that have become ready.
 *
 * Only a request that is safe to repeat is retried: a read, or a command that the state machine deduplicates. Every
 * request gets a response, at the latest when it times out.
 */
import type { Ballot, ChosenEntry, PaxosNode, Ready, ReplicaId, Slot } from '@kvd/paxos';
import { type ErrorCode, type LogResponse, isErrorResponse, isMembersRequest } from '@kvd/protocol';
import { Batcher } from './batcher.js';
import { DeferredResponses } from './deferred-responses.js';
import { type ForwardingDependencies, RequestForwarder } from './request-forwarder.js';
import type { RequestSummarizer } from '../step.js';
import type { OutstandingCounter, PendingRequest, ResponseSink } from './pending-request.js';
import { ReadRoundQueue } from './read-round-queue.js';
import type { ReplicaContext } from '../replica-context.js';
import type { ServingStatus } from '../serving-status.js';
import type { StateMachine } from '../ports.js';

const QUEUE_BYTES_MAX = 64 * 1024 * 1024;
/** Timeouts are checked, and answered requests dropped, once in this many ticks. */
const SWEEP_TICKS = 5;

export interface RequestRouterDependencies
  extends ForwardingDependencies,
    Pick<ReplicaContext, 'ports' | 'node' | 'clock' | 'versions' | 'buffers'> {
  readonly sites: { readonly isQuorumDistant: boolean };
  readonly membership: { readonly wantsProposalPause: boolean };
  readonly serving: ServingStatus;
  /** Runs the main loop. */
  readonly drain: () => void;
  readonly drainAtEndOfTurn: () => void;
}

export class RequestRouter {
  /** The unanswered requests, and some that were answered since the last sweep. */
  requests: PendingRequest[] = [];
  readonly forwarder: RequestForwarder;
  readonly deferredResponses: DeferredResponses;
  /** Number of commands in the slot that was applied last. */
  lastSlotCommands = 0;
  readonly outstanding: OutstandingCounter = { count: 0 };
  private readonly batcher: Batcher;
  private readonly readRoundQueue = new ReadRoundQueue();
  /** Requests that wait for a leader. */
  private awaitingLeader: PendingRequest[] = [];
  private isPumpScheduled = false;
  /** True if the service had no time for a batch when submit() last asked, and no slot has been applied since. */
  private awaitsClock = false;
  private readonly node: PaxosNode;
  private readonly state: StateMachine;
  readonly tickMs: number;
  nowTick = 0;
  /** The wall-clock time at the last tick. */
  wallMs = 0;

  constructor(
    private readonly deps: RequestRouterDependencies,
    firstForwardId: number,
  ) {
    const { tickMs, batchBytes, batchCommands } = deps.options;
    this.node = deps.node;
    this.state = deps.ports.state;
    this.tickMs = tickMs;
    const limits = { batchBytes, batchCommands, queueBytesMax: QUEUE_BYTES_MAX };
    this.batcher = new Batcher(limits, deps.clock, deps.service.scheduler?.writes, deps.buffers.writer);
    this.forwarder = new RequestForwarder(deps, firstForwardId);
    this.deferredResponses = new DeferredResponses((slot) => deps.serving.isApplied(slot));
  }

  get unanswered(): number {
    return this.outstanding.count;
  }

  /** True if a request is unanswered, or arrived since the last sweep. */
  get hasRecentRequests(): boolean {
    return this.requests.length > 0;
  }

  // Incoming requests

  /** Takes on a request that the service has admitted. */
  add(pending: PendingRequest, summarizer?: RequestSummarizer): void {
    const { steps } = this.deps;
    pending.onArrived(this);
    if (summarizer !== undefined && steps.isRecording) steps.onRequest(pending, summarizer);
    this.requests.push(pending);
    this.route(pending);
  }

  /** Makes the next attempt. */
  route(pending: PendingRequest): void {
    const { serving, service, identity } = this.deps;
    if (pending.answered) return;
    if (pending.isTimedOut(this)) return pending.expire();
    const refusal = serving.refusal;
    if (refusal !== null) return pending.fail(refusal.code, refusal.message);
    if (service.intercept?.(pending) === true) return;
    if (this.mustWaitForVersion(pending)) return this.postpone(pending);
    if (this.node.isLeading) {
      if (!serving.isConfirmed) return this.postpone(pending);
      pending.attempts += 1;
      service.handleAsLeader(pending);
    } else if (pending.forwarded)
      pending.fail('KVD_UNAVAILABLE', `replica ${identity.replicaId} is not the leader`);
    else this.forward(pending);
  }

  /**
   * Rule: below the minimum cluster version, only requests about members reach the leader. The service has already
   *   answered stale reads.
   * Why it matters: services write their commands for the minimum version, without asking for its capabilities.
   */
  private mustWaitForVersion(pending: PendingRequest): boolean {
    const { versions } = this.deps;
    if (isMembersRequest(pending.request)) return false;
    // A leader may have yet to learn the first configuration, which an older release may have proposed.
    if (!versions.isBelowMinimum) return this.node.isLeading && !this.node.configurations.isBootstrapped;
    pending.waitReason = versions.belowMinimumReason;
    return true;
  }

  /** Routes the request again on the next tick. */
  postpone(pending: PendingRequest): void {
    this.awaitingLeader.push(pending);
  }

  private forward(pending: PendingRequest): void {
    if (this.deps.service.scheduler?.forwards.queueIfThrottled(pending) === true) return;
    if (!this.forwarder.send(pending, this.node.leader, pending.requestToForward(this), this.nowTick))
      this.awaitingLeader.push(pending);
  }

  // On the leader

  /** Queues a command for a batch. The request is answered with its result. */
  propose(pending: PendingRequest, command: Uint8Array): void {
    if (this.batcher.canEnqueue(pending)) this.batcher.add(pending, command);
    else pending.fail('KVD_OVERLOADED', 'too many writes are waiting; try again');
  }

  /** Passes the request to the service's serve() once a read round has shown that the state is up to date. (S7) */
  confirm(pending: PendingRequest): void {
    this.readRoundQueue.add(pending);
  }

  private readonly serve = (pending: PendingRequest, slot: Slot): void =>
    this.deps.service.serve(pending, slot);

  // Exchange with the core

  /** Submits to the core the queued commands and reads that may proceed. */
  submit(): void {
    const forwards = this.deps.service.scheduler?.forwards;
    for (let next = forwards?.takeNext(); next; next = forwards?.takeNext()) this.route(next);
    // The token identifies a group of reads to the core.
    if (this.readRoundQueue.unsubmitted.length > 0)
      this.node.step({ type: 'read', token: this.readRoundQueue.takeReadToken(this.node.claimedThrough) });
    this.awaitsClock = false;
    if (this.batcher.queuedCommands > 0) this.proposeBatches();
  }

  /** Would submit() give the core anything? */
  get hasWork(): boolean {
    if (this.readRoundQueue.unsubmitted.length > 0) return true;
    return this.batcher.queuedCommands > 0 && !this.awaitsClock && this.wantsToPropose;
  }

  private get wantsToPropose(): boolean {
    const { batcher, node } = this;
    // Waiting for a distant quorum to choose the previous slot would cost a command more than a slot of its own.
    const isDue =
      (node.isDiskIdle && (batcher.isWorthASlot || this.deps.sites.isQuorumDistant)) || batcher.isFull;
    return isDue && batcher.hasNext && node.canPropose && !this.deps.membership.wantsProposalPause;
  }

  /** Commands that accumulated while the disk was busy go into one slot. A full batch does not wait for the disk. */
  private proposeBatches(): void {
    const { clock, steps, service, buffers } = this.deps;
    while (this.wantsToPropose) {
      const wallMs = service.batchTimeMs();
      this.awaitsClock = wallMs === null;
      if (wallMs === null) return;
      const ballot = this.node.leadingBallot as Ballot;
      const { clusterMs } = this.state;
      clock.startLeadership(ballot, clusterMs);
      const batch = this.batcher.takeBatch(ballot, clusterMs, wallMs);
      if (!batch) return;
      const slot = this.node.propose(batch.value);
      buffers.hold(slot, batch.value);
      steps.onBatch(slot, batch.requests);
      const earlier = this.batcher.onProposed(slot, ballot, batch);
      this.retryAll(earlier, 'another value was proposed in its slot');
      if (!this.batcher.isFull) return;
    }
  }

  onReads({ confirmedReads, refusedReads }: Ready): void {
    this.readRoundQueue.onConfirmed(confirmedReads);
    this.retryAll(this.readRoundQueue.takeRefused(refusedReads), 'no longer the leader');
  }

  onApplied(entry: ChosenEntry, results: readonly unknown[]): void {
    this.lastSlotCommands = results.length;
    this.awaitsClock = false;
    this.retryAll(this.batcher.onApplied(entry, results), 'another value was chosen in its slot');
  }

  /** The slots through this one were skipped by installing a snapshot. */
  onSkipped(slot: Slot): void {
    this.retryAll(this.batcher.takeSkipped(slot), 'its slot was covered by a snapshot');
  }

  /** Serves the requests whose slot is applied. */
  pump(): void {
    const isDrained = this.readRoundQueue.pump(
      this.state.appliedThrough,
      this.serve,
      this.deps.service.scheduler?.reads.mayServe,
    );
    if (isDrained) this.deps.service.scheduler?.reads.onNextTurn();
    else this.pumpInNextTurn();
    this.deferredResponses.pump();
  }

  /** Yields to the event loop, so that other requests can arrive in the meantime. */
  private pumpInNextTurn(): void {
    if (this.isPumpScheduled) return;
    this.isPumpScheduled = true;
    this.deps.ports.endOfTurn(() => {
      this.isPumpScheduled = false;
      this.deps.service.scheduler?.reads.onNextTurn();
      this.deps.drain();
    });
  }

  onStateDistrusted(): void {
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

  /** @param appliedThrough the slot that the response depends on */
  onForwardReply(from: ReplicaId, forwardId: number, response: LogResponse, appliedThrough: Slot): void {
    const pending = this.forwarder.takeForResponse(from, forwardId, response);
    if (pending === null) return;
    const code = isErrorResponse(response) ? response.code : null;
    const isLost = code === 'KVD_OUTCOME_UNKNOWN';
    pending.mayHaveEffect ||= isLost;
    if (
      isErrorResponse(response) &&
      code === 'KVD_UNAVAILABLE' &&
      this.deps.service.mayForward?.() === false
    ) {
      // Another attempt from here would be refused too. The client is told why, and tries another replica.
      pending.fail(code, response.message);
    } else if (code === 'KVD_UNAVAILABLE' || code === 'KVD_TIMEOUT') {
      // The leader is certain that this attempt had no effect, so it may be retried until the request times out.
      this.awaitingLeader.push(pending);
    } else if (isErrorResponse(response) && isLost && pending.retrySafe) {
      this.retry(pending, response.message);
    } else {
      pending.holdResponse(response);
      this.deferredResponses.add(pending, appliedThrough);
    }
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

  tick(wallMs: number): void {
    this.nowTick += 1;
    this.wallMs = wallMs;
    for (const pending of this.takeAwaitingLeader()) this.route(pending);
    if (this.nowTick % SWEEP_TICKS === 0) this.sweep();
    this.deferredResponses.sweep();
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
    this.awaitingLeader = this.awaitingLeader.filter((pending) => !pending.answered);
  }

  // Shutdown

  /** Abandons one request of a client, or, without `requestId`, all of them because its connection has closed. */
  dropRequests(sink: ResponseSink, requestId?: number): void {
    for (const pending of this.requests)
      if (pending.sink === sink && (requestId ?? pending.requestId) === pending.requestId) pending.abandon();
    // Other requests may have waited for those.
    if (this.hasWork) this.deps.drainAtEndOfTurn();
  }

  failAll(code: ErrorCode, message: string): void {
    for (const pending of this.requests) pending.fail(code, message);
    this.requests = [];
    this.awaitingLeader = [];
    this.forwarder.clear();
  }
}
