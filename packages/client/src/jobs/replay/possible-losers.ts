/**
 * Finds the waits for a signal that may have lost a race written with callbacks, which the worker cannot observe. No I/O.
 *
 * Such a race needs a *possible winner*: a wait that was pending beside the wait, or a step that began together with it. It also
 * leaves one of two signs. Either the trace of the wait has become shorter since it began, because a promise on its way has
 * settled. Or no trace led from the winner to the handler either, and the worker did not see what became of its value.
 *
 * A further subscriber and a pool can leave the same signs, so they never decide who receives a signal (dropped-signals.ts).
 */
import { queueMicrotask } from '@kvd/socket';
import type { Call } from './call.js';
import { WaitCall } from './wait-call.js';

export class PossibleLosers {
  /** The call that the handler receives next, if it is a possible winner. */
  private winner: { readonly call: Call; isNeeded: boolean } | undefined;
  /** The waits that the latest outcome has made possible losers, unless the reaction to it shows otherwise. */
  private latest: WaitCall[] = [];
  /** True until the function that awaited that outcome has run. */
  private isWinnerRunning = false;
  /** If that function makes another call, it has not won yet, and that call is the possible winner. */
  private readonly inherited = new WeakMap<Call, readonly WaitCall[]>();

  /** `receivers`: the outstanding waits for each signal. */
  constructor(private readonly receivers: ReadonlyMap<string, ReadonlySet<WaitCall>>) {}

  /** Must be called before the call settles. Returns undefined if there is nothing to find out. */
  traceWinner(call: Call): Promise<void> | undefined {
    if (this.winner?.call === call || this.waitsBeside(call).every(({ promise }) => promise.isNeeded))
      return undefined;
    const winner = { call, isNeeded: true };
    this.winner = winner;
    return call.promise.reachesHandler().then((isNeeded) => {
      winner.isNeeded = isNeeded;
    });
  }

  /** Must be called just before the promise of the call settles. */
  onSettled(call: Call): void {
    const waits = this.waitsBeside(call);
    const isHidden = this.winner?.call === call && !this.winner.isNeeded;
    for (const wait of waits) wait.hasPossibleWinner = true;
    this.latest = isHidden
      ? waits.filter(({ promise, hasHiddenWinner }) => !promise.isNeeded && !hasHiddenWinner)
      : [];
    if (this.latest.length === 0) return;
    for (const wait of this.latest) wait.hasHiddenWinner = true;
    this.isWinnerRunning = true;
    queueMicrotask(() =>
      queueMicrotask(() => {
        this.isWinnerRunning = false;
      }),
    );
  }

  onCall(call: Call): void {
    if (!this.isWinnerRunning) return;
    this.inherited.set(call, this.latest);
    this.onWinnerSeen();
  }

  /** The value of the latest outcome has reached code that the worker can observe. */
  onWinnerSeen(): void {
    for (const wait of this.latest) wait.hasHiddenWinner = false;
    this.latest = [];
  }

  private waitsBeside(call: Call): WaitCall[] {
    const isBeside = ({ begunAt }: WaitCall): boolean =>
      call instanceof WaitCall ? call.begunAt <= begunAt : call.begunAt === begunAt;
    const waits = [...this.receivers].flatMap(([name, each]) =>
      name === call.name ? [] : [...each].filter(isBeside),
    );
    const inherited = this.inherited.get(call) ?? [];
    return [...waits, ...inherited.filter(({ name, isSettled }) => name !== call.name && !isSettled)];
  }
}

/** The wait must have just been traced. One that has been seen to lose is in a race that the worker can observe. */
export function mayHaveLost({ promise, hasEverLost, hasPossibleWinner, hasHiddenWinner }: WaitCall): boolean {
  return !promise.isNeeded && !hasEverLost && (hasHiddenWinner || (hasPossibleWinner && promise.isTraceCut));
}
