/**
 * The value of a key `step/ID/NNNNN`, which is `{"name":…,"result":…,"event":…}` (WORKFLOWS.md, "The event history").
 * Released workers read only `name` and `result`, and write no `event`. A client can store any bytes there, so the parser
 * is total. No I/O.
 */
import { joinJsonMembers, jsonMembers, parseRecordJson } from '../json/json-scan.js';

/** The outcome of a call of `job.step()` or `job.transact()`. */
export interface CallEvent {
  readonly type: 'step' | 'transaction';
  /** Identifies the call: its name, with a number from the second call on, as in `send#2`. */
  readonly call: string;
  /** The `sequence` of the last ended wait that precedes this outcome, or 0. */
  readonly after: number;
  /** The error that the call threw, in the client's encoding or as text. Missing if it succeeded. */
  readonly error?: unknown;
  /** Missing for the first attempt. */
  readonly attempt?: number | undefined;
  /** Set if this attempt is not the last: the name of the wait that delays the next one, or empty for no delay. */
  readonly backoff?: string | undefined;
  /** Set on the last attempt of a canceled step, whose outcome is stored after those of the other canceled steps (rule H4). */
  readonly isLast?: true | undefined;
  /** Set on the error of a step whose branch `job.race()` or `job.all()` had canceled. */
  readonly lost?: true | undefined;
  /** Set if the job has only ever had structured handlers (rule H17). Releases up to 0.9.0 do not store it. */
  readonly structured?: true | undefined;
  /** The ids of the calls that the step's option `undoes` names, and that had ended. If it has succeeded, their effects are gone. */
  readonly undoes?: readonly string[] | undefined;
  /** The ids of those that it names, but that may have been running. Their effects may or may not be gone. */
  readonly mayUndo?: readonly string[] | undefined;
  /** Set if one of the names matches no call, or several. The step may then have undone any earlier call. */
  readonly hasUnknownName?: true | undefined;
  /** Set on the error of a step that a cancellation has kept from beginning, or that is `interruptible` and was canceled. */
  readonly hadNoEffect?: true | undefined;
  /** Set if the function of this attempt or of an earlier one may still have been running, as after a timeout. */
  readonly isRunning?: true | undefined;
}

/** The calls whose outcomes a retry forgets. */
export interface ReopenedCalls {
  /** The failed steps, each by its `call`, or by its `name` if it has no event. */
  readonly steps: readonly string[];
  /** The failed children, and the other waits that must begin anew. */
  readonly waits: readonly string[];
}

/** What a retry has to reopen. The worker stores it when an attempt fails, because only it knows what the handler saw. */
export interface RetryEvent extends ReopenedCalls {
  readonly type: 'retry';
  /** The steps and children that ran in reaction to those failures. */
  readonly reactions: readonly string[];
  /** True if the reactions may have undone earlier steps, so that a retry must say where to continue. */
  readonly needsFrom: boolean;
  /** What `force` reopens, if `needsFrom` is set. Releases up to 0.9.0 store neither this field nor the next two. */
  readonly forced?: ReopenedCalls;
  /** The protected calls that have failed. They are all that the retry of a canceled job repeats. */
  readonly compensations?: ReopenedCalls;
  /** Set by a worker whose steps can have `undoes`, unlike an HTTP worker or one of a release up to 0.11.0. */
  readonly hasUndoes?: true;
  /** Only from release 0.11.0: the failed steps that a later one may have undone. */
  readonly compensated?: readonly string[];
  /** Set if the handler has ended because of a request to cancel, and not because of a failure that preceded the request. */
  readonly isCanceled?: true;
  /** Set if a compensation of a canceled job was skipped, or has thrown outside of its calls. A retry with corrected code completes it. */
  readonly isIncomplete?: true;
  /** Set if the cancellation is clean, provided that every call which has failed is undone (rule J21). */
  readonly mayBeClean?: true;
  /** Set if one of the failed children was deleted by somebody other than this job. */
  readonly hasCanceledChild?: true;
  /** True once a retry has reopened them. The handler may then pass over earlier outcomes. */
  readonly isApplied: boolean;
  /** The highest `sequence` among the waits that had ended by then. Releases up to 0.7.0 do not store it. */
  readonly lastSequence?: number;
  /** The steps of patches that followed a reopened outcome. Any other patch is still required (rule H18). Release 0.9.0 does not store it. */
  readonly laterPatches?: readonly string[];
  /** The calls whose effects may stand although the history has no outcome for them, and the forgotten steps of patches. The last list counts. */
  readonly standing?: readonly string[];
}

export interface StepRecord {
  readonly name: string;
  /** JSON text. */
  readonly result: string;
  readonly event?: CallEvent | RetryEvent | undefined;
}

