/**
 * A request that a replica has received and not yet answered. It may take several attempts: each time it is forwarded
 * to a leader, or handled by this replica as the leader, is one. This class tracks the deadline and whether any attempt
 * may have taken effect, and from that decides which error the client may be given.
 *
 * Rule: "nothing was done" is reported only if no attempt ever entered a slot or was lost in transit. Otherwise the
 *   outcome of a mutation is unknown (indeterminate), whatever later attempts report. (PROTOCOL, "Exactly once")
 *
 * This rule is applied here and nowhere else in a replica. The caller supplies the error of its own attempt.
 */
import {
  ERRORS,
  type ErrorCode,
  type ErrorResponse,
  IDEMPOTENCY_TTL_MS,
  type LogRequest,
  type LogResponse,
  type MembersResponse,
  type ResultResponse,
  TIMEOUT_MS_MAX,
  errorResponse,
  isErrorResponse,
  isMembersRequest,
  isMutateRequest,
  isMutation,
  outcomeOf,
} from '@kvd/protocol';
import type { ReplicaId } from '@kvd/paxos';
import type { TracedRequest } from '../step.js';

/** Receives the responses to requests, at most one for each requestId. */
export interface ResponseSink<Response extends LogResponse = LogResponse> {
  /** The replica that forwarded the requests to us; absent if they came from a client. */
  readonly from?: ReplicaId;
  reply(requestId: number, response: Response): void;
}

/** The number of unanswered requests, shared by all requests of a replica. */
export interface OutstandingCounter {
  count: number;
}

/** The current time, as used for request deadlines. */
export interface RequestTime {
  readonly nowTick: number;
  readonly tickMs: number;
  readonly wallMs: number;
}

/**
 * A request that may have been executed is retried for at most this long. After that the cluster may have forgotten the
 * client's idempotency key, and would execute the request twice.
 */
const RETRY_MS_MAX = IDEMPOTENCY_TTL_MS / 2;

/** Each service extends this class with what only it can tell about its requests. */
export abstract class PendingRequest<
  Request extends LogRequest = LogRequest,
  Response extends LogResponse = LogResponse,
  Sink extends ResponseSink = ResponseSink,
