/**
 * Works out what a retry must reopen after a handler has thrown or released its job. No I/O.
 *
 * A *reaction* to a failure is a step or a child that began after the handler had received it, unless the failure has ended the job
 * and a parallel branch has just gone on. It may be a compensation, so the failure is no longer simply repeated (rule R3).
 */
import { CANCEL_REQUEST, isError, type ReopenedCalls, type RetryEvent } from '@kvd/store-protocol';
import { type Call, FINISH_STEP, type JobScope, protectorsOf } from './call.js';
import type { CallLog } from './call-log.js';
import type { CancelRequest, ReplayOptions } from './context.js';
import { withCauses } from './error-causes.js';
import { StepCall } from './step-call.js';
import { isCancellation } from './unhandled.js';
import { WaitCall } from './wait-call.js';

export interface FailedAttempt {
  readonly log: CallLog;
  readonly thrown: unknown;
  /** True if only an operator retries the job. */
  readonly isFinal: boolean;
  /** The scope that has released the job. */
  readonly scope: JobScope | undefined;
  readonly options: ReplayOptions;
  readonly cancelRequest: CancelRequest;
  /** True if the job was asked to cancel, even if its handler has ended before receiving that. */
  readonly isRequested: boolean;
  /** True if the job has already run again to compensate for that request. */
  readonly isRetriedSinceRequest: boolean;
  /** The errors of compensations that an earlier error has hidden. */
  readonly hiddenErrors: ReadonlySet<unknown>;
  /** True if the history has outcomes that the handler no longer asks for, because a retry has led it past them. */
  readonly hasPassedOverOutcomes: boolean;
}

/** A failed call, a failed branch, or the request to cancel. */
type Failure = Pick<Call, 'name' | 'settledAt' | 'failure'> & Partial<Pick<Call, 'scope'> & { call: Call }>;

const REACTIONS_MAX = 20;
const PROGRAMMING_ERRORS: ReadonlySet<string> = new Set([
  'TypeError',
  'ReferenceError',
  'RangeError',
  'SyntaxError',
]);

