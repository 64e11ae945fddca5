/**
 * Notices that only the losers of earlier races have received a cancellation. That happens if the handler is waiting for a lock that
 * such a loser holds. No I/O.
 *
 * Rule H12: the request is then pending again, but only if the handler is known not to have the error.
 * Why: a loser may share a promise with the handler, and a second error would interrupt the handler's compensation.
 */
import type { CanceledBranches } from './canceled-branches.js';
import { countBranches } from '../combinations.js';
import type { CallContext } from '../../context.js';
import { withCauses } from '../../error-causes.js';
import { isBranch } from '../race-inputs.js';
import type { Loser } from '../reacting.js';
import { STRICT_ADVICE } from './advice.js';
import { promiseOf } from '../call-promise.js';

export class LostCancellation {
  /** True if only losers are known to have the error, although the handler may have it too. */
  isInDoubt = false;
  /** How many losers have yet to end with the error. 0 if that no longer matters. */
  private losersLeft: number;

  /** `isHandlerBlocked`: it has no wait, and its stopped losers have been let go on. */
  constructor(
    private readonly context: CallContext,
    private readonly branches: CanceledBranches,
    private readonly error: unknown,
    private readonly isHandlerBlocked: boolean,
  ) {
    const isNeeded = branches.rejected
      .map(promiseOf)
      .some((promise) => promise.isNeeded || promise.waiterCount > 1);
    // A loser may race several calls.
    const races = branches.combinations.filter(({ isRace }) => isRace);
    this.losersLeft = isNeeded ? 0 : branches.receivers - (countBranches(races, isBranch) - 1);
  }

  /** Returns true if the handler has to receive the error again. */
  onLoserRejected({ promise, serial }: Loser, error: unknown): boolean {
    const { branches } = this;
    if (this.losersLeft <= 0 || serial > branches.serial || !withCauses(error).has(this.error)) return false;
    if (branches.inputs.has(promise) || --this.losersLeft > 0) return false;
    this.isInDoubt = !this.isHandlerBlocked;
    if (this.isInDoubt)
      this.context.warnOnce(
        'lost cancellation',
        'a loser of an earlier race has received the cancellation, and no other call has',
        `this is harmless if the handler shares a promise with it. Otherwise ${STRICT_ADVICE}`,
      );
    return this.isHandlerBlocked;
  }
}
