/**
 * A simulated workload client. It performs its operations in order and passes their requests to the Sender, the same
 * code that `@kvd/client` uses, which maintains the session, retries, and finally reports whether each request may have
 * been applied. The invariant checkers observe those reports.
 *
 * This file replaces sockets and timers. It chooses replicas, and treats a connection as broken when a response is
 * late. Requests and responses pass through the real codec.
 *
 * A session numbers a client's mutations, so that the cluster applies a retried mutation only once. A call is one
 * request of the workload, which the Sender tracks as a `SenderOperation`. An attempt is one transmission of that
 * request. A planned operation is one step of the workload, and may make several calls.
 */
import type { ReplicaId } from '@kvd/paxos';
import {
  type Command,
  decodeServerFrame,
  encodeCommand,
  encodeRequest,
  type ErrorCode,
  errorIn,
  errorResponse,
  ERRORS,
  KvdError,
  NO_ORIGIN,
  operationId,
  peekCommand,
  type Request,
  type Response,
  type Revision,
  type TokenId,
} from '@kvd/store-protocol';
import {
  KEEP_ALIVE_MS,
  Operation as SenderOperation,
  Sender,
  type SenderHost,
  type SenderLink,
  type SequenceNumber,
  type Task,
} from '@kvd/client/core';
import { type VirtualClock, wallClockMsAt } from '../run/clock.js';
import type { HistoryChecker } from '../checkers/history.js';
import { isCheckedRead } from '../checkers/responses.js';
import type { GuaranteeChecker } from '../checkers/client-guarantees.js';
import type { StaleReadChecker } from '../checkers/stale-reads.js';
import type { WorkflowChecker } from '../checkers/workflows.js';
import type { ClientPlan, PlannedOperation } from '../plan/plan.js';
import type { Random } from '../run/random.js';
import { safety } from '../checkers/violation.js';
import type { WorkloadClient, CallCallback, SequenceReservation } from './caller.js';
import { drawFollowUp } from './follow-up.js';
import { EXPECTED_READ_ERRORS } from './historical-reads.js';
import { perform } from './perform.js';

/** Carries a client's requests to the replicas, and their responses back. */
export interface ClientNetwork {
  readonly replicaIds: readonly ReplicaId[];
  /** Returns false if the replica is not listening, which the client learns immediately. */
  send(client: SimClient, to: ReplicaId, frame: Uint8Array, token?: TokenId): boolean;
  /**
   * Opens a watch at the replica; revision 0 means from the current revision. The watch ends automatically after a
   * while.
   */
  watch(client: SimClient, at: ReplicaId, fromRevision: Revision, random: Random): void;
}

/** A connection to one replica. */
interface SimConnection extends SenderLink {
  readonly to: ReplicaId;
}

/** The workload's options and bookkeeping for a request. The Sender's internal requests have none. */
interface CallOptions {
  readonly token?: TokenId | undefined;
  /** The only replica to which the request may be sent. */
  readonly onlyReplica?: ReplicaId;
  /** False if the request must not be retried once an attempt may have been applied. */
  readonly retrySafe?: boolean;
  /** The errors that complete the call as refused. Other errors are retried or are violations. */
  readonly accepts?: readonly ErrorCode[];
  /** The highest revision that any client had seen when the call began. */
  minRevision?: number;
  /** The last response, and the send time of its attempt. */
  lastResponse?: { readonly response: Response; readonly sentMs: number };
}

/** The probability that a client switches to another replica after a successful response. */
const SWITCH_PROBABILITY = 0.03;
/** Limits so high that they never hold back an operation. */
const SENDER_LIMITS = { inFlightMax: 1e6, inFlightBytesMax: 1e12, queueMax: 1e6, queueBytesMax: 1e12 };
const NOT_LISTENING = errorResponse('KVD_UNAVAILABLE', 'the replica is not listening');
const SESSION_DEADLINE_MS = 600_000;
/**
 * The options for the Sender's internal requests. A session keep-alive may arrive late. It shares its sequence number
 * with the next mutation, which may have been fenced by then: an outcome query has reported that mutation as never
 * applied, and the cluster rejects its sequence number from then on.
 */
const INTERNAL_CALL: CallOptions = { accepts: ['KVD_SEQUENCE_FORGOTTEN', 'KVD_FENCED'] };