/** Returns undefined if the next attempt can simply replay the history. */
export function retryEventOf(attempt: FailedAttempt): RetryEvent | undefined {
  const { log, isFinal } = attempt;
  const { calls } = log;
  const { isWorkflow } = attempt.options;
  const chain = withCauses(attempt.thrown);
  const failures: Failure[] = calls
    .filter((call) => call.failure !== undefined && call.loss === undefined && !(call as WaitCall).isCanceled)
    .map((call) => ({ name: call.name, settledAt: call.settledAt, failure: call.failure, call }));
  const { error, raisedAt } = attempt.cancelRequest;
  if ((error !== undefined || attempt.isRequested) && isFinal)
    failures.push({ name: CANCEL_REQUEST, settledAt: raisedAt, failure: { error } });
  failures.push(...failedBranchesOf(calls, chain));

  // A call that was rejected before it began has had no effect.
  const effects = calls
    .filter((call) =>
      call instanceof StepCall
        ? call.recordId !== undefined || call.isReplayed || (!isWorkflow && call.running !== undefined)
        : call.type === 'child' && (call as WaitCall).stored === 'yes',
    )
    .toReversed();
  // What the handler has passed over may have compensated for the failure that its cancellation has replaced.
  const hasReplacedFailure = attempt.isRequested && attempt.hasPassedOverOutcomes;
  const causes = causesOf(attempt, failures);
  // Rule R3: a replay would throw the handler's own error again, and corrected code must not go on behind a compensation.
  const isOwnError =
    isFinal && isWorkflow && !causes.some(({ call, name }) => call || name === CANCEL_REQUEST);
  const ownReactions = isOwnError
    ? effects.filter((call) => call.isCompensation && call.name !== FINISH_STEP)
    : [];
  const repeatsNothing = isOwnError && calls.length > 0 && !isBug(attempt.thrown) && !attempt.isRequested;
  const hasFailedLoser = calls.some((call) => call.loss !== undefined && isCanceledAndFailed(call));
  // Without a record, a retry would take the child of a loser for the cause, and run it again.
  if (failures.length === 0 && !hasFailedLoser && ownReactions.length === 0 && !repeatsNothing)
    return undefined;

  /** Newest first. Another try with the same name is no reaction, and neither is the next task of a pool. */
  function* reactionsTo(failure: Failure): Generator<Call> {
    const { name, settledAt } = failure;
    yield* failure.call?.undoneBy ?? [];
    for (const call of effects) {
      if (call.begunAt < settledAt) return;
      const isOther = call.name !== name || (call.failure === undefined && !log.sharedNames.has(name));
      const hasGoneOn = chain.has(failure.failure?.error) && !call.isCompensation && isBeside(failure, call);
      if (isOther && !hasGoneOn) yield call;
    }
  }
  const hasNoReaction = (failure: Failure): boolean => reactionsTo(failure).next().done === true;
  const unanswered = isFinal ? failures.filter(hasNoReaction) : [];
  const isInVain = repeatsNothing && !unanswered.some(({ call }) => call);
  const needsFrom =
    isFinal && (!causes.every(hasNoReaction) || hasReplacedFailure || ownReactions.length > 0 || isInVain);
  // Rule H16: in work(), a step's error is final once a later step has begun, because that may be its compensation.
  const unhandled = !isWorkflow
    ? failures.filter((failure) => failure.call instanceof StepCall && hasNoReaction(failure))
    : isFinal
      ? []
      : [...causes, ...notYetHandled(calls, failures)];
  const reopened = new Set([...unanswered, ...unhandled.filter((failure) => !isSpared(failure, attempt))]);

  const reactions = (needsFrom ? causes : [...reopened])
    .slice(0, REACTIONS_MAX)
    .flatMap((failure) => [...reactionsTo(failure)].reverse())
    .concat(ownReactions.toReversed());
  const isLeftUndone = (failure: Failure): boolean =>
    chain.has(failure.failure?.error) ||
    attempt.hiddenErrors.has(failure.failure?.error) ||
    (failure.call as StepCall).targets
      ?.values()
      .some(({ undoneBy }) => undoneBy.every((each) => each.failure)) ||
    ![...reactionsTo(failure)].some((call) => call.failure === undefined && !isBeside(failure, call));
  const compensations = failures.filter(
    (failure) => failure.call?.mayCompensate && failure.name !== FINISH_STEP && isLeftUndone(failure),
  );
  const forced = [...new Set([...unanswered, ...causes])].filter(({ name }) => name !== CANCEL_REQUEST);
  // Rule R3: a failure that such a run replays has been compensated for, so another retry would only replace its error.
  const isEarlierFailure = ({ call, failure }: Failure): boolean =>
    call !== undefined &&
    !call.mayCompensate &&
    !isCancellation(failure?.error) &&
    !(attempt.isRetriedSinceRequest && call.isReplayed);
  const isCanceled = attempt.isRequested && !causes.some(isEarlierFailure) && !isBug(attempt.thrown);
  const { steps, waits } = callsToReopen(calls, [...reopened], unanswered);
  return {
    type: 'retry',
    steps,
    waits: isFinal ? waits : [],
    reactions: [...new Set(reactions.map(({ id }) => id))].slice(0, REACTIONS_MAX),
    needsFrom,
    hasUndoes: true,
    ...(needsFrom && { forced: callsToReopen(calls, forced, forced) }),
    ...(isFinal && {
      compensations: callsToReopen(
        calls.filter((call) => call.mayCompensate),
        compensations,
        compensations,
      ),
    }),
    ...(isFinal && isCanceled && { isCanceled }),
    ...([...reopened, ...causes].some(isDeletedChild) && { hasCanceledChild: true }),
    isApplied: false,
  };
}

/** The calls of these failures, and those among `calls` that the failures in `undone` have canceled or have led to wait. */
function callsToReopen(
  calls: readonly Call[],
  failures: readonly Failure[],
  undone: readonly Failure[],
): ReopenedCalls {
  const isUndone = (clock: number, place: Pick<Failure, 'scope'>): boolean =>
    undone.some((failure) => clock >= failure.settledAt && !isBeside(failure, place));
  const losers = calls.filter(
    ({ loss, failure }) => loss !== undefined && failure !== undefined && isUndone(loss.clock, loss),
  );
  // A signal that a compensation has received is given back, also in a parallel branch.
  const laterWaits = calls.filter(
    (call) => call.isSleepOrSignal && isUndone(call.begunAt, call.mayCompensate ? {} : call),
  );
  const reopensRequest = failures.some(({ name }) => name === CANCEL_REQUEST);
  const canceledChildren = reopensRequest ? calls.filter((call) => call.loss === undefined) : [];
  const reopened = [
    ...failures.flatMap(({ call }) => call ?? []),
    ...losers.filter((call) => call instanceof StepCall),
    ...[...losers, ...canceledChildren].filter(isCanceledAndFailed),
    ...laterWaits,
  ];
  return {
    steps: [...new Set(reopened.flatMap((call) => (call instanceof StepCall && call.recordId) || []))],
    waits: [
      ...(reopensRequest ? [CANCEL_REQUEST] : []),
      ...reopened.flatMap((call) => (call instanceof StepCall ? [] : call.storedId)),
    ],
  };
}

