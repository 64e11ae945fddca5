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
  NESTED_STEP_SEPARATOR,
  type StoredHistory,
  type StoredStep,
} from '@kvd/protocol';
import { type Call, PATCH_STEP_PREFIX, quoted, replayError, SKIPPED_STEP } from './call.js';
import { StepCall } from './steps.js';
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

  constructor(private readonly context: TurnContext) {}

  onLoaded({ steps, waits }: StoredHistory): void {
    this.hasStep = steps.some(isOfCall);
    this.mayBeUnstructured = this.hasStep
      ? hasUnmarkedStep(steps)
      : waits.some(({ name }) => name !== CANCEL_REQUEST) && !this.context.ids.hasFlag(STRUCTURED_FLAG);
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
    const followsError =
      Number.isFinite(flow.cancelRequest.raisedAt) || (calls.isHandlingFailure && !call.isSleepOrSignal);
    if (hasRunEarlier || (followsError && !options.wasStructured))
      this.context.postpone(
        replayError(
          `an earlier release has begun it, and its cancellation would now skip ${quoted(call.id)}, which may be a compensation. ` +
            'Put that call into job.nonCancelable(), or let a worker of that release finish the job',
        ),
      );
  }
}