> {
  /** True if an attempt had an effect, may have had one, or may yet have one. */
  mayHaveEffect = false;
  /** What `mayHaveEffect` was when the current attempt began. Only set for mutations (`isChange`). */
  private earlierMayHaveEffect = false;
  answered = false;
  /** The leader's response, held until this replica has applied the slots that it depends on. */
  private heldResponse: LogResponse | null = null;
  /** What the request is waiting for, or '' if nothing is known. */
  waitReason = '';
  /** The id under which the request is in flight to the leader, or 0 if it is not. */
  forwardId = 0;
  /** The tick at which the request was last forwarded. */
  sentTick = 0;
  /** The command as it is written to the log; null until it is queued for a batch, and once that is applied. */
  loggedCommand: Uint8Array | null = null;
  /** How many times the leader did not respond in time. */
  timeouts = 0;
  /** When a mutation arrived, for latency tracing; 0 if the host does no tracing. */
  arrivedMs = 0;
  /** Called when the request ends, with null if it was abandoned. */
  onFinished?(response: Response | null): void;
  /** How many times the request was forwarded to a leader, or handled by this replica as the leader. */
  attempts = 0;
  /** Set if the request was sampled for the console's live trace. */
  traced: TracedRequest | null = null;
  /** The tick at which the request times out. */
  deadlineTick = 0;
  /** The arrival time by the wall clock, which keeps running while a process is suspended. NaN if unknown. */
  private arrivedWallMs = Number.NaN;

  constructor(
    /** Receives the response: a client's connection, a peer that forwarded the request, or an internal caller. */
    readonly sink: Sink,
    readonly requestId: number,
    readonly request: Request,
    /** True if the request came from another replica. It is then not forwarded again. */
    readonly forwarded: boolean,
    private readonly outstanding: OutstandingCounter,
  ) {
    outstanding.count += 1;
  }

  /** Starts the timeout. The wall-clock time is unknown before the first tick. */
  onArrived({ nowTick, tickMs, wallMs }: RequestTime): void {
    this.deadlineTick = nowTick + Math.max(1, Math.ceil(timeoutOf(this.request) / tickMs));
    if (nowTick > 0) this.arrivedWallMs = wallMs;
  }

  /** May the request be sent again after an attempt with an unknown outcome? */
  get retrySafe(): boolean {
    const { request } = this;
    if (isMutateRequest(request)) return this.isDeduplicated(request.command);
    // A leadership transfer is not safe to repeat: the next leader would transfer leadership again.
    return !(this.isChange && isMembersRequest(request) && request.change?.type === 'move-leader');
  }

  /** True if the command is deduplicated by a key that the cluster forgets after a while. */
  get hasIdempotencyKey(): boolean {
    return false;
  }

  /** True if the state machine applies the command only once, however often it is in the log. */
  protected abstract isDeduplicated(command: Uint8Array): boolean;

  /** The error that the state machine has returned as a command's result, or null. */
  protected errorInResult(_response: LogResponse): Pick<ErrorResponse, 'code' | 'message'> | null {
    return null;
  }

  /** May an earlier attempt have had an effect? */
  get isRetry(): boolean {
    return this.earlierMayHaveEffect;
  }

  /** Records that another attempt follows the current one. */
  beginRetry(): void {
    this.earlierMayHaveEffect ||= this.mayHaveEffect && this.isChange;
  }

  /**
   * True if the request has timed out by the wall clock. Ticks stop while the process is suspended, so the deadline in
   * ticks alone would let a very old request be sent afterward.
   */
  isTimedOut(time: RequestTime): boolean {
    if (this.isRetry) return this.retryTimeLeftMs(time) <= 0;
    return time.wallMs - this.arrivedWallMs > timeoutOf(this.request);
  }

  /** The request to send to the leader. A retried request must not wait there for longer than it may be retried. */
  requestToForward(time: RequestTime): Request {
    const { request } = this;
    if (!this.isRetry) return request;
    return { ...request, timeoutMs: Math.max(1, Math.ceil(this.retryTimeLeftMs(time))) };
  }

  /** The time for which the request may still be retried, by both ticks and the wall clock. */
  private retryTimeLeftMs({ nowTick, tickMs, wallMs }: RequestTime): number {
    const untilDeadlineMs = (this.deadlineTick - nowTick) * tickMs;
    const timeoutMs = timeoutOf(this.request);
    const ageMs = Math.max(
      timeoutMs - untilDeadlineMs,
      Number.isNaN(this.arrivedWallMs) ? 0 : wallMs - this.arrivedWallMs,
    );
    return Math.min(timeoutMs, RETRY_MS_MAX) - ageMs;
  }

  /** True if the request is a mutation: it may change the state or the membership. */
  get isChange(): boolean {
    return isMutation(this.request);
  }

  /**
   * Responds with the result of the last attempt. If that is an error meaning "nothing was done", but an earlier
   * attempt may have been applied, the client gets KVD_OUTCOME_UNKNOWN instead.
   */
  reply(response: Response | ResultResponse | MembersResponse): void {
    this.end(this.adjustResultForRetries(response));
  }

  /** Responds with an error that does not come from the state machine, or with the held response if there is one. */
  fail(code: ErrorCode, message: string): void {
    this.end(this.heldResponse ?? this.errorResponseFor(code, message));
  }

  /**
   * Holds the leader's response until sendHeldResponse() sends it. If the request times out first, it also ends with
   * this response.
   */
  holdResponse(response: LogResponse): void {
    this.heldResponse = isErrorResponse(response)
      ? this.errorResponseFor(response.code, response.message)
      : this.adjustResultForRetries(response);
  }

  sendHeldResponse(): void {
    if (this.heldResponse !== null) this.end(this.heldResponse);
  }

  /**
   * Turns a result that says "nothing was done" into KVD_OUTCOME_UNKNOWN if an earlier attempt may have been applied.
   */
  private adjustResultForRetries(response: LogResponse): LogResponse {
    const error = this.errorInResult(response);
    if (error === null || !this.isOutcomeUnknown(error.code, this.earlierMayHaveEffect)) return response;
    return unknownOutcome(`${error.code}: ${error.message}; an earlier attempt may have been applied`);
  }

  /** The response for an error, or KVD_OUTCOME_UNKNOWN if the error would wrongly say that nothing was done. */
  private errorResponseFor(code: ErrorCode, message: string): LogResponse {
    const mayHaveBeenApplied = this.mayHaveEffect || this.forwardId > 0;
    return this.isOutcomeUnknown(code, mayHaveBeenApplied)
      ? unknownOutcome(`${message}; it may have been applied, or may still be`)
      : errorResponse(code, message);
  }

  /** Ends the request because it has timed out. */
  expire(): void {
    if (this.heldResponse !== null) this.end(this.heldResponse);
    else if (!this.isChange) this.fail('KVD_TIMEOUT', 'timed out waiting for a quorum to confirm the read');
    else if (this.mayHaveEffect || this.forwardId > 0)
      this.fail('KVD_UNAVAILABLE', 'timed out waiting for a response');
    else
      this.fail(
        'KVD_UNAVAILABLE',
        `${this.waitReason || 'timed out waiting for a leader'}; nothing was done`,
      );
  }

  /** Called when the caller has abandoned the request. */
  abandon(): void {
    if (!this.answered) this.markFinished(null);
  }

  private markFinished(response: LogResponse | null): void {
    this.answered = true;
    this.heldResponse = null;
    this.outstanding.count -= 1;
    this.onFinished?.(response as Response | null);
  }

  /** True if `code` would tell the client that nothing was done, although an attempt may have been applied. */
  private isOutcomeUnknown(code: ErrorCode, mayHaveBeenApplied: boolean): boolean {
    return (
      this.isChange &&
      ERRORS[code].outcome === 'not-done' &&
      outcomeOf(code, mayHaveBeenApplied) === 'unknown'
    );
  }

  private end(response: LogResponse): void {
    if (this.answered) return;
    this.markFinished(response);
    this.traced?.onAnswered(response);
    this.sink.reply(this.requestId, response);
  }
}

function timeoutOf({ timeoutMs }: LogRequest): number {
  return Math.min(timeoutMs, TIMEOUT_MS_MAX);
}

function unknownOutcome(message: string): LogResponse {
  return errorResponse('KVD_OUTCOME_UNKNOWN', message);
}
