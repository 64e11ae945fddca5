/**
 * Finds out whether a branch of a workflow is waiting for something that a stopped loser holds. It rejects the loser's wait, so
 * that its `finally` blocks run, and observes whether other code continues. The handler is given up for that, and none of its calls
 * reaches the cluster any more. No I/O.
 */
import { isError, KvdError } from '@kvd/protocol';
import { setImmediate } from '@kvd/socket';
import { isCallerNeeded } from './call-promise.js';
import { ignoreIfUnhandled } from './unhandled.js';
import type { WaitCall } from './wait-call.js';

/** A lock may be handed on in a later turn of the event loop. */
const EVENT_LOOP_TURNS = 3;
/** This ends a loop that catches every error. */
const REJECTIONS_MAX = 100;

export class LockProbe {
  /** True once code that the handler needs has continued. */
  hasWokenBranch = false;
  /** True if the loser's error has reached such code, as through an AbortController. A lock passes no error on. */
  private hasErrorSpread = false;
  private rejections = 0;
  private readonly refusal = new KvdError('KVD_CLOSED', 'the handler was evicted from memory', 'not-done');

  /** `branches`: the pending inputs of the handler's races. */
  constructor(
    private readonly losers: readonly WaitCall[],
    private readonly branches: readonly Promise<unknown>[],
  ) {}

  get hasFoundLock(): boolean {
    return this.hasWokenBranch && !this.hasErrorSpread;
  }

  async run(reason: unknown): Promise<void> {
    const onSettled = (outcome: unknown): void => {
      this.hasWokenBranch = true;
      this.hasErrorSpread ||= outcome === reason || (isError(outcome) && outcome.cause === reason);
    };
    for (const branch of this.branches) branch.then(onSettled, onSettled);
    for (const wait of this.losers) wait.reject(reason);
    for (let turn = 0; turn < EVENT_LOOP_TURNS; turn += 1) {
      for (const error of [reason, this.refusal]) ignoreIfUnhandled(error);
      await new Promise((resolve) => setImmediate(resolve));
    }
  }

  /** Must be called by code of the handler that is running, or by a function that awaits such code. */
  onActivity(): void {
    this.hasWokenBranch ||= isCallerNeeded();
  }

  /** What a further call gets. A branch inside a limiter is not seen until this error has ended it. */
  refuseCall(): Promise<never> {
    this.onActivity();
    const rejection = new Promise<never>((_, reject) => {
      if (++this.rejections <= REJECTIONS_MAX) reject(ignoreIfUnhandled(this.refusal));
    });
    rejection.catch(() => undefined);
    return rejection;
  }
}
