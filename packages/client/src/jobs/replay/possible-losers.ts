/**
 * Finds the waits for a signal that may have lost a race written with callbacks, which the worker cannot observe. No I/O.
 *
 * Such a race needs a *possible winner*: a wait that was pending beside the wait, or a step that began together with it. It also
 * leaves one of two signs. Either the trace of the wait has become shorter since it began, because a promise on its way has
 * settled. Or no trace led from the winner to the handler either, and yet other code has continued because of it.
 *
 * A wait inside a limiter never has a trace that could become shorter. Its sign is that the handler continues, not directly but some
 * microtasks later, after a winner that began together with it.
 *
 * A further subscriber and a pool can leave the same signs, so they never decide who receives a signal (dropped-signals.ts).
 */
import { queueMicrotask } from '@kvd/socket';
import type { Call } from './call.js';
import { WaitCall } from './wait-call.js';

/**
 * - `pool`: hidden code has continued after a hidden winner, as when a pool starts its next task.
 * - `callback`: the handler has continued after one.
 * - `limiter`: the handler has continued after a winner that it needed, so the wait may have lost inside a limiter.
 * - `abandoned`: a `Promise.all()` has left branches behind.
 * - `cut`: the trace has become shorter.
 */
export type Suspicion = 'none' | 'pool' | 'callback' | 'limiter' | 'abandoned' | 'cut';

/** A function that may win a race written with callbacks. */
interface Winner {
  /** True if its trace reaches the handler. */
  readonly isNeeded: boolean;
  /** The names of its calls that were possible winners. */
  readonly names: ReadonlySet<string>;
  /** The waits beside those whose traces do not reach the handler. */
  readonly waits: readonly WaitCall[];
}

/** The reaction to the outcome of such a call. */
interface Reaction extends Winner {
  /** True until the function that awaited the winner has run. */
  isInWinner: boolean;
  suspicion: Suspicion;
}

export class PossibleLosers {
  /** The call that the handler receives next, if it is a possible winner. */
  private next: { readonly call: Call; isNeeded: boolean } | undefined;
  private reaction: Reaction | undefined;
  /** If the winner's function makes another call, it has not won yet. That call is then the possible winner. */
  private readonly inherited = new Map<Call, Winner>();
  private readonly suspicions = new WeakMap<WaitCall, Suspicion>();
  private readonly besideWinner = new WeakSet<WaitCall>();
  /** A `Promise.all()` that has failed accounts for a shorter trace of these. */
  private readonly besideFailedAll = new WeakSet<WaitCall>();

  /** `receivers`: the outstanding waits for each signal. */
  constructor(private readonly receivers: ReadonlyMap<string, ReadonlySet<WaitCall>>) {}

  wasBesideFailedAll(wait: WaitCall): boolean {
    return this.besideFailedAll.has(wait);
  }

  /** For a wait that has just been traced, without reaching the handler. */
  suspicionOf(wait: WaitCall): Suspicion {
    if (wait.hasEverLost) return 'none';
    const isCut = wait.promise.isTraceCut && this.besideWinner.has(wait) && !this.besideFailedAll.has(wait);
    return isCut ? 'cut' : (this.suspicions.get(wait) ?? 'none');
  }

  /** Must be called before the call settles. Returns undefined if there is nothing to find out. */
  traceWinner(call: Call): Promise<void> | undefined {
    if (this.next?.call === call) return undefined;
    const next = { call, isNeeded: true };
    this.next = next;
    if (!this.waitsBeside(call).some(isHidden)) return undefined;
    return call.promise.reachesHandler().then((isNeeded) => {
      next.isNeeded = isNeeded;
    });
  }

  /** Must be called just before the promise of the call settles. */
  onSettled(call: Call): void {
    const waits = this.waitsBeside(call);
    const earlier = this.inherited.get(call);
    this.inherited.delete(call);
    for (const wait of waits) this.besideWinner.add(wait);
    if (this.next?.call !== call) return;
    const { isNeeded } = this.next;
    const isTogether = (wait: WaitCall): boolean =>
      wait.begunAt === call.begunAt || (earlier?.waits.includes(wait) ?? false);
    const reaction: Reaction = {
      isNeeded,
      names: new Set([...(earlier?.names ?? []), call.name]),
      waits: waits.filter((wait) => isHidden(wait) && (!isNeeded || isTogether(wait))),
      isInWinner: true,
      suspicion: 'none',
    };
    if (reaction.waits.length === 0) return;
    this.reaction = reaction;
    queueMicrotask(() =>
      queueMicrotask(() => {
        reaction.isInWinner = false;
      }),
    );
  }

  /** `isCallerNeeded`: whether the handler awaits the code that has made the call. */
  onCall(call: Call, isCallerNeeded: () => boolean): void {
    const { reaction } = this;
    if (reaction?.isInWinner) {
      this.inherited.set(call, reaction);
      this.reaction = undefined;
    } else if (reaction?.suspicion === 'none') {
      if (isCallerNeeded()) reaction.suspicion = reaction.isNeeded ? 'limiter' : 'callback';
      else if (!reaction.isNeeded) reaction.suspicion = 'pool';
    }
  }

  /** The latest outcome has reached a combinator, which accounts for what follows. */
  onWinnerSeen(): void {
    this.reaction = undefined;
  }

  /** A hidden wait may be inside one of the abandoned branches. Any other is found by its next trace. */
  onBranchesAbandoned(): void {
    for (const waits of this.receivers.values())
      for (const wait of waits) {
        if (isHidden(wait)) this.suspicions.set(wait, 'abandoned');
        else this.besideFailedAll.add(wait);
      }
  }

  onReacted(): void {
    const { names, waits = [], suspicion = 'none' } = this.reaction ?? {};
    this.reaction = undefined;
    for (const wait of waits) {
      // The tasks of a pool often wait for the same signal.
      const applies = suspicion === 'pool' ? !names?.has(wait.name) : suspicion !== 'none';
      if (applies && (this.suspicions.get(wait) ?? 'pool') === 'pool') this.suspicions.set(wait, suspicion);
    }
  }

  private waitsBeside(call: Call): WaitCall[] {
    const beside = new Set(this.inherited.get(call)?.waits.filter(({ isSettled }) => !isSettled));
    for (const waits of this.receivers.values())
      for (const wait of waits)
        if (call instanceof WaitCall ? call.begunAt <= wait.begunAt : call.begunAt === wait.begunAt)
          beside.add(wait);
    return [...beside].filter((wait) => wait !== call);
  }
}

function isHidden({ promise }: WaitCall): boolean {
  return !promise.isNeeded;
}
