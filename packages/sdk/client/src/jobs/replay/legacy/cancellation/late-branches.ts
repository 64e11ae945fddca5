/**
 * The branches that a cancellation has not reached when it is raised (cancellation.ts). No I/O.
 *
 * Rule H12: a branch that has missed the error receives it at a sleep or a wait for a signal, and never at a step or a child.
 * Why: cleanup code that awaits the branch would wait for a signal that nobody sends. A step may be a compensation.
 */
import type { Call } from '../../call.js';
import type { CanceledBranches } from './canceled-branches.js';
import type { TurnContext } from '../../turns.js';
import { isCallerHandler } from '../continuations.js';
import { STRICT_ADVICE } from './advice.js';
import { QueuedBranches } from './queued-branches.js';
import { StepCall } from '../../steps.js';
import { WaitCall } from '../../wait-call.js';
import { noticesCancellation, promiseOf } from '../call-promise.js';
import type { Losers } from '../losers.js';

export class LateBranches {
  queued: QueuedBranches | undefined;
  /** True if the handler had pending combinators when the error was raised. */
  private hasInputs = false;
  /** The sleeps and waits for signals that nothing awaited then. */
  private unawaited: WaitCall[] = [];
  /** The calls that went on then, and those that their outcomes have led to. */
  private readonly unreached = new WeakSet<Call>();
  /** True until the next call, if only listeners may have received the error. The handler may be queued in a limiter. */
  private mayBeUnnoticed = false;

  constructor(
    private readonly context: TurnContext,
    private readonly losers: Losers,
  ) {}

  /** Must be called just before the calls are rejected. */
  onRaised(branches: CanceledBranches): void {
    const rejected = new Set(branches.rejected);
    for (const call of branches.outstanding) this.unreached.add(call);
    this.unawaited = this.context.waits.unsettled.filter(
      (wait) => mayReceiveLate(wait) && !rejected.has(wait),
    );
    this.mayBeUnnoticed = branches.rejected.every(
      (call) => call.type === 'signal' && promiseOf(call).isTraced && !promiseOf(call).isNeeded,
    );
    this.hasInputs = branches.inputs.size > 0;
    this.findQueued(branches);
  }

  /** They show as more branches than calls. */
  private findQueued({ combinations, count, receivers }: CanceledBranches): void {
    const { context } = this;
    // A stopped loser may have branches of its own.
    const queued = count - receivers - this.losers.stopped.length;
    const [largest] = combinations
      .filter(({ isRace }) => !isRace)
      .sort((a, b) => b.inputs.length - a.inputs.length);
    if (queued <= 0 || largest === undefined) return;
    // In work(), a branch may be doing I/O of its own, which a replay does not see end at the same place.
    if (context.options.isWorkflow) this.queued = new QueuedBranches(largest, queued);
    context.warnOnce(
      'queued branches',
      'some branches had no step or wait when the cancellation arrived, so their next steps and children run',
      `to prevent that, ${STRICT_ADVICE}`,
    );
  }

  /** True if this new call receives the error. `cause`: the call to whose outcome the handler is reacting. */
  rejects(call: Call, cause: Call | undefined): boolean {
    const followsUnreached =
      cause !== undefined && this.unreached.has(cause) && !(cause instanceof StepCall && cause.isInterrupted);
    const isUnreached = followsUnreached || (this.mayBeUnnoticed && !this.context.isReacting);
    this.mayBeUnnoticed = false;
    if (!(call instanceof WaitCall && mayReceiveLate(call))) {
      if (isUnreached) this.unreached.add(call);
      return false;
    }
    // The handler itself may continue because a late branch has ended.
    if ((!isUnreached && this.queued === undefined) || (this.hasInputs && isCallerHandler())) return false;
    if (!isUnreached) this.queued?.add(call);
    return isUnreached;
  }

  /** True if a wait that nothing awaited when the error was raised may still receive it. */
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
    const waits = this.context.steps.outstanding.size === 0 ? (this.queued?.dueWaits ?? []) : [];
    return waits.length > 0 && this.losers.awaited.some(({ type }) => type === 'child') ? [] : waits;
  }
}

function mayReceiveLate({ isSleepOrSignal, isProtected }: WaitCall): boolean {
  return isSleepOrSignal && !isProtected;
}

function isDue(wait: WaitCall): boolean {
  return !wait.isSettled && noticesCancellation(wait);
}
