/** A call of the application that waits for the cluster, with its deadline and its AbortSignal. */
import {
  checkOptionNames,
  type ErrorCode,
  KvdError,
  onAbort,
  TIMEOUT_MS_MAX,
  withCause,
} from '@kvd/protocol';
import type { CallOptions } from '../api.js';

export const DEFAULT_TIMEOUT_MS = 5_000;

/** @throws KvdError KVD_BAD_REQUEST, or KVD_CLOSED if the signal has already fired */
export function checkCallOptions<Options extends CallOptions>(
  name: string,
  options: Options,
  ...otherNames: (keyof Options & string)[]
): void {
  const { timeoutMs = 1, signal } = checkOptionNames(name, options, ['timeoutMs', 'signal', ...otherNames]);
  if (typeof timeoutMs !== 'number' || !(timeoutMs > 0 && timeoutMs <= TIMEOUT_MS_MAX))
    throw new KvdError('KVD_BAD_REQUEST', `timeoutMs must be a positive number of at most ${TIMEOUT_MS_MAX}`);
  if (
    signal !== undefined &&
    (typeof signal?.aborted !== 'boolean' || typeof signal.addEventListener !== 'function')
  )
    throw new KvdError('KVD_BAD_REQUEST', 'signal must be an AbortSignal');
  if (signal?.aborted === true)
    throw withCause(new KvdError('KVD_CLOSED', 'the call was aborted; nothing was done'), signal.reason);
}

/** @throws KvdError KVD_BAD_REQUEST */
export function checkFlag(name: string, value: unknown = false): boolean {
  if (typeof value === 'boolean') return value;
  throw new KvdError('KVD_BAD_REQUEST', `${name} must be true or false`);
}

/** Describes what calls wait for: the replica itself if it is not ready, and otherwise `what`. It asks at most once. */
export function obstacleOf(whyNotReady: () => string, what: string): () => string {
  let reason: string | undefined;
  return () => {
    reason ??= whyNotReady();
    return reason === '' ? what : `this replica, which is not ready: ${reason}`;
  };
}

export class Call<Result> {
  readonly promise: Promise<Result>;
  isSettled = false;
  /** True once the call may take effect, whatever its caller is told. */
  mayHaveEffect = false;
  private readonly resolvers = Promise.withResolvers<Result>();
  private readonly unwatch: (() => void) | undefined;

  constructor(
    public deadlineMs: number,
    readonly signal: AbortSignal | undefined,
  ) {
    this.promise = this.resolvers.promise;
    if (signal !== undefined) this.unwatch = onAbort(signal, () => this.abort(signal.reason));
  }

  resolve(result: Result): void {
    this.isSettled = true;
    this.unwatch?.();
    this.resolvers.resolve(result);
  }

  reject(error: unknown): void {
    this.isSettled = true;
    this.unwatch?.();
    this.resolvers.reject(error);
  }

  /** Called when the signal fires. Whoever holds the call drops it at the next check(). */
  private abort(reason: unknown): void {
    this.giveUp('KVD_CLOSED', 'the call was aborted', reason);
  }

  /** Stops waiting. `code` applies only if nothing was done. */
  giveUp(code: ErrorCode, reason: string, cause?: unknown): void {
    if (this.isSettled) return;
    const error = this.mayHaveEffect
      ? new KvdError('KVD_OUTCOME_UNKNOWN', `${reason}; it may have been applied, or may still be`)
      : new KvdError(code, `${reason}; nothing was done`);
    this.reject(cause === undefined ? error : withCause(error, cause));
  }

  /**
   * Gives up if the time is over, and returns true if the call still waits. It also looks at the signal, whose event
   * an earlier listener may have stopped. `waitingFor` may be a function if it takes long to find out.
   */
  check(nowMs: number, timeoutCode: ErrorCode, waitingFor: string | (() => string)): boolean {
    if (this.signal?.aborted === true) this.abort(this.signal.reason);
    else if (nowMs >= this.deadlineMs && !this.isSettled)
      this.giveUp(
        timeoutCode,
        `timed out waiting for ${typeof waitingFor === 'string' ? waitingFor : waitingFor()}`,
      );
    return !this.isSettled;
  }
}
