/**
 * Leads every operation of a client from its call to its answer. Queues operations above the bounds, opens a session and
 * numbers mutations in it, sends again what was lost or refused for the moment, and ends what has run out of time
 * (PROTOCOL, "Exactly once").
 *
 * Inputs in, effects out: it has no I/O, clock, timer or promise. Each input brings the time, and what has to be done
 * goes to a `SenderHost`. So `@kvd/client` and the clients of the simulator run this same code.
 *
 * An operation that may have been done never ends with 'not-done' (operation.ts).
 */
import { encodeCommand } from '../commands/command-codec.js';
import type { CommandResult } from '../commands/commands.js';
import { type ErrorCode, ERRORS, KvdError, withCause } from '../errors.js';
import { SESSION_IN_FLIGHT_MAX, SESSION_TTL_MS } from '../limits.js';
import { errorIn, type Response } from '../requests/responses.js';
import { Backlog, type BacklogBounds } from './backlog.js';
import { Operation, type Task, unexpected } from './operation.js';
import { type Place, Session } from './session.js';

/** A connection to one replica. */
export interface Line {
  /** The operations that wait for an answer on this line, by request id. The sender keeps it. */
  readonly outstanding: Map<number, Operation>;
  /** Sends `operation.request(nowMs)`. An exception ends the operation. */
  send(operation: Operation, nowMs: number): void;
}

/** Has the lines and the timer. */
export interface SenderHost<L extends Line> {
  /** The line in use. */
  readonly current: L | null;
  nextRequestId(): number;
  /** The replica on this line has done what it was asked. */
  useful(line: L, nowMs: number): void;
  /** The replica has refused. Returns true if only the line was at fault, so that another one may succeed. */
  refused(line: L, code: ErrorCode): boolean;
}

export interface SenderOptions extends BacklogBounds {
  readonly principal: string;
  readonly inFlightMax: number;
  readonly inFlightBytesMax: number;
  /** Time for an attempt to open a session or to keep it alive. */
  readonly controlTimeoutMs: number;
  readonly random: () => number;
  /** Asks for a call of wake() at this time or soon after. One call serves all earlier requests. */
  readonly wakeAt: (atMs: number) => void;
}

/** How often an idle session is kept alive, in ms. */
export const KEEP_ALIVE_MS = SESSION_TTL_MS / 4;
const RETRY_MS_MIN = 20;
const RETRY_MS_MAX = 1_000;
/**
 * An operation with less time left is not sent again: the answer would come too late, and the outcome, so far
 * certainly 'not-done', would become unknown.
 */
const ATTEMPT_MS_MIN = 200;
/**
 * Numbers that a session still gives after an operation with an unknown outcome. The replicas keep all results from that
 * operation on. Then a new session is opened, and the old one expires by itself.
 */
const AFTER_UNKNOWN_MAX = 1024;

export class Sender<L extends Line> {
  /** Null while none is open. */
  session: Session | null = null;
  private isOpening = false;
  /** The last refusal to open a session. */
  private refusal: KvdError | null = null;
  private readonly backlog: Backlog;
  /** Operations that are sent, or wait to be sent again, in the order in which they were admitted. */
  private readonly admitted = new Map<number, Operation>();
  private admittedBytes = 0;
  /** The lines that were ready and are not lost. */
  private readonly lines = new Set<L>();
  /** The time of the latest input. */
  private nowMs = 0;

  constructor(
    private readonly host: SenderHost<L>,
    private readonly options: SenderOptions,
  ) {
    this.backlog = new Backlog(options);
  }

  /** True when no operation is under way or waits. */
  get isIdle(): boolean {
    return this.admitted.size === 0 && this.backlog.length === 0;
  }

  // Operations

  /**
   * Sends the operation as soon as the bounds allow, and again until it is answered or its time is over.
   * @throws KvdError KVD_OVERLOADED: too many are waiting
   */
  begin(operation: Operation): void {
    this.nowMs = operation.begunMs;
    if (!this.backlog.isBehind(operation) && this.hasRoomFor(operation)) this.admit(operation);
    else {
      this.backlog.push(operation);
      this.pump();
    }
    this.options.wakeAt(operation.deadlineMs);
  }

  /** Ends the operation with this error. */
  end(operation: Operation, error: KvdError): void {
    this.release(operation);
    operation.fail(error);
  }

  /** Ends all operations. The error of each says whether it may have been done. */
  endAll(code: ErrorCode, message: string): void {
    for (const operation of this.operations())
      this.end(operation, new KvdError(code, message, operation.mayHaveHappened ? 'unknown' : 'not-done'));
    this.backlog.sift();
  }

  /** Ends operations whose time is over, and sends again those that are due. `whyNoLine`: for their errors. */
  wake(nowMs: number, whyNoLine: string): void {
    this.nowMs = nowMs;
    for (const operation of this.operations()) {
      if (operation.settled) continue;
      if (operation.deadlineMs <= nowMs)
        this.end(operation, operation.timeoutError(this.whyWaiting(operation, whyNoLine)));
      else if (operation.retryAtMs > 0 && operation.retryAtMs <= nowMs) this.send(operation);
      if (!operation.settled) this.options.wakeAt(operation.nextStepMs);
    }
    this.backlog.sift();
    this.pump();
  }

