/**
 * Tells whether a job may have been begun by a handler that was not structured, which releases up to 0.9.0 could run. No I/O.
 *
 * Rule H17: such a job is postponed where today's rules would fail it, or would skip what may be its compensation.
 * Why: such a handler could overlap its waits, and its calls worked again after a cancellation. A worker of its release can finish the job.
 * Persists: every step of any other job has `structured` in its event. One that waits before its first step has a flag (call-ids.ts).
 */
import {
  CALL_RECORD_PREFIX,
  callEventOf,
  CANCEL_REQUEST,
  cancelRequestIn,
  NESTED_STEP_SEPARATOR,
  PATCH_STEP_PREFIX,
  type StoredHistory,
  type StoredStep,
} from '@kvd/store-protocol';
import { type Call, quoted, replayError, SKIPPED_STEP } from './call.js';
import { StepCall } from './step-call.js';
import type { TurnContext } from './turns.js';
import { WaitCall } from './wait-call.js';

const STRUCTURED_FLAG = `${CALL_RECORD_PREFIX}structured`;

/** True if a worker of an earlier release, or an HTTP worker, has stored one of these steps. */
export function hasUnmarkedStep(steps: readonly StoredStep[]): boolean {
  return steps.some((step) => isOfCall(step) && callEventOf(step)?.structured !== true);
}

/** False for a nested step, and for the engine's own records. */
function isOfCall({ name, event }: StoredStep): boolean {
  if (event === undefined) return !name.includes(NESTED_STEP_SEPARATOR);
  return event.type !== 'retry' && name !== SKIPPED_STEP && !name.startsWith(PATCH_STEP_PREFIX);
}

export class HistoryOrigin {
  mayBeUnstructured = false;
  /** True if the job has a marked step. */
  private hasStep = false;
  /** True if an earlier run may have been compensating for the request to cancel without a scope. */
  private mayHaveBegunToCompensate = false;

  constructor(private readonly context: TurnContext) {}

  onLoaded(history: StoredHistory): void {
    const { steps, waits } = history;
    const { ids } = this.context;
    const hasBegun = waits.some(({ name }) => name !== CANCEL_REQUEST);
    this.hasStep = steps.some(isOfCall);
    this.mayBeUnstructured = this.hasStep
      ? hasUnmarkedStep(steps)
      : hasBegun && !ids.hasFlag(STRUCTURED_FLAG);
    this.mayHaveBegunToCompensate =
      this.mayBeUnstructured && !ids.hasEntries && this.mayHaveReceivedRequest(history);
  }

  /** A run that receives the request stores the outcomes of its steps, and withdraws its waits. */
  private mayHaveReceivedRequest(history: StoredHistory): boolean {
    const request = cancelRequestIn(history);
    if (request === undefined) return false;
    const { wasInterrupted, store } = this.context;
    return (
      wasInterrupted ||
      history.steps.some((step) => (callEventOf(step)?.after ?? -1) >= (request.sequence ?? 0)) ||
      [...store.withdrawals].some(
        ([name, revision]) => revision > request.revision && !name.startsWith(CALL_RECORD_PREFIX),
      )
    );
  }

  /** Must be called for every call, once it has been looked up in the history. */
  onMatched(call: Call): void {
    const { calls, ids } = this.context;
    if (this.mayBeUnstructured || this.hasStep || !(call instanceof WaitCall)) return;
    this.hasStep = calls.calls.some((each) => each instanceof StepCall && each.isSettled);
    if (!this.hasStep) ids.setFlag(STRUCTURED_FLAG);
  }

  /** A request to cancel has reached a call on the handler's own job object. `isNew`: the call was made after the request. */
  onCanceled(call: Call, isNew: boolean): void {
    const { options, calls, flow, steps, waits } = this.context;
    if (!this.mayBeUnstructured) return;
    const hasRunEarlier =
      isNew && (call instanceof StepCall ? steps.isStored(call) : waits.isStored(call as WaitCall));
    const followsCancellation = Number.isFinite(flow.cancelRequest.raisedAt);
    const followsError = followsCancellation || (calls.isHandlingFailure && !call.isSleepOrSignal);
    // The option may have been added since, and a step that was cut off then has stored nothing.
    const mayCompensate = options.wasStructured
      ? followsCancellation && this.mayHaveBegunToCompensate
      : followsError;
    if (hasRunEarlier || mayCompensate) this.postponeFor(quoted(call.id));
  }

  /** The handler has caught the error of a request to cancel, and calls `job.finish()`. Earlier releases committed that in any handler. */
  onFinishCanceled(): void {
    if (this.mayBeUnstructured) this.postponeFor('job.finish()');
  }

  private postponeFor(call: string): void {
    this.context.host.postpone(
      replayError(
        `an earlier release has begun it, and its cancellation would now skip ${call}, which may be a compensation. ` +
          'Put that call into job.nonCancelable(), or let a worker of that release finish the job',
      ),
    );
  }
}
