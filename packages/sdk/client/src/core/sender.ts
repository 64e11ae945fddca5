/**
 * The client's request state machine, which takes every operation from the call to its response. It queues operations
 * beyond the in-flight limits, opens a session and assigns sequence numbers to mutations, retries requests that were
 * lost or temporarily rejected, and fails those that time out (PROTOCOL, "Exactly once").
 *
 * Sans-I/O: it has no I/O, clock, timer or promise. Each input carries the current time, and effects go to a
 * `SenderHost`. `@kvd/client` and the simulator's clients therefore run this same code.
 *
 * A session is a record in the cluster that keeps the result of each numbered mutation (write) until the client
 * acknowledges it, so that a retry gets the stored result instead of being applied again. An operation first waits in
 * the `backlog`, and is then "admitted": given a request id and sent on a link (a connection to one replica). The
 * sender also makes "control" requests of its own, to open, keep alive and close the session, and to query outcomes.
 *
 * A failed operation reports the outcome 'not-done' (definitely not applied) or 'unknown' (indeterminate). An operation
 * that may have been applied never fails with 'not-done' (operation.ts).
 */
import {
  type CommandResult,
  encodeCommand,
  type ErrorCode,
  errorIn,
  ERRORS,
  KvdError,
  type Response,
  SESSION_IN_FLIGHT_MAX,
  SESSION_TTL_MS,
  withCause,
} from '@kvd/store-protocol';
import { Backlog, type BacklogBounds } from './backlog.js';
import { Operation, REFUSALS_BY_APPLY, unexpectedResponse } from './operation.js';
import type { Task } from './task.js';
import { RevisionFloor } from './revision-floor.js';
import { type SequenceNumber, Session } from './session.js';

/** A connection to one replica. */
export interface SenderLink {
  /** The operations awaiting a response on this link, by request id. The sender maintains it. */
  readonly outstanding: Map<number, Operation>;
  /** Sends `operation.request(nowMs)`. An exception fails the operation. */
  send(operation: Operation, nowMs: number): void;
}

/** Provides the active link and request ids, and observes how the replicas respond, so that it can fail over. */
export interface SenderHost<L extends SenderLink> {
  /** The active link. */
  readonly current: L | null;
  /** The link for stale reads, or null while they must wait. If the host has none, they use the active link. */
  readonly nearest?: L | null;
  nextRequestId(): number;
  /** Called when the replica on this link has completed a request. */
  onProgress(link: L, nowMs: number): void;
  /**
   * Called when the replica has rejected a request. Returns true if only the link was at fault, so that another link
   * may succeed.
   */
  onRefused(link: L, code: ErrorCode, operation: Operation): boolean;
}

export interface SenderOptions extends BacklogBounds {
  /** The default author that the history records for the mutations of the session. */
  readonly principal: string;
  /** The limits on admitted operations: their number, and their total size. */
  readonly inFlightMax: number;
  readonly inFlightBytesMax: number;
  /** The timeout of one attempt to open a session or keep it alive. */
  readonly controlTimeoutMs: number;
  readonly random: () => number;
  /** Requests a call of wake() at this time or soon after. One call satisfies all earlier requests. */
  readonly wakeAt: (atMs: number) => void;
}

/** How often an idle session is kept alive, in ms. */
export const KEEP_ALIVE_MS = SESSION_TTL_MS / 4;
const RETRY_MS_MIN = 20;
const RETRY_MS_MAX = 1_000;
/**
 * An operation with less time left is not retried: the response would arrive too late, and the outcome, so far
 * definitely 'not-done', would become unknown.
 */
const ATTEMPT_MS_MIN = 200;
/**
 * An operation with an unknown outcome is never acknowledged, so the replicas retain all results of the session from
 * that operation on. Once they retain this many, a new session is opened, and the old one expires on its own.
 */
const SEQUENCES_AFTER_UNKNOWN_MAX = 1024;

export class Sender<L extends SenderLink> {
  /** Null while none is open. */
  session: Session | null = null;
  /** The owner also raises it to the revisions of watch events. */
  readonly floor = new RevisionFloor();
  private isOpening = false;
  /** The last error from an attempt to open a session. */
  private sessionError: KvdError | null = null;
  private readonly backlog: Backlog;
  /** Operations that are in flight or waiting for a retry, by request id, in admission order. */
  private readonly admitted = new Map<number, Operation>();
  private admittedBytes = 0;
  /** The links that have become ready and have not been lost. */
  private readonly links = new Set<L>();
  /** The time of the latest input. */
  private nowMs = 0;

  constructor(
    private readonly host: SenderHost<L>,
    private readonly options: SenderOptions,
  ) {
    this.backlog = new Backlog(options);
  }

