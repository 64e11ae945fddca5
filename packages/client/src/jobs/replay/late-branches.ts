/**
 * The branches that a cancellation has not reached when it is raised (cancellation.ts), and those that are still
 * compensating. No I/O.
 *
 * Rule H8: a branch that has missed the error receives it at a sleep or a wait for a signal, and never at a step or a child.
 * Why: cleanup code that awaits the branch would wait for a signal that nobody sends. A step may be a compensation.
 */
import type { Call } from './call.js';
import { type Combination, type Combinations, countBranches, isPending } from './combinations.js';
import type { CallContext } from './context.js';
import { findMarkOfCaller } from './continuations.js';
import { QueuedBranches } from './queued-branches.js';
import { isBranch } from './race-inputs.js';
import { StepCall, type Steps } from './steps.js';
import { WaitCall } from './wait-call.js';
import type { Waits } from './waits.js';

export class LateBranches {
  /** How many calls have received the error, or were outstanding then. */
  receivers = 0;
  /** The inputs of the handler's combinators that were pending when the error was raised. */
  private inputs: unknown[] = [];
  /** The sleeps and waits for signals that nothing awaited then. */
  private unawaited: WaitCall[] = [];
  /** The steps and children that were outstanding then, and those that their outcomes have led to. */
  private readonly unreached = new WeakSet<Call>();
  private queued: QueuedBranches | undefined;
  /** True until the next call, if only listeners may have received the error. The handler may be queued in a limiter. */
  private mayBeUnnoticed = false;
  /** How many losers have to end with the error to show that no other code has received it. */
  private losersLeft = Number.POSITIVE_INFINITY;
  private rejectedNames = new Set<string>();
  /** The sleeps and waits for signals with which the branches may be compensating. */
  private readonly compensations = new WeakSet<Call>();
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
    this.mayBeUnnoticed = [...rejected].every(
      ({ type, promise }) => type === 'signal' && promise.isTraced && !promise.isNeeded,
    );
    const combinations = this.combinations.pending();
    this.inputs = combinations.flatMap(({ inputs }) => inputs).filter(isBranch);
    this.findQueued(combinations);
    this.rejectedNames = new Set([...rejected].map(({ name }) => name));
    // A loser may race several calls.
    const races = combinations.filter(({ isRace }) => isRace);
    this.losersLeft = [...rejected].some(({ promise }) => promise.isNeeded)
      ? Number.POSITIVE_INFINITY
      : this.receivers - (countBranches(races, isBranch) - 1);
  }

  /**
   * This input of a combinator that has already settled is rejected with the error. Returns true if only such losers have received
   * it. The handler may have been waiting for their locks.
   */
  isLostIn(loser: Promise<unknown>): boolean {
    if (this.losersLeft === Number.POSITIVE_INFINITY || this.inputs.includes(loser)) return false;
    this.losersLeft -= 1;
    return this.losersLeft <= 0;
  }

  /** They show as more branches than calls. */
  private findQueued(combinations: readonly Combination[]): void {
    const { context } = this;
    // Several races may share an input, and a stopped loser may have branches of its own.
    const uncounted = new Set(this.inputs);
    const branches = countBranches(combinations, (input) => uncounted.delete(input));
    const queued = branches - this.receivers - this.waits.stoppedLosers.length;
    const [largest] = combinations
      .filter(({ isRace }) => !isRace)
      .sort((a, b) => b.inputs.length - a.inputs.length);
    if (queued <= 0 || largest === undefined) return;
    // In work(), a branch may be doing I/O of its own, which a replay does not see end at the same place.
    if (context.options.isWorkflow) this.queued = new QueuedBranches(largest, queued);
    context.warnOnce(
      'queued branches',
      'some branches had no step or wait when the cancellation arrived, so their next steps and children run',
      'let each task of a limiter check first whether another has failed, and await Promise.allSettled() of the branches',
    );
  }

  /** True if this new call receives the error. `cause`: the call to whose outcome the handler is reacting. */
  rejects(call: Call, cause: Call | undefined): boolean {
    const followsUnreached =
      cause !== undefined && this.unreached.has(cause) && !(cause instanceof StepCall && cause.isInterrupted);
    const isUnreached = followsUnreached || (this.mayBeUnnoticed && !this.context.isReacting);
    this.mayBeUnnoticed = false;
    if (!(call instanceof WaitCall && call.isSleepOrSignal)) {
      if (isUnreached) this.unreached.add(call);
      return false;
    }
    const { reachesHandler, isInBranch } = findMarkOfCaller();
    const isInHandler = reachesHandler && !isInBranch;
    // The handler itself may continue because a late branch has ended.
    if (isInHandler && this.inputs.length > 0) return false;
    if (isUnreached) return true;
    this.queued?.add(call);
    // A loop that has caught the error repeats its call.
    const isRepeated = call.begunAt === this.raisedAt && this.rejectedNames.has(call.name);
    if (!isInHandler && !isRepeated) this.compensations.add(call);
    return false;
  }

  get hasUnawaitedWaits(): boolean {
    return this.unawaited.length > 0;
  }

  get hasDueWaits(): boolean {
    return this.unawaited.some(isDue) || this.dueWaitsOfQueued.length > 0;
  }

  /** The waits that receive the error now. */
  takeDueWaits(): WaitCall[] {
    const { unawaited, dueWaitsOfQueued } = this;
    if (dueWaitsOfQueued.length > 0) this.queued?.onRejected(dueWaitsOfQueued);
    this.unawaited = unawaited.filter((wait) => !wait.isSettled && !isDue(wait));
    return [...unawaited.filter(isDue), ...dueWaitsOfQueued];
  }

  private get dueWaitsOfQueued(): WaitCall[] {
    const waits = this.steps.outstanding.size === 0 ? (this.queued?.dueWaits ?? []) : [];
    return waits.length > 0 && this.waits.awaited.some(({ type }) => type === 'child') ? [] : waits;
  }

  /** The calls at which branches may be compensating. The queued branches do not count, because they would all run. */
  get unfinishedCalls(): Call[] {
    const { inputs, waits } = this;
    // A library may keep its branches without a combinator.
    const hasBranches = inputs.length > 0 ? inputs.findLast(isPending) !== undefined : this.receivers > 1;
    if (!hasBranches || this.queued?.hasCompensatingBranch === false) return [];
    const steps = [...this.steps.outstanding].filter(({ hasLost }) => !hasLost);
    if (steps.length > 0) return steps;
    const children = waits.awaited.filter(
      ({ type, begunAt }) => type === 'child' && begunAt >= this.raisedAt,
    );
    if (children.length > 0) return children;
    // The other branches of a combinator that has rejected are losers.
    return waits.unsettled.filter(
      (wait) =>
        this.compensations.has(wait) &&
        (wait.promise.takesRejection || (inputs.length > 0 && wait.promise.isInsideLoser)),
    );
  }
}

function isDue(wait: WaitCall): boolean {
  return !wait.isSettled && wait.isCancelable;
}
