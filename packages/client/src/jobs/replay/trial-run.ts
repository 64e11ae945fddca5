/**
 * A trial run shows whether a workflow needs an async function that has lost a race (stopped-losers.ts). The losers receive their
 * outcomes in memory only. No step runs and nothing is stored, and the handler is replayed afterward.
 *
 * A loser's further calls reject, so that its `finally` blocks release what it holds. It is needed if the handler then ends, or
 * begins to await a call. The trial run never returns to the event loop, so no timer and no I/O can have caused that.
 */
import { KvdError } from '@kvd/protocol';
import { nextTick, queueMicrotask, setImmediate } from '@kvd/socket';
import { CallPromise } from './call-promise.js';
import { ignoreIfUnhandled } from './unhandled.js';

/** A loser may catch every error, and call again. */
const REJECTIONS_MAX = 100;

interface PendingCall {
  readonly promise: CallPromise<never>;
  readonly reject: (error: unknown) => void;
  /** What it gets once the handler has been given up. */
  readonly refuse: () => Promise<never>;
}

export class TrialRun {
  private readonly error = new KvdError(
    'KVD_CLOSED',
    'this run of the handler is being discarded; the job continues by replay',
    'not-done',
  );
  private readonly calls: PendingCall[] = [];
  private hasHandlerEnded = false;

  /** @param unused the promises of the handler's earlier calls that nothing is waiting for */
  constructor(private readonly unused: readonly CallPromise<unknown>[]) {}

  /** Lets one loser after the other go on. Returns the first that unblocks the handler. */
  async findNeeded<Loser>(
    losers: readonly Loser[],
    resume: (loser: Loser) => void,
  ): Promise<Loser | undefined> {
    await new Promise((resolve) => setImmediate(resolve));
    await untilIdle();
    // The handler has gone on by itself.
    if (this.calls.length > 0 || (await this.isUnblocked())) return undefined;
    for (const loser of losers) {
      resume(loser);
      for (let rejections = 0; rejections < REJECTIONS_MAX; rejections += 1) {
        await untilIdle();
        if (await this.isUnblocked()) return loser;
        const call = this.calls.shift();
        if (call === undefined) break;
        call.reject(this.error);
      }
    }
    return undefined;
  }

  private async isUnblocked(): Promise<boolean> {
    for (const promise of [...this.calls.map((call) => call.promise), ...this.unused])
      if ((await promise.trace()).reachesHandler) return true;
    return this.hasHandlerEnded;
  }

  /** Returns the promise of a new call. */
  onCall(refuse: () => Promise<never>): Promise<never> {
    let rejectPromise!: (error: unknown) => void;
    const promise = new CallPromise<never>((_, reject) => {
      rejectPromise = reject;
    }, new Set());
    const reject = (error: unknown): void => {
      void promise.ignoreRejection();
      rejectPromise(ignoreIfUnhandled(error));
    };
    this.calls.push({ promise, reject, refuse });
    return promise;
  }

  onHandlerEnd(): void {
    this.hasHandlerEnded = true;
  }

  /** Must be called after the handler has been given up. */
  end(): void {
    for (const { refuse, reject } of this.calls.splice(0)) refuse().catch(reject);
  }
}

/** Resolves when no microtask is left. */
function untilIdle(): Promise<void> {
  return new Promise((resolve) => queueMicrotask(() => nextTick(resolve)));
}