  /** True when no operation is in flight or queued. */
  get isIdle(): boolean {
    return this.admitted.size === 0 && this.backlog.length === 0;
  }

  // Operations

  /**
   * Sends the operation as soon as the in-flight limits allow, and retries until it gets a response or times out.
   * @throws KvdError KVD_OVERLOADED: too many operations are queued
   */
  begin(operation: Operation): void {
    this.nowMs = operation.startedMs;
    operation.applyFloor(this.floor);
    if (!this.backlog.hasQueuedAhead(operation) && this.hasCapacityFor(operation)) this.admit(operation);
    else {
      this.backlog.push(operation);
      this.drainBacklog();
    }
    this.options.wakeAt(operation.deadlineMs);
  }

  /** Fails the operation with this error. */
  fail(operation: Operation, error: KvdError): void {
    this.release(operation);
    operation.fail(error);
  }

  /** Fails all operations. Each error's outcome indicates whether the operation may have been applied. */
  failAll(code: ErrorCode, message: string): void {
    for (const operation of this.operations())
      this.fail(operation, new KvdError(code, message, operation.mayBeApplied ? 'unknown' : 'not-done'));
    this.backlog.removeSettled();
  }

  /**
   * Fails operations that have timed out, and retries those that are due. `noLinkReason` explains why there is no
   * link, for error messages.
   */
  wake(nowMs: number, noLinkReason: string): void {
    this.nowMs = nowMs;
    for (const operation of this.operations()) {
      if (operation.settled) continue;
      if (operation.deadlineMs <= nowMs)
        this.fail(operation, operation.timeoutError(this.waitReason(operation, noLinkReason)));
      // `retryAtMs` is 0 if no retry is scheduled.
      else if (operation.retryAtMs > 0 && operation.retryAtMs <= nowMs) this.send(operation);
      if (!operation.settled) this.options.wakeAt(operation.nextStepMs);
    }
    this.backlog.removeSettled();
    this.drainBacklog();
  }

  private operations(): Operation[] {
    return [...this.admitted.values(), ...this.backlog];
  }

  /** Explains, for a timeout error, why an operation is still in the backlog. */
  private waitReason({ isMutation }: Operation, noLinkReason: string): string {
    if (this.host.current === null) return noLinkReason;
    if (!isMutation || this.session !== null) return 'too many operations were in flight';
    return (
      this.sessionError?.message ?? 'no session could be opened: there is no leader, or it has no majority'
    );
  }

  /** Admits queued operations as far as the in-flight limits allow. */
  private drainBacklog(): void {
    this.backlog.drain(this.hasCapacityFor, this.admit);
    if (this.backlog.mutations.length > 0) this.openSession(this.nowMs);
  }

  private readonly hasCapacityFor = (operation: Operation): boolean => {
    const { size } = this.admitted;
    if (this.host.current === null || size >= this.options.inFlightMax) return false;
    if (size > 0 && this.admittedBytes + operation.bytes > this.options.inFlightBytesMax) return false;
    return !operation.isMutation || this.canAssignSequence(this.nowMs);
  };

  /**
   * Assigns the request id, and the sequence number of a mutation, and sends the operation. Does not check the limits.
   */
  private readonly admit = (operation: Operation): void => {
    operation.requestId = this.host.nextRequestId();
    if (operation.isMutation) operation.sequenceNumber = this.session?.nextSequenceNumber() ?? null;
    this.admitted.set(operation.requestId, operation);
    this.admittedBytes += operation.bytes;
    this.send(operation);
  };

  private linkFor(operation: Operation): L | null {
    const nearest = operation.usesNearest ? this.host.nearest : undefined;
    return nearest === undefined ? this.host.current : nearest;
  }

  /** If there is no link, the operation is sent as soon as there is one. */
  private send(operation: Operation, link = this.linkFor(operation)): void {
    operation.retryAtMs = 0;
    if (link === null) return;
    link.outstanding.set(operation.requestId, operation);
    operation.outstanding++;
    try {
      link.send(operation, this.nowMs);
    } catch (error) {
      removeOutstanding(link, operation);
      const refusal =
        error instanceof KvdError ? error : new KvdError('KVD_INTERNAL', String(error), 'not-done');
      this.fail(operation, operation.finalError(refusal));
    }
  }

  /** Stops tracking an operation that is about to succeed or fail, which frees its share of the in-flight limits. */
  private release(operation: Operation): void {
    if (!this.admitted.delete(operation.requestId)) return;
    this.admittedBytes -= operation.bytes;
    if (operation.outstanding > 0) for (const link of this.links) removeOutstanding(link, operation);
  }

  // Responses

