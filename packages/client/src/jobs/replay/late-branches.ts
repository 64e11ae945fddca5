/**
 * The branches that a cancellation has not reached when it is raised (cancellation.ts), and those that are still compensating when
 * the handler ends. No I/O.
 *
 * Rule H8: a branch that has missed the error receives it at a sleep or a wait for a signal, and never at a step or a child.
 * Why: cleanup code that awaits the branch would wait for a signal that nobody sends. A step may be a compensation.
 */
import type { Call } from './call.js';
import { type Combinations, countBranches, isPending } from './combinations.js';
import type { CallContext } from './context.js';
import { findMarkOfCaller } from './continuations.js';
import { isBranch } from './race-inputs.js';
import { StepCall, type Steps } from './steps.js';
import type { WaitCall } from './wait-call.js';
import type { Waits } from './waits.js';

/** For each branch, how many outcomes may follow the end of the handler. This ends a loop that catches every error. */
const COMPENSATIONS_MAX = 100;

export class LateBranches {
  /** The pending inputs of `Promise.all()` and `allSettled()`, if there were more branches than calls. Some are then queued in a limiter. */
  private maybeQueued: unknown[] = [];
  private hadQueued = false;
  /** The sleeps and waits for signals that nothing awaited when the error was raised. */
  private unawaited: WaitCall[] = [];
  /** The steps and children that were outstanding then, and those that their outcomes have led to. */
  private readonly unreached = new WeakSet<Call>();
  private receivers = 0;
  private raisedAt = 0;

  constructor(
    private readonly context: CallContext,
    private readonly steps: Steps,
    private readonly waits: Waits,
    private readonly combinations: Combinations,
  ) {}

  /** Must be called just before these calls are rejected. */
  onRaised(rejected: ReadonlySet<Call>): void {
    const steps = [...this.steps.outstanding];
    const unsettled = this.waits.unsettled.filter((wait) => !rejected.has(wait));
    const children = unsettled.filter((wait) => !wait.isSleepOrSignal && wait.isCancelable);
    for (const call of [...steps, ...children]) this.unreached.add(call);
    this.unawaited = unsettled.filter((wait) => wait.isSleepOrSignal);
    this.receivers = rejected.size + steps.length + children.length;
    this.raisedAt = this.context.clock;
    const combinations = this.combinations.pending();
    // Several races may share an input.
    const uncounted = new Set(combinations.flatMap(({ inputs }) => inputs).filter(isBranch));
    const branches = countBranches(combinations, (input) => uncounted.delete(input));
    // A stopped loser may have branches of its own.
    if (branches > this.receivers + this.waits.stoppedLosers.length)
      this.maybeQueued = combinations.flatMap(({ inputs, isRace }) =>
        isRace ? [] : inputs.filter(isBranch),
      );
    this.hadQueued = this.maybeQueued.length > 0;
    if (this.hadQueued)
      this.context.warnOnce(
        'queued branches',
        'some branches had no step or wait when the cancellation arrived, so their next steps and children run',
        'if a limiter has queued them, let each task check first whether another has received the error',
      );
  }

  /** True if this new call receives the error. `cause`: the call to whose outcome the handler is reacting. */
  rejects(call: Call, cause: Call | undefined): boolean {
    const isUnreached =
      cause !== undefined && this.unreached.has(cause) && !(cause instanceof StepCall && cause.isInterrupted);
    if (isUnreached) this.unreached.add(call);
    if (!call.isSleepOrSignal) return false;
    if (!isUnreached && !this.mayCallerHaveBeenQueued()) return false;
    this.unreached.delete(call);
    return true;
  }

  private mayCallerHaveBeenQueued(): boolean {
    const { maybeQueued } = this;
    while (maybeQueued.length > 0 && !isPending(maybeQueued.at(-1))) maybeQueued.pop();
    if (maybeQueued.length === 0) return false;
    const { reachesHandler, isInBranch } = findMarkOfCaller();
    return isInBranch || !reachesHandler;
  }

  get hasUnawaitedWaits(): boolean {
    return this.unawaited.length > 0;
  }

  /** Those among them that are awaited by now. */
  get awaitedWaits(): WaitCall[] {
    this.unawaited = this.unawaited.filter(({ isSettled }) => !isSettled);
    return this.unawaited.filter((wait) => wait.isCancelable);
  }

  /**
   * True if the job must not end yet, although its handler ended at this clock. `Promise.all()` and `race()` reject with the first
   * branch, while others may be compensating. Queued branches would all run, though.
   */
  delaysEnd(endedAt: number): boolean {
    if (this.hadQueued || this.context.clock > endedAt + COMPENSATIONS_MAX * this.receivers) return false;
    const waits = this.waits.awaited.filter(({ begunAt }) => begunAt >= this.raisedAt);
    if ([...this.steps.outstanding].some(({ hasLost }) => !hasLost)) return true;
    if (waits.some(({ type }) => type === 'child')) return true;
    if (waits.length > 0)
      this.context.warnOnce(
        'unfinished branch',
        'the handler has ended after a cancellation, while another branch was at a sleep or a waitFor()',
        'if that branch compensates, await it before the handler ends',
      );
    return false;
  }
}