export class SimClient implements WorkloadClient, SenderHost<SimConnection> {
  /** True once the client starts no new operations. */
  isRetired = false;
  /** The connection on which the Sender sends new attempts, or null while the client is reconnecting. */
  current: SimConnection | null = null;
  private readonly sender: Sender<SimConnection>;
  private readonly calls = new WeakMap<SenderOperation, CallOptions>();
  /** The sequence numbers that the workload holds, by session and sequence. */
  private readonly reservations = new Map<string, SequenceNumber>();
  /** The attempts awaiting a response, by the request id in their frame. */
  private readonly attempts = new Map<
    number,
    { connection: SimConnection; onAnswer(response: Response): void }
  >();
  private lastRequestId = 0;
  /** The number of planned operations in progress. */
  private inFlight = 0;
  /**
   * If false, the client behaves like a machine that is suspended without noticing: its idle session expires, and it
   * then uses that session.
   */
  private maintainsSession = false;
  private waitingForSession: (() => void)[] = [];
  private nextWakeMs = Number.POSITIVE_INFINITY;

  constructor(
    readonly id: number,
    readonly plan: ClientPlan,
    private readonly queue: { readonly index: number; readonly operation: PlannedOperation }[],
    private readonly network: ClientNetwork,
    readonly history: HistoryChecker,
    readonly guarantees: GuaranteeChecker,
    readonly workflows: WorkflowChecker,
    private readonly staleReads: StaleReadChecker,
    readonly clock: VirtualClock,
    private readonly random: Random,
  ) {
    this.sender = new Sender(this, {
      ...SENDER_LIMITS,
      principal: '',
      controlTimeoutMs: SESSION_DEADLINE_MS,
      random: () => random.between(0, 1),
      wakeAt: (atMs) => this.wakeAt(atMs),
    });
  }

  start(): void {
    this.connect(this.random.pick(this.network.replicaIds));
    this.maintainsSession = this.random.chance(0.5);
    if (this.maintainsSession) this.keepAlive();
    for (let i = 0; i < this.plan.concurrency; i++) this.scheduleNextOperation();
  }

  /** Stops starting new operations. Operations in flight run to completion. */
  retire(): void {
    this.isRetired = true;
    this.queue.length = 0;
    this.waitingForSession = [];
  }

  /** True if no operations are in flight or queued. */
  get isDone(): boolean {
    return this.inFlight === 0 && this.queue.length === 0;
  }

  get responseDelayMs(): number {
    return this.plan.responseDelayMs;
  }

  // Operations

  private scheduleNextOperation(): void {
    const item = this.queue.shift();
    if (item === undefined) return;
    this.clock.at(item.operation.atMs, () => {
      this.waitingForSession.push(() => {
        this.inFlight += 1;
        perform(this, item.index, item.operation, () => {
          this.inFlight -= 1;
          this.scheduleNextOperation();
        });
      });
      this.startWaiting();
    });
  }

  /** Starts the operations that are waiting for a session, or opens a session first. */
  private startWaiting(): void {
    const { sender, clock, waitingForSession } = this;
    if (waitingForSession.length === 0) return;
    const hasSession = this.maintainsSession
      ? sender.canAssignSequence(clock.nowMs)
      : sender.session !== null;
    if (this.plan.session && !hasSession) sender.openSession(clock.nowMs);
    else for (const begin of waitingForSession.splice(0)) begin();
  }

  /** Reserves the session's next sequence number. Without a session, the mutation is not numbered. */
  reserveSequence(): SequenceReservation {
    const sequenceNumber = this.sender.session?.nextSequenceNumber();
    if (sequenceNumber === undefined) return { origin: NO_ORIGIN, release: () => undefined };
    const reservationKey = operationId(sequenceNumber.session, sequenceNumber.sequence);
    this.reservations.set(reservationKey, sequenceNumber);
    const release = (): void => {
      // Tells the session that the outcome is no longer awaited, so that the cluster may discard the stored result.
      sequenceNumber.state = 'known';
      this.reservations.delete(reservationKey);
    };
    return { origin: sequenceNumber, release };
  }

  read(
    request: Exclude<Request, { type: 'mutate' }>,
    callback: CallCallback,
    accepts: readonly ErrorCode[] = [],
    token?: TokenId,
  ): void {
    this.beginCall(request, this.plan.deadlineMs, { accepts, token }, callback);
  }