export const NO_CALLS: ReopenedCalls = { steps: [], waits: [] };
export const RETRY_STEP = 'kvd:retry';
/** The names of the steps that `job.patched()` stores begin with this text. */
export const PATCH_STEP_PREFIX = 'kvd:patch:';
/** The result of this record counts how often a retry has given each call a new key. The count of `ID > ` applies to the steps inside `ID` that have none. */
export const REPETITIONS_STEP = 'kvd:repetitions';
/** What remains of the record of a retry when it has been carried out. */
export const APPLIED_RETRY: RetryEvent = {
  type: 'retry',
  steps: [],
  waits: [],
  reactions: [],
  needsFrom: false,
  isApplied: true,
};
/** The name of a nested step begins with that of its outer step and this text. */
export const NESTED_STEP_SEPARATOR = ' > ';
/** A step that threw is stored under its name with this suffix, so that a released worker does not take it for a result. */
export const ERRORS_SUFFIX = '#errors';

export function stepValue({ name, result, event }: StepRecord): string {
  return joinJsonMembers(
    Object.entries({ name: JSON.stringify(name), result, event: JSON.stringify(event) }),
  );
}

/** Returns null if the value is not that of a step. */
export function parseStep(value: string): StepRecord | null {
  const fields = jsonMembers(value);
  const name = parseRecordJson(fields.get('name') ?? '');
  if (typeof name !== 'string') return null;
  const event = fields.get('event');
  return {
    name,
    result: fields.get('result') ?? 'null',
    event: event === undefined ? undefined : validEvent(JSON.parse(event)),
  };
}

function validEvent(json: unknown): CallEvent | RetryEvent | undefined {
  const {
    type,
    call,
    after,
    attempt = 1,
    backoff = '',
    steps,
    waits,
    reactions,
    forced = NO_CALLS,
    compensations = NO_CALLS,
    standing = [],
    undoes = [],
    mayUndo = [],
    laterPatches = [],
  } = (json ?? {}) as Record<string, unknown>;
  const isValid =
    type === 'retry'
      ? [reactions, standing, laterPatches].every(areNames) &&
        [{ steps, waits }, forced, compensations].every(areCalls)
      : (type === 'step' || type === 'transaction') &&
        typeof call === 'string' &&
        typeof backoff === 'string' &&
        [undoes, mayUndo].every(areNames) &&
        [after, attempt].every((each) => Number.isSafeInteger(each));
  return isValid ? (json as CallEvent | RetryEvent) : undefined;
}

function areCalls(json: unknown): boolean {
  const { steps, waits } = (json ?? {}) as Record<string, unknown>;
  return areNames(steps) && areNames(waits);
}

function areNames(json: unknown): boolean {
  return Array.isArray(json) && json.every((each) => typeof each === 'string');
}

/** The event of a step, unless it has none or is the record of a retry. */
export function callEventOf({ event }: StepRecord): CallEvent | undefined {
  return event?.type === 'retry' ? undefined : event;
}

/** The event of a retry that has been carried out, and that lets the handler pass over earlier outcomes. */
export function appliedRetryOf({ name, event }: StepRecord): RetryEvent | undefined {
  return name === RETRY_STEP && event?.type === 'retry' && event.isApplied ? event : undefined;
}

/** The ids of the calls that the step's option `undoes` names, whether or not they had ended. */
export function callsNamedBy(step: StepRecord): string[] {
  const { undoes = [], mayUndo = [] } = callEventOf(step) ?? {};
  return [...undoes, ...mayUndo];
}

/** The id of the call that has stored this step. */
export function callIdOf(step: StepRecord): string {
  return callEventOf(step)?.call ?? step.name.replace(/#errors$/, '');
}

/** The record of the `standing` calls, and of the counts in `repetitions`. Workers up to 0.11.0 use only a call's own count. */
export function repetitionsRecord(
  standing: Iterable<string>,
  repetitions: Iterable<readonly [string, number]> = [],
): StepRecord {
  const result = joinJsonMembers([...repetitions].map(([call, count]) => [call, String(count)] as const));
  return { name: REPETITIONS_STEP, result, event: { ...APPLIED_RETRY, standing: [...new Set(standing)] } };
}

export function repetitionsIn(steps: readonly StepRecord[]): Map<string, number> {
  const counts = new Map<string, number>();
  for (const { result } of steps.filter(({ name }) => name === REPETITIONS_STEP))
    for (const [call, count] of jsonMembers(result))
      counts.set(call, Math.max(Number(count) || 0, counts.get(call) ?? 0));
  return counts;
}

/** The calls that a release of the job has cut off, and that have had no attempt since. It lists them among the repetitions, with the count 0. */
export function cutOffCallsIn(steps: readonly StepRecord[]): Set<string> {
  const calls = new Set<string>();
  for (const step of steps) {
    const event = callEventOf(step);
    if (event !== undefined) calls.delete(event.call);
    for (const [call, count] of repetitionsIn([step])) if (count === 0) calls.add(call);
  }
  return calls;
}

/** The name without the number that a repeated call has. */
export function baseNameOf(id: string): string {
  return id.replace(/#\d+$/, '');
}
