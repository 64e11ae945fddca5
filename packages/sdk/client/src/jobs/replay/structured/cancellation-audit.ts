/**
 * Decides whether a canceled job has ended cleanly, or needs a person. No I/O.
 *
 * Rule J18: a cancellation is clean if the handler throws it, no compensation has failed or was skipped, and a compensation has followed
 *   every step that has failed for good meanwhile, or whose failure the cancellation has replaced (rule R2).
 * Why the last condition: such a step may have had its effect, and the handler only sees the cancellation.
 */
import { isError } from '@kvd/store-protocol';
import type { Call } from '../call.js';
import { withCauses } from '../error-causes.js';
import { StepCall } from '../steps.js';
import { isCancellation } from '../unhandled.js';
import { type Scope, scopeOf } from './scope.js';

export class CancellationAudit {
  /** Until which outcome the calls of each scope count as its reaction to a failure. The job's cancellation has no end. */
  private readonly reactsUntil = new WeakMap<Scope, number>();
  /** The unprotected effects among those calls. */
  private readonly reactions = new Set<Call>();
  private hasSkippedBranches = false;

  isReacting(scope: Scope, clock: number): boolean {
    return (this.reactsUntil.get(scope) ?? -1) >= clock;
  }

  onCalled(call: Call): void {
    if (call.isEffect && !call.mayCompensate && this.isReacting(scopeOf(call), call.begunAt))
      this.reactions.add(call);
  }

  /** The handler calls `job.race()` or `job.all()` in a scope that a request to cancel has reached. */
  onCanceledFork(scope: Scope, clock: number): void {
    this.hasSkippedBranches ||= this.isReacting(scope, clock);
  }

  /** `isCanceled`: a cancellation had reached the call. */
  onSettled(call: Call, isCanceled: boolean): void {
    if (call.failure === undefined || call.loss !== undefined) return;
    const until = isCanceled ? Infinity : call.settledAt;
    for (const scope of scopeOf(call).path)
      this.reactsUntil.set(scope, Math.max(until, this.reactsUntil.get(scope) ?? until));
  }

  /** True for an unprotected effect that was called in reaction to a failure, and so may be meant as a compensation. */
  isReaction(call: Call): boolean {
    return this.reactions.has(call);
  }

  get hasSkippedCompensation(): boolean {
    return this.hasSkippedBranches || this.reactions.values().some(isRejected);
  }

  /** The first of these calls that has failed for good unknown to the handler, if no compensation has followed. A retry has forgotten the failures of `reopened`. */
  uncompensatedAmong(calls: readonly Call[], reopened: readonly string[]): Call | undefined {
    const isCompensation = (call: Call): boolean => call.isEffect && call.mayCompensate;
    const lastCompensationAt = calls.findLast(isCompensation)?.begunAt ?? -1;
    return calls.find((call) => hasHiddenFailure(call, reopened) && call.settledAt > lastCompensationAt);
  }
}

/** True if the error is a cancellation, or has one among its causes. */
export function isCausedByCancellation(thrown: unknown): boolean {
  return [...withCauses(thrown)].some(isCancellation);
}

function isRejected({ failure, loss }: Call): boolean {
  return loss === undefined && isCancellation(failure?.error);
}

/** The cancellation of a step that has begun has that step's last error as its cause. */
function hasHiddenFailure(call: Call, reopened: readonly string[]): boolean {
  const { error } = call.failure ?? {};
  if (!(call instanceof StepCall) || call.isInterruptible || !isError(error)) return false;
  return isCancellation(error) && (Object.hasOwn(error, 'cause') || reopened.includes(call.id));
}
