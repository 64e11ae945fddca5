/**
 * A run of `work()` that is given up for a replay may hold a limiter across a wait, and its own replay then waits for it forever.
 * So if the replay stops short of where that run was, its waits are rejected, as those of an evicted workflow are (evicted-handlers.ts).
 */
import { performance, setTimeout } from '@kvd/socket';
import type { ExecutionHost } from '../context.js';
import type { TurnContext } from '../turns.js';
import { ignoreIfUnhandled } from '../unhandled.js';

/** A replay repeats the code outside of steps, so it gets this long for each call, plus twice the time of the abandoned run. */
const BLOCKED_MS_MIN = 1_000;

export class AbandonedRuns {
  /** By dispatch. Undefined until the replay has made its first call. */
  private readonly replays = new WeakMap<object, TurnContext | undefined>();

  onStarted(context: TurnContext, { dispatch }: ExecutionHost): void {
    if (this.replays.has(dispatch)) this.replays.set(dispatch, context);
  }

  watch({ calls, waits }: TurnContext, host: ExecutionHost): void {
    const { dispatch } = host;
    const blockedMs = BLOCKED_MS_MIN + 2 * (performance.now() - host.startedMs);
    const check = (formerCalls: number): void => {
      const replayedCalls = this.replays.get(dispatch)?.calls.length ?? 0;
      if (replayedCalls >= calls.length) return;
      if (replayedCalls > formerCalls) setTimeout(() => check(replayedCalls), blockedMs).unref();
      else for (const wait of waits.unsettled) wait.reject(ignoreIfUnhandled(host.signal.reason));
    };
    this.replays.set(dispatch, undefined);
    setTimeout(() => check(0), blockedMs).unref();
  }
}
