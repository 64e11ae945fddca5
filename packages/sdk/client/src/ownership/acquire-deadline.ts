/**
 * The deadline for acquiring a lock or leadership. It covers the whole wait, across retries: the contender (the client
 * that is trying to acquire it) waits in a queue of leased keys, and must queue again if its lease expires.
 */
import { KvdError, withCause } from '@kvd/store-protocol';
import { clearTimeout, setTimeout } from '@kvd/socket';
import { onAbort } from '../abort.js';

/** The delay between losing a position in the queue and queuing again. */
const REQUEUE_DELAY_MS = 250;

export class AcquireDeadline {
  /**
   * Fires when the wait ends: the timeout has elapsed, the caller's signal has fired, or the client is no longer
   * usable. Its reason is the error to throw.
   */
  readonly signal: AbortSignal;
  /** Whether the contender has ever been granted a lease, which it needs to join the queue. */
  hasLease = false;
  private readonly controller = new AbortController();
  private readonly listenerRemovers: readonly (() => void)[];
  private readonly timer: NodeJS.Timeout | undefined;

  /**
   * `description` names the resource in errors, as in "lock 'a'". `caller` is the application's signal. Neither
   * `caller` nor `clientClosed` may have fired yet.
   */
  constructor(
    description: string,
    timeoutMs: number | undefined,
    clientClosed: AbortSignal,
    caller: AbortSignal | undefined,
  ) {
    this.signal = this.controller.signal;
    const giveUp = (error: unknown): void => this.controller.abort(error);
    const onCaller = (): void =>
      giveUp(withCause(new KvdError('KVD_CLOSED', `${description}: aborted`), caller?.reason));
    const onTimeout = (): void => {
      const reason = this.hasLease ? 'was not acquired' : 'could not be requested: no lease was granted';
      giveUp(new KvdError('KVD_TIMEOUT', `${description} ${reason} within ${timeoutMs} ms`));
    };
    this.listenerRemovers = [
      onAbort(clientClosed, () => giveUp(clientClosed.reason)),
      ...(caller === undefined ? [] : [onAbort(caller, onCaller)]),
    ];
    this.timer = timeoutMs === undefined ? undefined : setTimeout(onTimeout, timeoutMs);
  }

  /**
   * Waits before the contender queues again.
   * @throws KvdError The wait has ended
   */
  async pause(): Promise<void> {
    await new Promise<void>((resolve) => {
      const timer = setTimeout(() => {
        removeAbortListener();
        resolve();
      }, REQUEUE_DELAY_MS);
      const removeAbortListener = onAbort(this.signal, () => {
        clearTimeout(timer);
        resolve();
      });
    });
    this.signal.throwIfAborted();
  }

  end(): void {
    for (const removeListener of this.listenerRemovers) removeListener();
    clearTimeout(this.timer);
  }
}