  readStale(key: Uint8Array, maxStalenessMs: number | null, done: () => void): void {
    const check = this.staleReads.begin(this.id, maxStalenessMs);
    // The Sender raises `minRevision` to the highest revision that this client has seen.
    const bounds = { minRevision: 0, maxStalenessMs };
    this.beginCall(
      { type: 'get', consistency: 'stale', key, revision: 0, bounds },
      this.plan.attemptMs,
      { onlyReplica: this.random.pick(this.network.replicaIds) },
      (outcome, response) => {
        check(outcome === 'ok' ? response : null);
        done();
      },
    );
  }

  mutate(command: Command, options: Parameters<WorkloadClient['mutate']>[1], callback: CallCallback): void {
    const bytes = encodeCommand(command);
    const { session, sequence } = peekCommand(bytes);
    const sequenceNumber = this.reservations.get(operationId(session, sequence));
    this.beginCall(
      // `repeatable` is the Sender's task for a command that is already encoded, and is resent unchanged.
      { type: 'repeatable', command: bytes },
      options.forMs ?? this.plan.deadlineMs,
      options,
      callback,
      sequenceNumber,
    );
  }

  private beginCall(
    task: Task,
    timeoutMs: number,
    options: CallOptions,
    callback: CallCallback,
    sequenceNumber: SequenceNumber | null = null,
  ): void {
    const call: CallOptions = { ...options, minRevision: this.guarantees.highestSeenRevision };
    const onError = ({ code, outcome }: KvdError): void => {
      const { response = null, sentMs = 0 } = call.lastResponse ?? {};
      if (outcome === 'not-done' && call.accepts?.includes(code)) callback('refused', response, sentMs);
      else callback(outcome === 'unknown' && task.type === 'repeatable' ? 'unknown' : 'failed', null, 0);
    };
    const beganMs = this.clock.nowMs;
    const onAnswer = (response: Response): void => {
      this.staleReads.onResponse(this.id, beganMs, response);
      callback('ok', response, call.lastResponse?.sentMs ?? 0);
    };
    const operation = new SenderOperation(task, timeoutMs, this.clock.nowMs + timeoutMs, onAnswer, onError);
    operation.sequenceNumber = sequenceNumber;
    this.calls.set(operation, call);
    this.sender.begin(operation);
    // Hedging: resend all unanswered requests to another replica, as a client does when the first one is too slow.
    if (call.retrySafe !== false && this.current !== null && this.random.chance(this.plan.hedging))
      this.connect(this.random.pick(this.network.replicaIds), true);
  }

  /** Sometimes follows a response with a stale read or a watch, to test monotonic reads (follow-up.ts). */
  private maybeFollowUp(answeredRequest: Request, answeredBy: ReplicaId): void {
    const { random, network, guarantees, plan } = this;
    const { compactRevision } = guarantees.reference;
    const followUp = this.isRetired
      ? null
      : drawFollowUp(random, answeredRequest, plan.attemptMs, compactRevision);
    if (followUp?.type === 'watch') {
      const at = random.chance(0.5) ? answeredBy : random.pick(network.replicaIds);
      network.watch(this, at, followUp.fromRevision, random.fork('watch'));
    }
    // A `look` is a stale read, which must go to the replica that has just answered.
    if (followUp?.type === 'look')
      this.beginCall(
        followUp.request,
        plan.attemptMs,
        { onlyReplica: answeredBy, accepts: EXPECTED_READ_ERRORS },
        () => undefined,
      );
  }

  // Connections

  nextRequestId(): number {
    return ++this.lastRequestId;
  }

  /** Called by the Sender when a replica has completed a request. */
  onProgress(): void {
    if (this.random.chance(SWITCH_PROBABILITY)) this.maybeSwitchReplica(0);
  }

  /** Called by the Sender when a replica has rejected a request. False means that the connection was not at fault. */
  onRefused(_: SimConnection, code: ErrorCode): boolean {
    if (ERRORS[code].retry) this.maybeSwitchReplica(this.plan.stickiness);
    return false;
  }

  /** Switches to a random replica, or with probability `stickiness` stays with the current one. */
  private maybeSwitchReplica(stickiness: number): void {
    if (this.random.chance(stickiness)) return;
    this.clock.after(0, () => this.connect(this.random.pick(this.network.replicaIds)));
  }

  /**
   * Makes a new connection the current one. With `resendOutstanding`, requests unanswered on other connections are
   * resent.
   */
  private connect(to: ReplicaId, resendOutstanding = false): void {
    const connection: SimConnection = {
      to,
      outstanding: new Map(),
      send: (operation) => this.sendAttempt(connection, operation),
    };
    this.current = connection;
    this.sender.onLinkReady(connection, resendOutstanding, this.clock.nowMs);
    this.startWaiting();
  }

