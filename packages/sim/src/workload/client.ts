/**
 * A simulated workload client. It performs its operations in order and passes their requests to the Sender, the same
 * code that `@kvd/client` uses, which maintains the session, retries, and finally reports whether each request may have
 * been applied. The invariant checkers observe those reports.
 *
 * This file replaces sockets and timers. It chooses replicas, and treats a connection as broken when a response is
 * late. Requests and responses pass through the real codec.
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
} from '@kvd/protocol';
import {
  KEEP_ALIVE_MS,
  Operation as Sent,
  Sender,
  type SenderHost,
  type SenderLink,
  type SequenceNumber,
  type Task,
} from '@kvd/client/core';
import type { VirtualClock } from '../run/clock.js';
import type { History } from '../checkers/history.js';
import { isCheckedRead } from '../checkers/responses.js';
import type { Ledger } from '../checkers/client-guarantees.js';
import type { ClientPlan, Operation } from '../plan/plan.js';
import type { Random } from '../run/random.js';
import { safety } from '../checkers/violation.js';
import type { Caller, CallCallback, SequenceReservation } from './caller.js';
import { drawFollowUp } from './follow-up.js';
import { REFUSALS } from './historical-reads.js';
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
  watch(client: SimClient, at: ReplicaId, fromRevision: Revision, dice: Random): void;
}

/** A connection to one replica. */
interface SimConnection extends SenderLink {
  readonly to: ReplicaId;
}

/** The workload's options and bookkeeping for a request. The Sender's internal requests have none. */
interface Call {
  readonly token?: TokenId | undefined;
  /** The only replica to which the request may be sent. */
  readonly only?: ReplicaId;
  /** False if the request must not be retried once an attempt may have been applied. */
  readonly retrySafe?: boolean;
  /** The errors that complete the call as refused. Other errors are retried or are violations. */
  readonly accepts?: readonly ErrorCode[];
  /** The highest revision that any client had seen when the call began. */
  floor?: number;
  /** The last response, and the send time of its attempt. */
  answered?: { readonly response: Response; readonly sentMs: number };
}

/** The probability that a client switches to another replica after a successful response. */
const SWITCH_PROBABILITY = 0.03;
/** Limits so high that they never hold back an operation. */
const BOUNDS = { inFlightMax: 1e6, inFlightBytesMax: 1e12, queueMax: 1e6, queueBytesMax: 1e12 };
const NOBODY_LISTENS = errorResponse('KVD_UNAVAILABLE', 'the replica is not listening');
const SESSION_DEADLINE_MS = 600_000;
/**
 * The options for the Sender's internal requests. A session keep-alive may arrive late. It shares its sequence number
 * with the next mutation, which may have been fenced by then.
 */
const OWN_CALL: Call = { accepts: ['KVD_SEQUENCE_FORGOTTEN', 'KVD_FENCED'] };

export class SimClient implements Caller, SenderHost<SimConnection> {
  isRetired = false;
  current: SimConnection | null = null;
  private readonly sender: Sender<SimConnection>;
  private readonly calls = new WeakMap<Sent, Call>();
  /** The sequence numbers that the workload holds, by session and sequence. */
  private readonly places = new Map<string, SequenceNumber>();
  /** The attempts awaiting a response, by the request id in their frame. */
  private readonly attempts = new Map<number, { line: SimConnection; onAnswer(response: Response): void }>();
  private lastId = 0;
  private under = 0;
  /**
   * If false, the client behaves like a machine that is suspended without noticing: its idle session expires, and it
   * then uses that session.
   */
  private maintainsSession = false;
  private waitsForSession: (() => void)[] = [];
  private nextWakeMs = Number.POSITIVE_INFINITY;

