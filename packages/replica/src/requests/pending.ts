/**
 * A request that is not answered yet, and what may be said at its end.
 *
 * Rule: "nothing was done" is said only if no attempt ever entered a slot or was lost on the way. Otherwise
 *   the outcome of a mutation is unknown, whatever later attempts say. (PROTOCOL, "Exactly once")
 *
 * The rule is decided here and nowhere else in a replica. The caller gives the error of its own attempt.
 */
import {
  type ErrorCode,
  errorIn,
  errorResponse,
  ERRORS,
  IDEMPOTENCY_TTL_MS,
  isChange,
  isRetrySafe,
  NO_TOKEN,
  outcomeOf,
  peekCommand,
  type Request,
  type Response,
  TIMEOUT_MS_MAX,
  type TokenId,
} from '@kvd/protocol';
import type { ReplySink } from '../api.js';
import type { WatchedRequest } from '../steps/step.js';

/** The number of unanswered requests, shared by all requests of a replica. */
export interface Outstanding {
  count: number;
}

/** The time, as requests are judged by it. */
export interface RequestTime {
  readonly nowTick: number;
  readonly tickMs: number;
  readonly wallMs: number;
}

/**
 * A request that may have been done is repeated for at most this long. Later the cluster may have forgotten
 * its Idempotency-Key, and would do it twice.
 */
const REPEAT_MS_MAX = IDEMPOTENCY_TTL_MS / 2;

export class Pending {
  /** True if an attempt had an effect, may have had one, or may yet have one. */
  entered = false;
  /** True if an attempt before the present one had an effect, or may have. */
  private earlierEntered = false;
  answered = false;
  /** The leader's answer, until this replica has applied the slots that it depends on. */
  private known: Response | null = null;
  /** What has to happen before the request can be done; empty: nothing that is known. */
  waitsFor = '';
  /** The number under which the request is on its way to the leader; 0: it is not. */
  forwardId = 0;
  sentTick = 0;
  /** The command as it goes into the log, with the token; null: as in the request. */
  logged: Uint8Array | null = null;
  /** How many times the leader did not answer in time. */
  lateTimes = 0;
  /** When a mutation arrived, as exactly as the recorder knows it. 0: there is no recorder. */
  arrivedMs = 0;
  /** Called when the request ends; null: nobody waits for it any more. */
  whenOver: ((response: Response | null) => void) | null = null;
  /** How often the request was passed on to a leader, or taken by this one. */
  attempts = 0;
  /** Set when somebody watches the request. */
  watched: WatchedRequest | null = null;

  constructor(
    readonly sink: ReplySink,
    readonly requestId: number,
    readonly request: Request,
    readonly deadlineTick: number,
    /** Did the request come from another replica? Then it is not passed on again. */
    readonly forwarded: boolean,
    private readonly outstanding: Outstanding,
    /** When it arrived, by the wall clock, which goes on while a process is suspended. NaN: that is not known. */
    readonly bornMs: number,
  ) {
    outstanding.count += 1;
  }

  get token(): TokenId {
    return this.sink.token ?? NO_TOKEN;
  }

  /** May the request be sent again after an attempt whose end is not known? */
  get retrySafe(): boolean {
    const { request } = this;
    if (request.type === 'mutate') return isRetrySafe(request.command);
    // The next leader would hand over once more.
    return !(this.changes && request.type === 'members' && request.change?.type === 'move-leader');
  }

  /** True if an Idempotency-Key protects the request. The cluster forgets keys after a while. */
  get isKeyed(): boolean {
    const { request } = this;
    // Bytes that are no command are not held back. The state machine answers them with an error.
    return (
      request.type === 'mutate' &&
      isRetrySafe(request.command) &&
      peekCommand(request.command).type === 'keyed'
    );
  }

  /** May an attempt before the present one have had an effect? */
  get isRepeated(): boolean {
    return this.earlierEntered;
  }

  /** Another attempt follows the present one. */
  repeat(): void {
    this.earlierEntered ||= this.entered && this.changes;
  }

