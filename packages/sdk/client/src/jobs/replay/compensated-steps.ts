/**
 * Finds the failed steps that a handler may have compensated. No I/O.
 *
 * Rule R5: a retry with `from` gives such a step a new idempotency key. Any other failed step keeps its key.
 * Why: the step may have had its effect and lost its response. If that effect stands, the old key keeps it from happening twice.
 *   If it has been undone, the old key would keep it from happening again, and the job would complete without it.
 */
import { type Call, FINISH_STEP } from './call.js';

/** A failed call, a failed branch, or the request to cancel. */
type Failure = Pick<Call, 'settledAt'> & Partial<Pick<Call, 'scope'>>;

/** `effects` are the steps, transactions and children that have begun, newest first. Returns the ids of the steps. */
export function compensatedSteps(
  calls: readonly Call[],
  effects: readonly Call[],
  failures: readonly Failure[],
  hasPassedOverOutcomes: boolean,
): string[] {
  const isCompensation = (call: Call): boolean =>
    call.mayCompensate && failures.some((each) => each.settledAt <= call.begunAt && !isBeside(each, call));
  // A protected step that was called during `step` has waited for its end (rule H20).
  const follows = (step: Call, call: Call): boolean =>
    call.begunAt >= step.settledAt || (call.settledAt > step.settledAt && isCompensation(call));
  const mayUndo = (step: Call, call: Call): boolean =>
    call.name !== step.name && call.name !== FINISH_STEP && follows(step, call) && !isBeside(step, call);
  return calls
    .filter((call) => call.type === 'step' && call.failure !== undefined && !isCompensation(call))
    .filter((step) => hasPassedOverOutcomes || effects.some((call) => mayUndo(step, call)))
    .map(({ id }) => id);
}

function isBeside({ scope }: Failure, other: Call): boolean {
  return scope !== undefined && other.scope?.isBeside?.(scope) === true;
}