  private operations(): Operation[] {
    return [...this.admitted.values(), ...this.backlog];
  }

  private whyWaiting({ isMutation }: Operation, whyNoLine: string): string {
    if (this.host.current === null) return whyNoLine;
    if (!isMutation || this.session !== null) return 'too much was in flight';
    return this.refusal?.message ?? 'no session could be opened: there is no leader, or it has no majority';
  }

  /** Admits waiting operations as far as the bounds allow. */
  private pump(): void {
    this.backlog.drain(this.hasRoomFor, this.admit);
    if (this.backlog.mutations.length > 0) this.openSession(this.nowMs);
  }

  private readonly hasRoomFor = (operation: Operation): boolean => {
    const { size } = this.admitted;
    if (this.host.current === null || size >= this.options.inFlightMax) return false;
    if (size > 0 && this.admittedBytes + operation.bytes > this.options.inFlightBytesMax) return false;
    return !operation.isMutation || this.mayNumber(this.nowMs);
  };

  /** Gives the operation its request id, and a mutation its number, and sends it. The bounds do not apply. */
  private readonly admit = (operation: Operation): void => {
    operation.requestId = this.host.nextRequestId();
    if (operation.isMutation) operation.place = this.session?.number() ?? null;
    this.admitted.set(operation.requestId, operation);
    this.admittedBytes += operation.bytes;
    this.send(operation);
  };

  /** Without a line, it is sent once there is one. */
  private send(operation: Operation, line = this.host.current): void {
    operation.retryAtMs = 0;
    if (line === null) return;
    line.outstanding.set(operation.requestId, operation);
    operation.outstanding++;
    try {
      line.send(operation, this.nowMs);
    } catch (error) {
      forget(line, operation);
      const refusal =
        error instanceof KvdError ? error : new KvdError('KVD_INTERNAL', String(error), 'not-done');
      this.end(operation, operation.verdict(refusal));
    }
  }

  /** Removes an operation that ends from all lists. */
  private release(operation: Operation): void {
    if (!this.admitted.delete(operation.requestId)) return;
    this.admittedBytes -= operation.bytes;
    if (operation.outstanding > 0) for (const line of this.lines) forget(line, operation);
  }

  // Answers

  onAnswer(line: L, requestId: number, response: Response, nowMs: number): void {
    this.nowMs = nowMs;
    const operation = line.outstanding.get(requestId);
    if (operation === undefined) return;
    forget(line, operation);
    const error = errorIn(response);
    if (error === null) {
      this.sessionOf(operation)?.used(operation.begunMs);
      this.host.useful(line, nowMs);
      this.release(operation);
      operation.succeed(response);
    } else {
      // The cluster may be full of the results that it keeps for this client.
      if (response.type === 'result' && error.code === 'KVD_OVERLOADED') this.acknowledge(false);
      this.onRefusal(operation, line, new KvdError(error.code, error.message, error.outcome));
    }
    if (this.backlog.length > 0) this.pump();
  }

  private onRefusal(operation: Operation, line: L, error: KvdError): void {
    if (error.outcome === 'unknown') operation.uncertain = true;
    if (operation.asked) return;
    operation.lastError = error;
    if (operation.task.type === 'open-session') this.refusal = error;
    if (error.code === 'KVD_SESSION_EXPIRED' && this.sessionOf(operation) !== null) this.session = null;
    if (this.host.refused(line, error.code) || ERRORS[error.code].retry) {
      if (operation.outstanding === 0) this.retryLater(operation, error);
      return;
    }
    const verdict = operation.verdict(error);
    const { place } = operation;
    if (verdict === error || place === null) this.end(operation, verdict);
    else this.askAbout(operation, place, error);
  }

  private retryLater(operation: Operation, error: KvdError): void {
    const backOffMs = Math.min(RETRY_MS_MAX, RETRY_MS_MIN * 2 ** operation.refusals++);
    operation.retryAtMs = this.nowMs + backOffMs * (0.5 + this.options.random() / 2);
    if (operation.retryAtMs + ATTEMPT_MS_MIN > operation.deadlineMs)
      this.end(operation, operation.verdict(error));
    else this.options.wakeAt(operation.retryAtMs);
  }

  /**
   * Asks the cluster about an operation that was refused but may have been done by an earlier attempt. After the
   * question it cannot be done any more, so the operation ends with a certain outcome.
   */
  private askAbout(operation: Operation, { session, sequence }: Place, refusal: KvdError): void {
    operation.asked = true;
    // The operation is not sent again meanwhile.
    operation.retryAtMs = Number.POSITIVE_INFINITY;
    const command = encodeCommand({ type: 'outcome', session, sequence });
    this.control({ type: 'repeatable', command }, operation.deadlineMs - this.nowMs, (answer) => {
      const outcome = answer instanceof KvdError || answer.type !== 'outcome' ? null : answer.outcome;
      if (outcome?.status === 'applied') {
        this.release(operation);
        operation.succeed({ type: 'result', result: outcome.result });
      } else this.end(operation, outcome?.status === 'never' ? refusal : operation.verdict(refusal));
    });
  }

