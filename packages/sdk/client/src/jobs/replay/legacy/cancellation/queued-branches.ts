/**
 * The tasks that a limiter starts after a cancellation. Their calls look like compensations. But a limiter starts its tasks in order,
 * so once the first inputs of their `Promise.all()` or `allSettled()` have ended, no branch that has received the error is left. The
 * waits that have begun since then receive it, and so on. No I/O.
 */
import { type Combination, isPending } from '../combinations.js';
import { isBranch } from '../race-inputs.js';
import type { WaitCall } from '../../wait-call.js';
import { noticesCancellation } from '../call-promise.js';

export class QueuedBranches {
  /** The inputs whose branches have received the error, and then the others. */
  private inputs: unknown[];
  private reached: number;
  private waits: WaitCall[] = [];

  /** `queued`: how many branches had no call when the error was raised. */
  constructor({ inputs }: Combination, queued: number) {
    this.inputs = inputs.filter(isBranch);
    this.reached = Math.max(1, this.inputs.length - queued);
  }

  /** A branch has begun this wait. */
  add(wait: WaitCall): void {
    this.waits.push(wait);
  }

  /** True while a branch that has received the error has not ended. */
  get hasCompensatingBranch(): boolean {
    return this.inputs.slice(0, this.reached).some(isPending);
  }

  /** The waits that receive the error, if no branch has a step or a child. */
  get dueWaits(): WaitCall[] {
    const { inputs } = this;
    this.waits = this.waits.filter(({ isSettled }) => !isSettled);
    if (this.waits.length === 0 || this.hasCompensatingBranch) return [];
    return inputs.findLast(isPending) === undefined ? [] : this.waits.filter(noticesCancellation);
  }

  /** Must be called just before `dueWaits` are rejected. */
  onRejected(waits: readonly WaitCall[]): void {
    // A branch may race a signal with a sleep.
    this.reached = waits.filter(({ type }) => type === 'signal').length || waits.length;
    this.inputs = this.inputs.slice(this.inputs.findIndex(isPending));
  }
}
