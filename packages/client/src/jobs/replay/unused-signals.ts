/**
 * Finds a signal that has led to nothing that the handler needs, where the evidence of a race is weak (rule H7): its wait may have
 * lost to a timer, or the next wait is hidden as well. It is judged only after the signal was received. No I/O.
 */
import type { Call } from './call.js';
import type { OwnTimers } from './own-timers.js';
import type { PossibleLosers } from './possible-losers.js';
import type { Receipt } from './receipt.js';
import type { WaitCall } from './wait-call.js';

interface Conflict {
  readonly loser: WaitCall;
  readonly rival: WaitCall;
  /** False if a pool, or a function in the background, looks the same. */
  readonly isRefused: boolean;
}

export class UnusedSignals {
  /** For each signal, the latest receipt by a wait that may have lost. */
  private readonly receipts = new Map<string, Receipt>();
  /** Examining all signals in each turn would take quadratic time. */
  private readonly changed = new Set<string>();

  constructor(
    private readonly possibleLosers: PossibleLosers,
    private readonly timers: OwnTimers,
    private readonly receiversOf: (name: string) => WaitCall[],
    /** The receipt that has led to each call. */
    private readonly causes: WeakMap<Call, Receipt>,
  ) {}

  add(receipt: Receipt): void {
    const { wait } = receipt;
    if (this.timers.mayHaveLost(wait) || this.possibleLosers.hasUnexplainedWinner(wait))
      this.receipts.set(wait.name, receipt);
  }

  /** A wait for this signal has begun, or a call has settled that the signal has led to. */
  onChange(name: string): void {
    if (this.receipts.has(name)) this.changed.add(name);
  }

  /** Each wait whose signal is unused, with a wait that may miss it. The traces must be up to date. */
  takeConflicts(): Conflict[] {
    const conflicts: Conflict[] = [];
    for (const name of this.changed) {
      const receipt = this.receipts.get(name);
      if (receipt === undefined || !isUnused(receipt)) continue;
      const rival = this.receiversOf(name).find((wait) => this.isNextRound(wait, receipt));
      if (rival === undefined) continue;
      const { wait: loser, serial } = receipt;
      const wasPending = rival.promise.serial <= serial;
      const isRefused =
        wasPending && rival.promise.isNeeded && this.timers.isBetween(loser, rival, 'handler');
      conflicts.push({ loser, rival, isRefused });
      this.receipts.delete(name);
    }
    this.changed.clear();
    return conflicts;
  }

  private isNextRound(rival: WaitCall, receipt: Receipt): boolean {
    const { wait } = receipt;
    if (rival.promise.isNeeded) return this.timers.isBetween(wait, rival, 'any');
    // The tasks of a pool begin together, or when another task has had its signal.
    const cause = this.causes.get(rival);
    if (cause !== receipt && cause?.wait.name === wait.name) return false;
    if (this.timers.isBetween(wait, rival, 'any')) return true;
    return this.possibleLosers.hasUnexplainedWinner(wait) && rival.begunAt > wait.begunAt;
  }
}

function isUnused({ effect, openCalls, mayHoldOnlySlot }: Receipt): boolean {
  return effect === 'loop' ? mayHoldOnlySlot : effect !== 'use' && openCalls === 0;
}
