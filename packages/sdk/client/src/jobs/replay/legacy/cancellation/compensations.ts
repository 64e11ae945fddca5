/** Finds the branches that have received a cancellation and have not ended, and so may be compensating (rule H9). No I/O. */
import type { Call } from '../../call.js';
import { CallPromise, promiseOf } from '../call-promise.js';
import type { BranchState, CanceledBranches } from './canceled-branches.js';
import { type Combination, isPending } from '../combinations.js';
import { findMarkOfCaller, type TraceEnd } from '../continuations.js';
import type { QueuedBranches } from './queued-branches.js';
import { observedAs } from '../race-inputs.js';
import type { Waits } from '../../waits.js';

/** For each branch, how many outcomes may follow the end of the handler. This ends a loop that catches every error. */
const OUTCOMES_MAX = 100;

export class Compensations {
  /** What awaited the code that made each call since the error. */
  private readonly callers = new WeakMap<Call, TraceEnd>();
  /** The ordinary inputs of the races since the error, by the clock of their creation. */
  private readonly raced = new Map<number, unknown[]>();

  /** The `queued` branches do not count, because they would all run. */
  constructor(
    private readonly waits: Waits,
    private readonly branches: CanceledBranches,
    private readonly queued: QueuedBranches | undefined,
  ) {}

  /** Must be called for every new call. */
  onCall(call: Call): void {
    if (!call.isInScope) this.callers.set(call, findMarkOfCaller());
  }

  onCombinator(clock: number, { inputs, isRace }: Combination): void {
    const ordinary = isRace ? inputs.filter((input) => !(input instanceof CallPromise)) : [];
    if (ordinary.length > 0) this.raced.set(clock, [...(this.raced.get(clock) ?? []), ...ordinary]);
  }

  /** `steps`: those that are outstanding. `outcomes`: how many the end of the handler has waited for. */
  state(steps: readonly Call[], outcomes: number): BranchState {
    const { branches } = this;
    const { receivers } = branches;
    const hasPendingInput = [...branches.inputs].findLast(isPending) !== undefined;
    // A library may keep its branches without a combinator.
    const hasBranches = hasPendingInput || receivers > branches.count;
    if (!hasBranches || this.queued?.hasCompensatingBranch === false) return { type: 'done' };

    const waits = this.waits.unsettled.filter((wait) => this.callers.has(wait));
    const children = waits.filter((wait) => wait.type === 'child' && promiseOf(wait).demand === 'awaited');
    const running = [...steps, ...children].filter((call) => !this.isLeftByCleanup(call));
    if (running.length > 0)
      return outcomes > OUTCOMES_MAX * receivers
        ? { type: 'unfinished', calls: running }
        : { type: 'running' };
    const calls = waits.filter(
      (wait) => wait.isSleepOrSignal && !this.isLeftByCleanup(wait) && this.mayBeInBranch(wait),
    );
    if (calls.length > 0) return { type: 'unfinished', calls };

    // An input may be pending because of an older call, which has lost by now.
    const isBlocked =
      branches.haveAllCalls &&
      branches.outstanding.every(({ isSettled }) => isSettled) &&
      branches.abandoning.length > 0;
    return { type: isBlocked ? 'blocked' : 'done' };
  }

  /** True if it was made by a function that has lost a race which is newer than the error. */
  private isLeftByCleanup(call: Call): boolean {
    const { mark, reachesHandler = false, isInBranch } = this.callers.get(call) ?? {};
    if (mark instanceof CallPromise) return mark.serial > this.branches.serial && mark.hasLostItself;
    // A function makes its first call before it is raced. That call then looks like one of the handler, as do those of p-map's tasks.
    const inputs = reachesHandler && !isInBranch ? (this.raced.get(call.begunAt) ?? []) : [];
    return inputs.some((input) => isPending(input) && observedAs(input)?.hasLostItself === true);
  }

  /** The other branches of a combinator that has rejected are losers. */
  private mayBeInBranch(call: Call): boolean {
    const promise = promiseOf(call);
    return (
      promise.takesRejection || promise.enclosingLosers.some(({ serial }) => serial <= this.branches.serial)
    );
  }
}