  /** Sends one attempt of a request, checks its response, and drops the connection if the response is late. */
  private sendAttempt(connection: SimConnection, operation: SenderOperation): void {
    const { clock, plan, guarantees } = this;
    const call = this.calls.get(operation) ?? INTERNAL_CALL;
    // `uncertain` means that an earlier attempt may have been applied. `outstanding` counts unanswered attempts.
    if (call.retrySafe === false && (operation.uncertain || operation.outstanding > 1))
      throw new KvdError('KVD_OUTCOME_UNKNOWN', 'the request has no sequence number and must not be retried');
    const to = call.onlyReplica ?? connection.to;
    const request = { ...operation.request(clock.nowMs), timeoutMs: plan.attemptMs };
    const sentMs = clock.nowMs;
    const { requestId } = operation;
    const deliver = (response: Response): void => {
      this.sender.onResponse(connection, requestId, response, clock.nowMs);
      this.startWaiting();
    };
    const id = this.nextRequestId();
    if (!this.network.send(this, to, encodeRequest(id, request), call.token)) {
      clock.after(1, () => deliver(NOT_LISTENING));
      return;
    }
    const onAnswer = (response: Response): void => {
      if (request.type === 'mutate') guarantees.checkResult(request.command, response);
      else if (isCheckedRead(request))
        guarantees.checkRead(request, response, call.minRevision ?? 0, {
          earliestMs: wallClockMsAt(sentMs),
          latestMs: wallClockMsAt(clock.nowMs),
        });
      const error = errorIn(response);
      const isExpected = (code: ErrorCode): boolean =>
        ERRORS[code].retry ||
        code === 'KVD_SESSION_EXPIRED' ||
        // The Sender's own outcome query fences a hedged attempt that is still in flight, and ignores its response.
        (code === 'KVD_FENCED' && operation.isResolvingOutcome) ||
        (call.accepts?.includes(code) ?? false);
      if (error !== null && !isExpected(error.code))
        throw safety('answers', `client ${this.id} got the unexpected error ${error.code}: ${error.message}`);
      call.lastResponse = { response, sentMs };
      if (call.onlyReplica === undefined) this.maybeFollowUp(request, to);
      deliver(response);
    };
    const isAwaited = (): boolean => connection.outstanding.has(requestId);
    this.attempts.set(id, { connection, onAnswer: (response) => isAwaited() && onAnswer(response) });
    clock.after(plan.attemptMs * this.random.between(0.7, 1.5), () => {
      if (this.attempts.delete(id) && isAwaited()) this.dropConnection(connection);
    });
  }

  onFrame(frame: Uint8Array): void {
    decodeServerFrame(frame, {
      onWelcome: () => undefined,
      onWatchMessage: () => undefined,
      onResponse: (id, response) => {
        const attempt = this.attempts.get(id);
        this.attempts.delete(id);
        attempt?.onAnswer(response);
      },
    });
  }

  /** The connections to a replica broke. */
  onConnectionLost(to: ReplicaId): void {
    const lost = [...this.attempts.values()].filter(({ connection }) => connection.to === to);
    for (const { connection } of lost) this.dropConnection(connection);
  }

  private dropConnection(connection: SimConnection): void {
    const { random, plan } = this;
    if (connection === this.current) {
      this.current = null;
      const to = random.chance(plan.stickiness) ? connection.to : random.pick(this.network.replicaIds);
      this.clock.after(random.exponential(plan.backoffMs), () => this.connect(to));
    }
    this.sender.onLinkLost(connection, this.clock.nowMs);
  }

  // Time

  /** Runs the Sender's timeouts and retries at `atMs`, unless an earlier wake-up is already scheduled. */
  private wakeAt(atMs: number): void {
    if (atMs >= this.nextWakeMs) return;
    this.nextWakeMs = atMs;
    this.clock.at(atMs, () => {
      if (this.nextWakeMs !== atMs) return;
      this.nextWakeMs = Number.POSITIVE_INFINITY;
      this.sender.wake(this.clock.nowMs, 'not connected');
      this.startWaiting();
    });
  }

  private keepAlive(): void {
    this.sender.keepAlive(this.clock.nowMs);
    if (!this.isRetired) this.clock.after(KEEP_ALIVE_MS / 4, () => this.keepAlive());
  }
}
