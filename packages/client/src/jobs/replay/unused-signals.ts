/**
 * Finds a signal that has led to nothing that the handler needs, while another wait for it is inside a limiter or behind a callback.
 * That is how a race written with callbacks ends if its next round is hidden too. A pool can look the same, so the worker only
 * warns (rule H7). No I/O.
 */
import type { Call } from './call.js';
import type { PossibleLosers } from './possible-losers.js';
import type { Receipt } from './receipt.js';
import type { WaitCall } from './wait-call.js';

export class UnusedSignals {
  /** For each signal, the latest receipt by a wait that had a possible winner. */
  private readonly receipts = new Map<string, Receipt>();
  /** Examining all signals in each turn would take quadratic time. */
  private readonly changed = new Set<string>();

  constructor(
    private readonly possibleLosers: PossibleLosers,
    private readonly receiversOf: (name: string) => WaitCall[],
    /** The receipt that has led to each call. */
    private readonly causes: WeakMap<Call, Receipt>,
  ) {}

  add(receipt: Receipt): void {
    if (this.possibleLosers.hasPossibleWinner(receipt.wait)) this.receipts.set(receipt.wait.name, receipt);
  }

  /** A wait for this signal has begun, or a call has settled that the signal has led to. */
  onChange(name: string): void {
    if (this.receipts.has(name)) this.changed.add(name);
  }

  /** Each wait whose signal is unused, with a wait that may miss it. The traces must be up to date. */
  takeConflicts(): [loser: WaitCall, rival: WaitCall][] {
    const conflicts: [WaitCall, WaitCall][] = [];
    for (const name of this.changed) {
      const receipt = this.receipts.get(name);
      if (receipt === undefined || !isUnused(receipt)) continue;
      const rival = this.receiversOf(name).find((wait) => this.isNextRound(wait, receipt));
      if (rival === undefined) continue;
      conflicts.push([receipt.wait, rival]);
      this.receipts.delete(name);
    }
    this.changed.clear();
    return conflicts;
  }

  /** The tasks of a pool begin together, or when another task has had its signal. */
  private isNextRound(rival: WaitCall, receipt: Receipt): boolean {
    const { wait } = receipt;
    const cause = this.causes.get(rival);
    if (rival.promise.isNeeded || (cause !== receipt && cause?.wait.name === wait.name)) return false;
    return rival.begunAt > wait.begunAt || this.possibleLosers.mayHaveLostToTimer(wait);
  }
}

function isUnused({ effect, openCalls, mayHoldOnlySlot }: Receipt): boolean {
  return effect === 'loop' ? mayHoldOnlySlot : effect !== 'use' && openCalls === 0;
}