  constructor(
    readonly id: number,
    readonly plan: ClientPlan,
    private readonly queue: { readonly index: number; readonly operation: Operation }[],
    private readonly network: ClientNetwork,
    readonly history: History,
    readonly ledger: Ledger,
    readonly clock: VirtualClock,
    private readonly random: Random,
  ) {
    this.sender = new Sender(this, {
      ...BOUNDS,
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
    for (let i = 0; i < this.plan.concurrency; i++) this.next();
  }

  /** Stops starting new operations. Operations in flight run to completion. */
  retire(): void {
    this.isRetired = true;
    this.queue.length = 0;
    this.waitsForSession = [];
  }

  /** True if no operations are in flight or queued. */
  get isDone(): boolean {
    return this.under === 0 && this.queue.length === 0;
  }

  get slowMs(): number {
    return this.plan.slowMs;
  }

  // Operations

  private next(): void {
    const item = this.queue.shift();
    if (item === undefined) return;
    this.clock.at(item.operation.atMs, () => {
      this.waitsForSession.push(() => {
        this.under += 1;
        perform(this, item.index, item.operation, () => {
          this.under -= 1;
          this.next();
        });
      });
      this.goOn();
    });
  }

  /** Starts the operations that are waiting for a session, or opens a session first. */
  private goOn(): void {
    const { sender, clock, waitsForSession } = this;
    if (waitsForSession.length === 0) return;
    const hasSession = this.maintainsSession ? sender.mayNumber(clock.nowMs) : sender.session !== null;
    if (this.plan.session && !hasSession) sender.openSession(clock.nowMs);
    else for (const begin of waitsForSession.splice(0)) begin();
  }

  /** Reserves the session's next sequence number. Without a session, the mutation is not numbered. */
  number(): SequenceReservation {
    const place = this.sender.session?.number();
    if (place === undefined) return { origin: NO_ORIGIN, settle: () => undefined };
    const name = operationId(place.session, place.sequence);
    this.places.set(name, place);
    const settle = (): void => {
      place.state = 'known';
      this.places.delete(name);
    };
    return { origin: place, settle };
  }

  read(
    request: Exclude<Request, { type: 'mutate' }>,
    end: CallCallback,
    accepts: readonly ErrorCode[] = [],
    token?: TokenId,
  ): void {
    this.begin(request, this.plan.deadlineMs, { accepts, token }, end);
  }

  mutate(command: Command, how: Parameters<Caller['mutate']>[1], end: CallCallback): void {
    const bytes = encodeCommand(command);
    const { session, sequence } = peekCommand(bytes);
    const place = this.places.get(operationId(session, sequence));
    this.begin({ type: 'repeatable', command: bytes }, how.forMs ?? this.plan.deadlineMs, how, end, place);
  }

  private begin(
    task: Task,
    forMs: number,
    how: Call,
    end: CallCallback,
    place: SequenceNumber | null = null,
  ): void {
    const call: Call = { ...how, floor: this.ledger.floor };
    const onError = ({ code, outcome }: KvdError): void => {
      const { response = null, sentMs = 0 } = call.answered ?? {};
      if (outcome === 'not-done' && call.accepts?.includes(code)) end('refused', response, sentMs);
      else end(outcome === 'unknown' && task.type === 'repeatable' ? 'unknown' : 'failed', null, 0);
    };
    const onAnswer = (response: Response): void => end('ok', response, call.answered?.sentMs ?? 0);
    const operation = new Sent(task, forMs, this.clock.nowMs + forMs, onAnswer, onError);
    operation.place = place;
    this.calls.set(operation, call);
    this.sender.begin(operation);
    // Hedging: resend all unanswered requests to another replica, as a client does when the first one is too slow.
    if (call.retrySafe !== false && this.current !== null && this.random.chance(this.plan.hedging))
      this.connect(this.random.pick(this.network.replicaIds), true);
  }

  private followUp(answered: Request, answeredBy: ReplicaId): void {
    const { random, network, ledger, plan } = this;
    const { compactRevision } = ledger.reference;
    const next = this.isRetired ? null : drawFollowUp(random, answered, plan.attemptMs, compactRevision);
    if (next?.type === 'watch') {
      const at = random.chance(0.5) ? answeredBy : random.pick(network.replicaIds);
      network.watch(this, at, next.fromRevision, random.fork('watch'));
    }
    if (next?.type === 'look')
      this.begin(next.request, plan.attemptMs, { only: answeredBy, accepts: REFUSALS }, () => undefined);
  }

  // Connections

  nextRequestId(): number {
    return ++this.lastId;
  }

  useful(): void {
    if (this.random.chance(SWITCH_PROBABILITY)) this.maybeSwitchReplica(0);
  }

  refused(_: SimConnection, code: ErrorCode): boolean {
    if (ERRORS[code].retry) this.maybeSwitchReplica(this.plan.loyalty);
    return false;
  }

  /** Switches to a random replica, or with probability `loyalty` stays with the current one. */
  private maybeSwitchReplica(loyalty: number): void {
    if (this.random.chance(loyalty)) return;
    this.clock.after(0, () => this.connect(this.random.pick(this.network.replicaIds)));
  }

  private connect(to: ReplicaId, overtake = false): void {
    const line: SimConnection = {
      to,
      outstanding: new Map(),
      send: (operation) => this.attempt(line, operation),
    };
    this.current = line;
    this.sender.onLineReady(line, overtake, this.clock.nowMs);
    this.goOn();
  }

  private attempt(line: SimConnection, operation: Sent): void {
    const { clock, plan, ledger } = this;
    const call = this.calls.get(operation) ?? OWN_CALL;
    if (call.retrySafe === false && (operation.uncertain || operation.outstanding > 1))
      throw new KvdError('KVD_OUTCOME_UNKNOWN', 'the request has no sequence number and must not be retried');
    const request = { ...operation.request(clock.nowMs), timeoutMs: plan.attemptMs };
    const to = call.only ?? line.to;
    const sentMs = clock.nowMs;
    const deliver = (response: Response): void => {
      this.sender.onAnswer(line, operation.requestId, response, clock.nowMs);
      this.goOn();
    };
    const id = this.nextRequestId();
    if (!this.network.send(this, to, encodeRequest(id, request), call.token)) {
      clock.after(1, () => deliver(NOBODY_LISTENS));
      return;
    }
    const onAnswer = (response: Response): void => {
      if (request.type === 'mutate') ledger.judgeResult(request.command, response);
      else if (isCheckedRead(request)) ledger.judgeRead(request, response, call.floor ?? 0);
      const error = errorIn(response);
      const isExpected = (code: ErrorCode): boolean =>
        ERRORS[code].retry || code === 'KVD_SESSION_EXPIRED' || (call.accepts?.includes(code) ?? false);
      if (error !== null && !isExpected(error.code))
        throw safety('answers', `client ${this.id} got the unexpected error ${error.code}: ${error.message}`);
      call.answered = { response, sentMs };
      if (call.only === undefined) this.followUp(request, to);
      deliver(response);
    };
    const isAwaited = (): boolean => line.outstanding.has(operation.requestId);
    this.attempts.set(id, { line, onAnswer: (response) => isAwaited() && onAnswer(response) });
    clock.after(plan.attemptMs * this.random.between(0.7, 1.5), () => {
      if (this.attempts.delete(id) && isAwaited()) this.lose(line);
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
    const lost = [...this.attempts.values()].filter(({ line }) => line.to === to);
    for (const { line } of lost) this.lose(line);
  }

  private lose(line: SimConnection): void {
    const { random, plan } = this;
    if (line === this.current) {
      this.current = null;
      const to = random.chance(plan.loyalty) ? line.to : random.pick(this.network.replicaIds);
      this.clock.after(random.exponential(plan.backoffMs), () => this.connect(to));
    }
    this.sender.onLineLost(line, this.clock.nowMs);
  }

  // Time

  private wakeAt(atMs: number): void {
    if (atMs >= this.nextWakeMs) return;
    this.nextWakeMs = atMs;
    this.clock.at(atMs, () => {
      if (this.nextWakeMs !== atMs) return;
      this.nextWakeMs = Number.POSITIVE_INFINITY;
      this.sender.wake(this.clock.nowMs, 'not connected');
      this.goOn();
    });
  }

  private keepAlive(): void {
    this.sender.keepAlive(this.clock.nowMs);
    if (!this.isRetired) this.clock.after(KEEP_ALIVE_MS / 4, () => this.keepAlive());
  }
}