  onResponse(link: L, requestId: number, response: Response, nowMs: number): void {
    this.nowMs = nowMs;
    const operation = link.outstanding.get(requestId);
    if (operation === undefined) return;
    removeOutstanding(link, operation);
    const error = errorIn(response);
    if (error === null) {
      this.floor.observe(response);
      this.sessionOf(operation)?.recordUse(operation.startedMs);
      this.host.onProgress(link, nowMs);
      this.release(operation);
      operation.succeed(response);
    } else {
      // The cluster may be overloaded by the results that it retains for this client.
      if (response.type === 'result' && error.code === 'KVD_OVERLOADED') this.acknowledge(false);
      const refusal = new KvdError(error.code, error.message, error.outcome);
      if (response.type === 'result') REFUSALS_BY_APPLY.add(refusal);
      this.onRefusal(operation, link, refusal);
    }
    if (this.backlog.length > 0) this.drainBacklog();
  }

  /** Handles an error response: retries the operation, fails it, or asks the cluster for its outcome. */
  private onRefusal(operation: Operation, link: L, error: KvdError): void {
    // `uncertain`: some attempt may have been applied, whatever later attempts return.
    if (error.outcome === 'unknown') operation.uncertain = true;
    if (operation.isResolvingOutcome) return;
    operation.lastError = error;
    if (operation.task.type === 'open-session') this.sessionError = error;
    if (error.code === 'KVD_SESSION_EXPIRED' && this.sessionOf(operation) !== null) this.session = null;
    if (this.host.onRefused(link, error.code, operation) || ERRORS[error.code].retry) {
      // If an attempt is still outstanding on another link, wait for that response instead.
      if (operation.outstanding === 0) this.retryLater(operation, error);
      return;
    }
    const finalError = operation.finalError(error);
    const { sequenceNumber } = operation;
    // finalError() returns a different error only if an earlier attempt may have been applied.
    if (finalError === error || sequenceNumber === null) this.fail(operation, finalError);
    else this.resolveOutcome(operation, sequenceNumber, error);
  }

  private retryLater(operation: Operation, error: KvdError): void {
    const backOffMs = Math.min(RETRY_MS_MAX, RETRY_MS_MIN * 2 ** operation.refusals++);
    operation.retryAtMs = this.nowMs + backOffMs * (0.5 + this.options.random() / 2);
    if (operation.retryAtMs + ATTEMPT_MS_MIN > operation.deadlineMs)
      this.fail(operation, operation.finalError(error));
    else this.options.wakeAt(operation.retryAtMs);
  }

  /**
   * Queries the outcome of an operation that was rejected but may have been applied by an earlier attempt. The query
   * fences the operation (if it has not been applied yet, it never will be), so the outcome is definite.
   */
  private resolveOutcome(
    operation: Operation,
    { session, sequence }: SequenceNumber,
    refusal: KvdError,
  ): void {
    operation.isResolvingOutcome = true;
    // The operation is not sent again meanwhile.
    operation.retryAtMs = Number.POSITIVE_INFINITY;
    const command = encodeCommand({ type: 'outcome', session, sequence });
    this.sendControl({ type: 'repeatable', command }, operation.deadlineMs - this.nowMs, (result) => {
      const outcome = result instanceof KvdError || result.type !== 'outcome' ? null : result.outcome;
      if (outcome?.status === 'applied') {
        this.release(operation);
        operation.succeed({ type: 'result', result: outcome.result });
      } else this.fail(operation, outcome?.status === 'never' ? refusal : operation.finalError(refusal));
    });
  }

  /** Sends one of the sender's own control requests, bypassing the queues. */
  private sendControl(
    task: Task,
    timeoutMs: number,
    onDone: (result: CommandResult | KvdError) => void,
  ): void {
    const onResponse = (response: Response): void =>
      onDone(response.type === 'result' ? response.result : unexpectedResponse(response, 'not-done'));
    const operation = new Operation(task, timeoutMs, this.nowMs + timeoutMs, onResponse, onDone);
    this.admit(operation);
    this.options.wakeAt(operation.deadlineMs);
  }

  // Links

  /**
   * Called when a link has become the active one. `resendOutstanding`: also resend on it the requests that are
   * outstanding on other links.
   */
  onLinkReady(link: L, resendOutstanding: boolean, nowMs: number): void {
    this.sendWaiting(link, resendOutstanding, nowMs, (operation) => this.linkFor(operation) === link);
  }

  /** As onLinkReady(), when a link has become the one for stale reads. */
  onNearestReady(link: L, resendOutstanding: boolean, nowMs: number): void {
    this.sendWaiting(link, resendOutstanding, nowMs, (operation) => operation.usesNearest);
  }

