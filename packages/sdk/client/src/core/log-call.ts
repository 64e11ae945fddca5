/** What the senders of a log's client share: a call, and the links on which it is sent. Like them, it has no I/O. */
import { type ErrorCode, KvdError, withCause } from '@kvd/protocol';
import { type ClientRequest, type ClientResponse, decodeOutcome, errorOf } from '@kvd/protocol/machine';

const RETRY_MS_MIN = 20;
const RETRY_MS_MAX = 500;
const NO_BYTES = new Uint8Array(0);

/** A request that awaits its responses. */
export interface Exchange {
  /** For an unanswered query of the application: how many pings its link had sent before it. The link sets it. */
  pingsBefore?: number | undefined;
  /** Returns false if further responses follow. */
  onResponse(response: ClientResponse, nowMs: number): boolean;
  /** The link has broken. */
  onLost(nowMs: number): void;
}

/** A connection to one replica. */
export interface LogChannel {
  /** True if the replica has said that it knows a leader, and has caught up. */
  readonly isReady: boolean;
  /** Returns a function that abandons the request, after which `exchange` hears nothing. */
  request(request: ClientRequest, exchange: Exchange, nowMs: number): () => void;
}

export interface QueryChannel extends LogChannel {
  /** False if the replica has certainly not begun this query, or has said that it cannot serve. */
  mayBeRunning?(query: Exchange): boolean;
}

export interface LogSenderHost<Link extends LogChannel> {
  /** The active link. */
  readonly current: Link | null;
  /** Called when the replica has given a useful response. */
  onProgress(link: Link, nowMs: number): void;
  /** Called when the replica cannot serve a request now, so that the host can fail over. */
  onRefused(link: Link, code: ErrorCode): void;
  /** Requests a call of pump() at the end of this turn of the event loop. */
  wake(): void;
  random(): number;
}

/** Exponential backoff with jitter. */
export function retryDelayMs(failures: number, random: number): number {
  return Math.min(RETRY_MS_MAX, RETRY_MS_MIN * 2 ** failures) * (0.5 + random / 2);
}

/** A call of submit() or query(). */
export class LogCall {
  /** The size of `bytes`, which are released when the call ends. */
  readonly size: number;
  isSettled = false;
  /** The attempts of a command that may have had an effect. */
  attemptsInDoubt = 0;
  /** Its number in the session, or 0 until it is first sent. */
  sequence = 0;
  /** Why a replica has last refused it, or ''. */
  refusal = '';
  /** Set by its sender. */
  onSettled: ((call: LogCall) => void) | null = null;
  /** Set by whoever watches its signal. */
  stopWatching: (() => void) | null = null;

  /** @param id the idempotency key of a command or '', or the name of a query */
  constructor(
    readonly id: string,
    public bytes: Uint8Array,
    readonly deadlineMs: number,
    private readonly onResult: (result: unknown) => void,
    private readonly onError: (error: KvdError) => void,
  ) {
    this.size = bytes.length;
  }

  /** Ends the call with an outcome as a replica encodes it. */
  complete(encoded: Uint8Array): void {
    if (this.isSettled) return;
    const outcome = decodeOutcome(encoded);
    if (outcome.type === 'missing') throw new KvdError('KVD_BAD_FRAME', 'an outcome is empty');
    if (outcome.type === 'failed') return this.reject(errorOf(outcome));
    this.settle();
    this.onResult(outcome.value);
  }

  /** Stops waiting. Rule C3: `code`, and "nothing was done", apply only if no attempt may have had an effect. */
  giveUp(code: ErrorCode, reason: string, cause?: unknown): void {
    if (this.isSettled) return;
    const error =
      this.attemptsInDoubt > 0
        ? new KvdError('KVD_OUTCOME_UNKNOWN', `${reason}; it may have been applied, or may still be`)
        : new KvdError(code, `${reason}; nothing was done`, 'not-done');
    this.reject(cause === undefined ? error : withCause(error, cause));
  }

  private reject(error: KvdError): void {
    this.settle();
    this.onError(error);
  }

  private settle(): void {
    this.isSettled = true;
    this.bytes = NO_BYTES;
    this.stopWatching?.();
    this.onSettled?.(this);
  }
}
