/** Finds the branches that have received a cancellation and have not ended, and so may be compensating (rule H9). No I/O. */
import type { Call } from './call.js';
import { CallPromise } from './call-promise.js';
import type { CanceledBranches } from './canceled-branches.js';
import { type Combination, isPending } from './combinations.js';
import { findMarkOfCaller, type TraceEnd } from './continuations.js';
import type { QueuedBranches } from './queued-branches.js';
import { observedAs } from './race-inputs.js';
import type { StepCall, Steps } from './steps.js';
import type { Waits } from './waits.js';

/**
 * - `running`: branches have steps or children. `waiting`: they have only sleeps or waits for signals.
 * - `untraced`: there are such waits, but they may be those of tasks that a limiter has started since the error.
 * - `blocked`: a branch has no call. It may be waiting for a limiter, or for I/O of its own.
 */
export type CompensationState =
  | { readonly type: 'done' | 'blocked' }
  | { readonly type: 'running' | 'waiting' | 'untraced'; readonly calls: readonly Call[] };

export class Compensations {
  /** What awaited the code that made each call since the error. */
  private readonly callers = new WeakMap<Call, TraceEnd>();
  /** The ordinary inputs of the races since the error, by the clock of their creation. */
  private readonly raced = new Map<number, unknown[]>();

  /** The `queued` branches do not count, because they would all run. */
  constructor(
    private readonly steps: Steps,
    private readonly waits: Waits,
    readonly branches: CanceledBranches,
    private readonly queued: QueuedBranches | undefined,
  ) {}

  /** Must be called for every new call. */
  onCall(call: Call): void {
    this.callers.set(call, findMarkOfCaller());
  }

  onCombinator(clock: number, { inputs, isRace }: Combination): void {
    const ordinary = isRace ? inputs.filter((input) => !(input instanceof CallPromise)) : [];
    if (ordinary.length > 0) this.raced.set(clock, [...(this.raced.get(clock) ?? []), ...ordinary]);
  }

  /** `isIgnored` selects the steps that are themselves waiting for the compensations. */
  state(isIgnored: (step: StepCall) => boolean): CompensationState {
    const { branches } = this;
    const hasPendingInput = branches.inputs.findLast(isPending) !== undefined;
    // A library may keep its branches without a combinator.
    const hasBranches = hasPendingInput || branches.receivers > branches.count;
    if (!hasBranches || this.queued?.hasCompensatingBranch === false) return { type: 'done' };
    const steps = [...this.steps.outstanding].filter(
      (step) => !step.hasLost && !isIgnored(step) && !this.isLeftByCleanup(step),
    );
    if (steps.length > 0) return { type: 'running', calls: steps };

    const waits = this.waits.unsettled.filter(
      (wait) => this.callers.has(wait) && !this.isLeftByCleanup(wait),
    );
    const children = waits.filter(({ type, promise }) => type === 'child' && promise.demand === 'awaited');
    if (children.length > 0) return { type: 'running', calls: children };
    const traced = waits.filter((wait) => wait.isSleepOrSignal && this.isTracedToBranch(wait));
    if (traced.length > 0) return { type: 'waiting', calls: traced };
    const untraced = waits.filter(
      ({ isSleepOrSignal, promise }) => isSleepOrSignal && promise.takesRejection,
    );
    if (untraced.length > 0) return { type: 'untraced', calls: untraced };

    // An input may be pending because of an older call, which has lost by now.
    const isBlocked =
      hasPendingInput && branches.haveAllCalls && branches.outstanding.every(({ isSettled }) => isSettled);
    return { type: isBlocked ? 'blocked' : 'done' };
  }

  /** True if it was made by a function that has lost a race which is newer than the error. */
  private isLeftByCleanup(call: Call): boolean {
    const { mark, reachesHandler = false, isInBranch } = this.callers.get(call) ?? {};
    if (mark instanceof CallPromise) return mark.serial > this.branches.serial && hasLostItself(mark);
    // A function makes its first call before it is raced. That call then looks like one of the handler, as do those of p-map's tasks.
    const inputs = reachesHandler && !isInBranch ? (this.raced.get(call.begunAt) ?? []) : [];
    return inputs.some((input) => isPending(input) && hasLostItself(observedAs(input)));
  }

  /** The other branches of a combinator that has rejected are losers. */
  private isTracedToBranch(wait: Call): boolean {
    const { promise } = wait;
    if (promise.hasLost) return promise.enclosingLosers.some(({ serial }) => serial <= this.branches.serial);
    const { reachesHandler = false, isInBranch = false } = this.callers.get(wait) ?? {};
    return promise.takesRejection && (promise.isNeeded || (reachesHandler && isInBranch));
  }
}

function hasLostItself(promise: CallPromise<unknown> | undefined): boolean {
  return promise !== undefined && promise.hasLost && !promise.isInsideLoser;
}
