/**
 * How long a contender waits for a lock or an office, including all places in the queue that it loses
 * meanwhile.
 */
import { KvdError, withCause } from '@kvd/protocol';
import { onAbort } from '../dispatch/abort.js';

/** Pause between losing a place in the queue and taking the next. */
const PAUSE_MS = 250;

export class Patience {
  /**
   * Fires when waiting is over: the time is up, the caller's signal fired, or the client can do nothing any
   * more. Its reason is the error to end with.
   */
  readonly signal: AbortSignal;
  /** Has the contender ever been in the queue? */
  hasLease = false;
  private readonly controller = new AbortController();
  private readonly sources: readonly (() => void)[];
  private readonly timer: NodeJS.Timeout | undefined;

  /** Neither `clientOver` nor `caller` has fired yet. */
  constructor(
    what: string,
    timeoutMs: number | undefined,
    clientOver: AbortSignal,
    caller: AbortSignal | undefined,
  ) {
    this.signal = this.controller.signal;
    const giveUp = (error: unknown): void => this.controller.abort(error);
    const onCaller = (): void =>
      giveUp(withCause(new KvdError('KVD_CLOSED', `${what}: aborted`), caller?.reason));
    const onLate = (): void => {
      const why = this.hasLease ? 'was not free' : 'could not be asked for: no lease was granted';
      giveUp(new KvdError('KVD_TIMEOUT', `${what} ${why} within ${timeoutMs} ms`));
    };
    this.sources = [
      onAbort(clientOver, () => giveUp(clientOver.reason)),
      ...(caller === undefined ? [] : [onAbort(caller, onCaller)]),
    ];
    this.timer = timeoutMs === undefined ? undefined : setTimeout(onLate, timeoutMs);
  }

  /** Waits before the next place is taken. @throws KvdError Waiting is over */
  async pause(): Promise<void> {
    await new Promise<void>((resolve) => {
      const timer = setTimeout(() => {
        stayOn();
        resolve();
      }, PAUSE_MS);
      const stayOn = onAbort(this.signal, () => {
        clearTimeout(timer);
        resolve();
      });
    });
    this.signal.throwIfAborted();
  }

  end(): void {
    for (const leave of this.sources) leave();
    clearTimeout(this.timer);
  }
}