  /**
   * Is the time of the request over by the wall clock? A request that was suspended with the process is not sent
   * after that.
   */
  isTooLate(time: RequestTime): boolean {
    if (this.isRepeated) return this.repeatMsLeft(time) <= 0;
    return time.wallMs - this.bornMs > timeoutOf(this.request);
  }

  /** What the leader is asked. A repeated request must not wait there for longer than it may be repeated. */
  attempt(time: RequestTime): Request {
    const { request } = this;
    if (!this.isRepeated) return request;
    return { ...request, timeoutMs: Math.max(1, Math.ceil(this.repeatMsLeft(time))) };
  }

  /** Time for which the request may still be repeated, by ticks and by the wall clock. */
  private repeatMsLeft({ nowTick, tickMs, wallMs }: RequestTime): number {
    const leftMs = (this.deadlineTick - nowTick) * tickMs;
    const timeoutMs = timeoutOf(this.request);
    const ageMs = Math.max(timeoutMs - leftMs, Number.isNaN(this.bornMs) ? 0 : wallMs - this.bornMs);
    return Math.min(timeoutMs, REPEAT_MS_MAX) - ageMs;
  }

  /** May the request change anything? */
  get changes(): boolean {
    return isChange(this.request);
  }

  /**
   * Answers with the result of the last attempt. An error of the state machine is about that attempt only,
   * unless the state machine keeps it.
   */
  reply(response: Response): void {
    this.end(this.answerOf(response));
  }

  /** Answers with an error that does not come from the state machine. */
  fail(code: ErrorCode, message: string): void {
    this.end(this.known ?? this.errorOf(code, message));
  }

  /**
   * Keeps the leader's answer until tellKnown() passes it on. If the time of the request ends before, it ends
   * with this answer, too.
   */
  know(response: Response): void {
    this.known =
      response.type === 'error' ? this.errorOf(response.code, response.message) : this.answerOf(response);
  }

  tellKnown(): void {
    if (this.known !== null) this.end(this.known);
  }

  private answerOf(response: Response): Response {
    const error = response.type === 'result' ? errorIn(response) : null;
    if (error === null || !this.isUnknown(error.code, this.earlierEntered)) return response;
    return unknownOutcome(`${error.code}: ${error.message}; an earlier attempt may have been done`);
  }

  private errorOf(code: ErrorCode, message: string): Response {
    const mayBeDone = this.entered || this.forwardId > 0;
    return this.isUnknown(code, mayBeDone)
      ? unknownOutcome(`${message}; it may have been done, or may yet be`)
      : errorResponse(code, message);
  }

  /** The time of the request is over. */
  expire(): void {
    if (this.known !== null) this.end(this.known);
    else if (!this.changes) this.fail('KVD_TIMEOUT', 'no quorum answered the read in time');
    else if (this.entered || this.forwardId > 0) this.fail('KVD_UNAVAILABLE', 'not answered in time');
    else
      this.fail(
        'KVD_UNAVAILABLE',
        `${this.waitsFor || 'no leader took the request in time'}; nothing was done`,
      );
  }

  /** Called when nobody waits for the answer any more. */
  forget(): void {
    if (!this.answered) this.over(null);
  }

  private over(response: Response | null): void {
    this.answered = true;
    this.known = null;
    this.outstanding.count -= 1;
    this.whenOver?.(response);
  }

  private isUnknown(code: ErrorCode, mayBeDone: boolean): boolean {
    return this.changes && ERRORS[code].outcome === 'not-done' && outcomeOf(code, mayBeDone) === 'unknown';
  }

  private end(response: Response): void {
    if (this.answered) return;
    this.over(response);
    this.watched?.onAnswered(response);
    this.sink.reply(this.requestId, response);
  }
}

function timeoutOf({ timeoutMs }: Request): number {
  return Math.min(timeoutMs, TIMEOUT_MS_MAX);
}

/** The tick at which a request that arrives now runs out of time. */
export function deadlineOf(request: Request, { nowTick, tickMs }: RequestTime): number {
  return nowTick + Math.max(1, Math.ceil(timeoutOf(request) / tickMs));
}

function unknownOutcome(message: string): Response {
  return errorResponse('KVD_OUTCOME_UNKNOWN', message);
}
