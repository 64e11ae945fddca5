/**
 * Deals with a handler or a branch that is *blocked*: it waits for something other than its calls, such as a limiter, a timer of its
 * own, or a lock that a stopped loser holds. Nothing shows what it is waiting for, so this counts branches and waits. No I/O.
 */
import { CANCEL_REQUEST } from '@kvd/protocol';
import { unwindEvicted } from '../../evicted-handlers.js';
import { RECHECK_MS_MIN } from '../rechecks.js';
import type { Outcome } from '../replay-order.js';
import { MISSING_CALL_WAIT_MS, type TurnContext, type Turns } from '../turns.js';
import { WaitCall } from '../wait-call.js';
import { promiseOf } from './call-promise.js';
import type { Cancellation } from './cancellation/cancellation.js';
import { type Combination, type Combinations, countBranches, isPending } from './combinations.js';
import type { Losers } from './losers.js';
import { isBranch } from './race-inputs.js';

/** How long a replay that lacks a call keeps its job running, so that a deadlock is noticed (evicted-handlers.ts). */
const STALLED_REPLAY_MS = 120_000;
/** How long a handler is blocked before its stopped losers go on. */
const BLOCKED_MS = 1_000;
/** More waits, inputs or combinations than this are a fan-out, in which counting in each turn would take quadratic time. */
const COUNTED_MAX = 64;

export class BlockedBranches {
  /** The clock of the last suspension. */
  suspendedAt = -1;
  /** The combinators that the handler has called at one clock. */
  private latest: { readonly clock: number; readonly combinations: Combination[] } | undefined;
  /** True once a request to cancel no longer waits for the calls that precede it. */
  private hasAwaitedCalls = false;

  constructor(
    private readonly context: TurnContext,
    private readonly turns: Turns,
    private readonly losers: Losers,
    private readonly combinations: Combinations,
    private readonly cancellation: Cancellation,
  ) {}

  onCombinator(combination: Combination): void {
    const { clock } = this.context;
    if (this.latest?.clock !== clock) this.latest = { clock, combinations: [] };
    this.latest.combinations.push(combination);
  }

  get isHandlerBlocked(): boolean {
    const { context, turns } = this;
    const isRunning = turns.handlerEnd === undefined && !turns.isEndingItself;
    return (
      isRunning &&
      context.steps.outstanding.size === 0 &&
      !context.isWaiting &&
      this.losers.awaited.length === 0
    );
  }

  /** For a blocked handler, the losers go on after a while, and at once if an earlier run has let them. Returns true if they do. */
  reviveForHandler(): boolean {
    const { losers, cancellation } = this;
    const { calls, order, check } = this.context;
    if (!losers.hasStopped) return false;
    // A loser that has received a cancellation has left no outcome of its own in the history.
    if (cancellation.isOverdue) return losers.revive();
    if (check.firstMissing !== undefined && !cancellation.inference?.lateBranches.hasUnawaitedWaits)
      return order.following !== undefined && losers.revive(order.following);
    return this.turns.timer.hasElapsed(`blocked ${calls.length}`, BLOCKED_MS) && losers.revive();
  }

  /** In `work()`, they also go on for one blocked branch. In `workflow()`, a late signal would run a function that has timed out. */
  reviveForBranch(): boolean {
    const { losers } = this;
    const { options, order, steps } = this.context;
    if (options.isWorkflow || steps.outstanding.size > 0 || !losers.hasStopped) return false;
    const { awaited } = losers;
    if (awaited.length === 0 || awaited.length > COUNTED_MAX) return false;
    const combinations = this.combinations
      .pending(COUNTED_MAX)
      .filter(({ inputs }) => inputs.length <= COUNTED_MAX);
    // A listener that nothing awaits is no branch.
    const waiters = awaited
      .filter((wait) => wait.type !== 'signal' || promiseOf(wait).isNeeded)
      .reduce((sum, wait) => sum + promiseOf(wait).waiterCount, 0);
    // Several races may share an input.
    const uncounted = new Set(combinations.flatMap(({ inputs }) => inputs).filter(isBranch));
    const isBlocked = countBranches(combinations, (input) => uncounted.delete(input)) > waiters;
    return isBlocked && losers.revive(order.isReplaying ? order.following : undefined);
  }

  /**
   * True if this is a request to cancel, and the handler has yet to make a call that an earlier run has made before it. A limiter may
   * delay that for any time. The wait is short only if the handler may have been changed.
   */
  delaysRequest({ name, index, receiver }: Outcome): boolean {
    if (name !== CANCEL_REQUEST || receiver?.call !== undefined) return false;
    const { turns } = this;
    const { order, waits, check } = this.context;
    const matters = ({ isRequired, type }: Outcome): boolean => isRequired || type === 'wait';
    if (
      order.firstMissing(index, matters) === undefined &&
      !waits.hasUnclaimed(turns.feed.request?.endMs ?? 0)
    )
      return false;
    if (this.isHandlerBlocked) return true;
    const isUnchanged = check.isStrict && !check.hasRetried && turns.missingBeforeNewCall() === undefined;
    const waitMs = isUnchanged ? STALLED_REPLAY_MS : MISSING_CALL_WAIT_MS;
    this.hasAwaitedCalls ||= turns.timer.hasElapsed(`request ${waitMs}`, waitMs);
    return !this.hasAwaitedCalls;
  }

  /** True for a while if a branch of a replay has not reached its next call, although the history has its outcome. */
  get isReplayStalled(): boolean {
    const { order, check, clock } = this.context;
    return (
      order.isReplaying &&
      (this.hasNewBlockedBranch || (check.isStrict && !this.hasBegunWait)) &&
      check.firstMissing !== undefined &&
      !this.turns.timer.hasElapsed(`stalled ${clock}`, STALLED_REPLAY_MS)
    );
  }

  /** A branch that is still blocked after a recheck may need what an evicted handler holds. */
  needsRecheck(): boolean {
    const { options, rechecks, clock } = this.context;
    if (!this.hasNewBlockedBranch) return !this.hasBegunWait && this.suspendedAt !== clock;
    const { startMs } = this.turns.host.dispatch.assigned;
    if (options.isWorkflow && rechecks.idleMs(startMs) >= RECHECK_MS_MIN) unwindEvicted();
    return true;
  }

  /** True if the handler has begun to await a wait since its last outcome. */
  private get hasBegunWait(): boolean {
    const { steps, calls } = this.context;
    return (
      steps.isBackingOff ||
      calls.hasJustBegun(
        (call) => call instanceof WaitCall && call.end === undefined && this.losers.isAwaited(call),
      )
    );
  }

  /** True if the handler has just opened more branches than it has waits. */
  private get hasNewBlockedBranch(): boolean {
    if (this.latest?.clock !== this.context.clock) return false;
    const { combinations } = this.latest;
    const waits = this.context.steps.outstanding.size + this.losers.awaited.length;
    // This upper bound saves a fan-out from looking at its promises.
    const branchesMax = combinations.reduce((sum, { inputs }) => sum + Math.max(0, inputs.length - 1), 1);
    return branchesMax > waits && countBranches(combinations, isPending) > waits;
  }
}