/** A release reopens neither the failure of a parallel branch, nor one that a step undoes or that has led to the compensation which it interrupts. */
function isSpared(failure: Failure, { log, scope, options }: FailedAttempt): boolean {
  const [protector] = protectorsOf(scope);
  const isInside = (call?: Call): boolean => protectorsOf(call?.scope).some((each) => each === protector);
  const isActive = (call: Call): boolean => call.mayCompensate && !call.isSettled && !isBeside(failure, call);
  const compensates = (call: Call): boolean => (isInside(call) ? !isInside(failure.call) : isActive(call));
  const later = log.calls.filter(({ begunAt }) => begunAt >= failure.settledAt);
  if (failure.call?.undoneBy.length) return true;
  return options.isWorkflow && (isBeside(failure, { scope }) || later.some(compensates));
}

function isBeside({ call, scope = call?.scope }: Failure, other: Pick<Failure, 'scope'>): boolean {
  return scope !== undefined && other.scope?.isBeside?.(scope) === true;
}

/** The branches that have canceled others with the thrown error, which need not be that of a call. */
function failedBranchesOf(calls: readonly Call[], chain: ReadonlySet<unknown>): Failure[] {
  return [...new Set(calls.flatMap(({ loss }) => loss ?? []))]
    .filter(({ failure }) => failure !== undefined && chain.has(failure.error))
    .map(({ clock, failure, scope }) => ({ name: '', settledAt: clock, failure, scope }));
}

function isDeletedChild({ call }: Failure): boolean {
  return call instanceof WaitCall && call.end?.record.outcome === 'canceled';
}

/** New code and a plain retry repair such an error. */
function isBug(thrown: unknown): boolean {
  return isError(thrown) && PROGRAMMING_ERRORS.has(thrown.name);
}

/** A child that had not started was deleted instead. */
function isCanceledAndFailed(call: Call): boolean {
  const outcome = call instanceof WaitCall && call.isCanceled ? call.end?.record.outcome : undefined;
  return outcome === 'failed' || outcome === 'canceled';
}

/**
 * The failures that the thrown error is, or has among its causes. A workflow that throws an error of its own while it handles
 * a failure is taken to mean that one, unless the error is a bug.
 */
function causesOf(
  { log, thrown, options, cancelRequest }: FailedAttempt,
  failures: readonly Failure[],
): Failure[] {
  const chain = new Set(withCauses(thrown));
  // The call of a canceled child has an error of its own.
  if (log.calls.some((call) => isCanceledAndFailed(call) && chain.has(call.failure?.error)))
    chain.add(cancelRequest.error);
  const received = failures.filter(({ settledAt }) => settledAt !== Number.POSITIVE_INFINITY);
  const causes = received.filter(({ failure }) => chain.has(failure?.error));
  if (causes.length > 0 || !options.isWorkflow || isBug(thrown) || !log.isHandlingFailure) return causes;
  return received.toSorted((a, b) => a.settledAt - b.settledAt).slice(-1);
}

/**
 * After a release, a workflow runs a failed step again, unless the handler has since waited, or has called the step
 * again with success. That success would otherwise be repeated.
 */
function notYetHandled(calls: readonly Call[], failures: readonly Failure[]): Failure[] {
  let lastWaitAt = -1;
  const lastSuccessAt = new Map<string, number>();
  for (const call of calls) {
    if (!(call instanceof StepCall)) lastWaitAt = call.begunAt;
    else if (call.failure === undefined && (call.isSettled || call.recordId !== undefined))
      lastSuccessAt.set(call.name, call.begunAt);
  }
  return failures.filter(
    ({ call, name, settledAt }) =>
      call instanceof StepCall && Math.max(lastWaitAt, lastSuccessAt.get(name) ?? -1) < settledAt,
  );
}