  /** Sends what the sender itself needs, beside the queues. */
  private control(task: Task, timeoutMs: number, then: (answer: CommandResult | KvdError) => void): void {
    const onAnswer = (response: Response): void =>
      then(response.type === 'result' ? response.result : unexpected(response, 'not-done'));
    const operation = new Operation(task, timeoutMs, this.nowMs + timeoutMs, onAnswer, then);
    this.admit(operation);
    this.options.wakeAt(operation.deadlineMs);
  }

  // Lines

  /** Called when `line` has become the one in use. `overtake`: also send on it what is unanswered on other lines. */
  onLineReady(line: L, overtake: boolean, nowMs: number): void {
    this.nowMs = nowMs;
    this.lines.add(line);
    for (const operation of this.admitted.values()) {
      const elsewhere = operation.outstanding > 0 && !overtake;
      if (elsewhere || operation.retryAtMs > 0 || line.outstanding.has(operation.requestId)) continue;
      this.send(operation, line);
    }
    this.pump();
  }

  /** Called when `line` has broken, and is no longer in use. What was sent on it may have been done. */
  onLineLost(line: L, nowMs: number): void {
    this.nowMs = nowMs;
    this.lines.delete(line);
    for (const operation of line.outstanding.values()) {
      forget(line, operation);
      operation.uncertain = true;
      if (!operation.settled && !operation.asked && operation.outstanding === 0) this.send(operation);
    }
  }

  // The session

  /** Can another mutation get a number? Leaves a session that should take no more, so that a new one is opened. */
  mayNumber(nowMs: number): boolean {
    const { session } = this;
    if (session === null) return false;
    // Only while nothing depends on the session: a new one is better than an error.
    const isStale = session.isStale(nowMs) && !session.has('under-way');
    const { kept } = session;
    if (isStale || (kept >= AFTER_UNKNOWN_MAX && session.isPinned)) this.session = null;
    return this.session !== null && kept < SESSION_IN_FLIGHT_MAX;
  }

  /** Opens a session, unless one is open or about to be, or there is no line. */
  openSession(nowMs: number): void {
    if (this.session !== null || this.isOpening || this.host.current === null) return;
    this.nowMs = nowMs;
    this.isOpening = true;
    const { principal, controlTimeoutMs } = this.options;
    this.control({ type: 'open-session', principal }, controlTimeoutMs, (answer) => {
      this.isOpening = false;
      if (answer instanceof KvdError) this.onNoSession(answer);
      else if (answer.type === 'session') {
        this.session = new Session(answer.session, this.nowMs);
        this.refusal = null;
      } else
        this.onNoSession(
          new KvdError('KVD_INTERNAL', 'the replica did not answer with a session', 'not-done'),
        );
    });
  }

  /** Ends the mutations that wait for a session, unless it is of use to ask again. */
  private onNoSession(error: KvdError): void {
    if (ERRORS[error.code].retry) return;
    const code = error.outcome === 'unknown' ? 'KVD_UNAVAILABLE' : error.code;
    const message = `no session could be opened: ${error.message}`;
    for (const waiting of this.backlog.mutations)
      waiting.fail(withCause(new KvdError(code, message, 'not-done'), error));
  }

  /** Keeps the session alive if it is idle. To be called several times in KEEP_ALIVE_MS. */
  keepAlive(nowMs: number): void {
    this.nowMs = nowMs;
    if (nowMs - (this.session?.usedMs ?? nowMs) >= KEEP_ALIVE_MS) this.acknowledge(true);
  }

  /**
   * Tells the replicas what a mutation would tell them: that the client is alive, and which results have arrived.
   * `always`: also if no more have arrived than they know of.
   */
  private acknowledge(always: boolean): void {
    const { session } = this;
    if (session === null || !(always || session.lowestUnanswered() > session.toldLowest)) return;
    // An empty transaction leaves no result, so the next mutation can have the same number.
    this.control({ type: 'keep-alive', origin: session.tell() }, this.options.controlTimeoutMs, (answer) => {
      // Without an answer the session may expire; the next mutation then opens another.
      if (answer instanceof KvdError) session.toldLowest = 0;
    });
  }

  /**
   * Closes the session, which saves the cluster some room, and calls `done`. A session with an unknown outcome is left
   * open, because the program may still ask about it.
   */
  closeSession(nowMs: number, timeoutMs: number, done: () => void): void {
    this.nowMs = nowMs;
    const { session } = this;
    if (session === null || session.has('unknown') || this.host.current === null) done();
    else this.control({ type: 'close-session', session: session.id }, timeoutMs, done);
  }

  /** The open session, if the operation is in it. */
  private sessionOf({ task, place }: Operation): Session | null {
    const origin = task.type === 'keep-alive' ? task.origin : place;
    return origin?.session === this.session?.id ? this.session : null;
  }
}

/** The operation no longer waits for an answer on this line. */
function forget(line: Line, operation: Operation): void {
  if (line.outstanding.delete(operation.requestId)) operation.outstanding--;
}