  private sendWaiting(
    link: L,
    resendOutstanding: boolean,
    nowMs: number,
    belongsOnLink: (operation: Operation) => boolean,
  ): void {
    this.nowMs = nowMs;
    this.links.add(link);
    for (const operation of this.admitted.values()) {
      if (!belongsOnLink(operation)) continue;
      const isOutstandingElsewhere = operation.outstanding > 0 && !resendOutstanding;
      if (isOutstandingElsewhere || operation.retryAtMs > 0 || link.outstanding.has(operation.requestId))
        continue;
      this.send(operation, link);
    }
    this.drainBacklog();
  }

  /** Called when a link has broken and is no longer in use. Requests sent on it may have been applied. */
  onLinkLost(link: L, nowMs: number): void {
    this.nowMs = nowMs;
    this.links.delete(link);
    for (const operation of link.outstanding.values()) {
      removeOutstanding(link, operation);
      operation.uncertain = true;
      if (!operation.settled && !operation.isResolvingOutcome && operation.outstanding === 0)
        this.send(operation);
    }
  }

  // The session

  /**
   * Returns whether another mutation can get a sequence number. Abandons a session that should issue no more, so that a
   * new one is opened.
   */
  canAssignSequence(nowMs: number): boolean {
    const { session } = this;
    if (session === null) return false;
    // Replace a session that has been idle so long that it may have expired, to avoid an error, but only while it has
    // no mutation in flight. Also replace one that is "pinned": a mutation with an unknown outcome is never
    // acknowledged, so the cluster must retain all later results (see SEQUENCES_AFTER_UNKNOWN_MAX).
    const isStale = session.isStale(nowMs) && !session.hasMutationInState('under-way');
    const { retainedResults } = session;
    if (isStale || (retainedResults >= SEQUENCES_AFTER_UNKNOWN_MAX && session.isPinned)) this.session = null;
    return this.session !== null && retainedResults < SESSION_IN_FLIGHT_MAX;
  }

  /** Opens a session, unless one is open or being opened, or there is no link. */
  openSession(nowMs: number): void {
    if (this.session !== null || this.isOpening || this.host.current === null) return;
    this.nowMs = nowMs;
    this.isOpening = true;
    const { principal, controlTimeoutMs } = this.options;
    this.sendControl({ type: 'open-session', principal }, controlTimeoutMs, (result) => {
      this.isOpening = false;
      if (result instanceof KvdError) this.onNoSession(result);
      else if (result.type === 'session') {
        this.session = new Session(result.session, this.nowMs);
        this.sessionError = null;
      } else
        this.onNoSession(
          new KvdError('KVD_INTERNAL', 'the replica did not respond with a session', 'not-done'),
        );
    });
  }

  /** Fails the mutations that are waiting for a session, unless the error is retryable. */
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
   * Sends the replicas what a mutation would carry: proof that the client is alive, and an acknowledgment of the
   * results received. The acknowledgment is the lowest sequence number still unanswered: the cluster may discard all
   * results below it. `reportedLowest` is the number that was sent last.
   */
  private acknowledge(evenIfNothingNew: boolean): void {
    const { session } = this;
    if (session === null || !(evenIfNothingNew || session.lowestUnanswered() > session.reportedLowest))
      return;
    // An empty transaction leaves no result, so the next mutation can reuse its sequence number.
    this.sendControl(
      { type: 'keep-alive', origin: session.reportOrigin() },
      this.options.controlTimeoutMs,
      (result) => {
        // The acknowledgment may not have arrived, so let it be sent again. If the session expires meanwhile, the next
        // mutation opens another.
        if (result instanceof KvdError) session.reportedLowest = 0;
      },
    );
  }

  /**
   * Closes the session, which saves the cluster some space, and calls `done`. A session with an unknown outcome is left
   * open, because the application may still query that outcome.
   */
  closeSession(nowMs: number, timeoutMs: number, done: () => void): void {
    this.nowMs = nowMs;
    const { session } = this;
    if (session === null || session.hasMutationInState('unknown') || this.host.current === null) done();
    else this.sendControl({ type: 'close-session', session: session.id }, timeoutMs, done);
  }

  /** Returns the open session if the operation belongs to it, and otherwise null. */
  private sessionOf({ task, sequenceNumber }: Operation): Session | null {
    const origin = task.type === 'keep-alive' ? task.origin : sequenceNumber;
    return origin?.session === this.session?.id ? this.session : null;
  }
}

/** Removes the operation from the requests outstanding on this link. */
function removeOutstanding(link: SenderLink, operation: Operation): void {
  if (link.outstanding.delete(operation.requestId)) operation.outstanding--;
}
