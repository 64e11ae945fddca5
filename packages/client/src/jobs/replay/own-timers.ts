/**
 * Finds the waits for a signal that may have lost to a timer of the handler, as with p-timeout. The worker cannot observe such a timer.
 * Its sign is a call that no outcome has led to. I/O outside of steps, and a limiter that other jobs use, leave the same sign. No I/O.
 */
import type { Call } from './call.js';
import type { WaitCall } from './wait-call.js';

export class OwnTimers {
  /** For each wait, the serial of the first such call since it began. */
  private readonly serials = new WeakMap<WaitCall, number>();
  /** Set from such a call until the next turn. The waits that begin meanwhile follow the timer. */
  private run: { readonly serial: number; isMarked: boolean } | undefined;

  /** `receivers`: the outstanding waits for each signal. */
  constructor(private readonly receivers: ReadonlyMap<string, ReadonlySet<WaitCall>>) {}

  /** For a call outside of any reaction. It counts only if the handler awaits its caller. */
  onCall(call: Call, isCallerNeeded: () => boolean): void {
    this.run ??= { serial: call.promise.serial, isMarked: false };
    if (this.receivers.size === 0 || this.run.isMarked || !isCallerNeeded()) return;
    this.run.isMarked = true;
    const { serial } = this.run;
    for (const waits of this.receivers.values())
      for (const wait of waits) {
        if (wait.promise.serial >= serial) continue;
        if (!this.serials.has(wait)) this.serials.set(wait, serial);
        // A trace usually holds until the next outcome, but not in a handler that continues by itself.
        wait.tracedAt = -1;
      }
  }

  onTurn(): void {
    this.run = undefined;
  }

  /** True if the handler has continued by itself between the beginnings of the two waits. */
  isBetween(wait: WaitCall, later: WaitCall): boolean {
    return later.promise.serial >= (this.serials.get(wait) ?? Number.POSITIVE_INFINITY);
  }
}
