/**
 * Finds the waits for a signal that may have lost to a timer of the handler, as with p-timeout. The worker cannot observe such a timer.
 * Its sign is a call that no outcome has led to. I/O outside of steps, and a limiter that other jobs use, leave the same sign. No I/O.
 */
import type { Call } from './call.js';
import type { WaitCall } from './wait-call.js';

/** `handler`: code that the handler awaits. `any`: also code that no trace leads from. */
type Caller = 'handler' | 'any';

export class OwnTimers {
  /** For each wait, the serial of the first such call since it began. */
  private readonly serials = {
    handler: new WeakMap<WaitCall, number>(),
    any: new WeakMap<WaitCall, number>(),
  };
  /** Set from such a call until the next turn. The waits that begin meanwhile follow the timer. */
  private run: { readonly serial: number; readonly callers: Set<Caller> } | undefined;

  /** `receivers`: the outstanding waits for each signal. */
  constructor(private readonly receivers: ReadonlyMap<string, ReadonlySet<WaitCall>>) {}

  /** For a call outside of any reaction. */
  onCall(call: Call, isCallerNeeded: () => boolean): void {
    this.run ??= { serial: call.promise.serial, callers: new Set() };
    if (this.receivers.size === 0 || this.run.callers.has('handler')) return;
    const callers: Caller[] = isCallerNeeded() ? ['any', 'handler'] : ['any'];
    for (const caller of callers) {
      if (!this.run.callers.has(caller)) this.markOlderWaits(caller, this.run.serial);
      this.run.callers.add(caller);
    }
  }

  onTurn(): void {
    this.run = undefined;
  }

  mayHaveLost(wait: WaitCall): boolean {
    return this.serials.any.has(wait);
  }

  /** True if `caller` has continued by itself between the beginnings of the two waits. */
  isBetween(wait: WaitCall, later: WaitCall, caller: Caller): boolean {
    return later.promise.serial >= (this.serials[caller].get(wait) ?? Number.POSITIVE_INFINITY);
  }

  /** A trace usually holds until the next outcome, but not in a handler that continues by itself. */
  expireTrace(wait: WaitCall): void {
    if (this.mayHaveLost(wait)) wait.tracedAt = -1;
  }

  private markOlderWaits(caller: Caller, serial: number): void {
    const serials = this.serials[caller];
    for (const waits of this.receivers.values())
      for (const wait of waits) {
        if (wait.promise.serial < serial && !serials.has(wait)) serials.set(wait, serial);
        this.expireTrace(wait);
      }
  }
}
