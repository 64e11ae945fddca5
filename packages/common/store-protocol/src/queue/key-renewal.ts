/**
 * Decides which of the calls that a retry with `from` repeats get new idempotency keys (WORKFLOWS.md, "Effects"). No I/O.
 *
 * Rule J21: a call that has failed gets a new key if somebody has said that its effect is gone, and keeps its key if the operator says that
 *   the effect stands. If nobody has said either, the retry is refused. So it is for a success if the handler has compensated with `undoes`, or has failed to
 *   compensate. Any other success gets a new key, unless it is `standing`.
 * Why: under the old key, an effect that is gone would not happen again. Under a new one, an effect that stands would happen twice.
 * Persists: the counts and the standing calls, in a step named `kvd:repetitions`.
 */
import { type Effects, repetitionsOf, standingIn, successesIn, withOuterSteps } from './effects.js';
import type { StoredHistory } from './event-history.js';
import {
  callIdOf,
  callsNamedBy,
  cutOffCallsIn,
  NESTED_STEP_SEPARATOR,
  PATCH_STEP_PREFIX,
  repetitionsIn,
  repetitionsRecord,
  type StepRecord,
} from './step-records.js';

/** What the operator says about the effects of calls. */
export interface Statements {
  readonly undone: readonly string[];
  readonly standing: readonly string[];
}

export interface KeyRenewal {
  /** The calls that the retry repeats. */
  readonly repeated: ReadonlySet<string>;
  /** The calls among those that get new keys, and those that need a statement. */
  readonly renewed: ReadonlySet<string>;
  readonly unanswered: readonly string[];
  readonly record: StepRecord;
}

/** `failed` are the calls that need a statement if the retry repeats them. */
export function keyRenewalOf(
  history: StoredHistory,
  forgotten: StoredHistory,
  { failed, undone }: Pick<Effects, 'failed' | 'undone'>,
  operator: Statements,
): KeyRenewal {
  const idsIn = ({ steps, waits }: StoredHistory): string[] => [
    ...steps.filter(({ event }) => event?.type !== 'retry').map(callIdOf),
    ...waits.map(({ name }) => name),
  ];
  const repeated = new Set(idsIn(forgotten));
  const kept = new Set(idsIn(history)).difference(repeated);
  const unrecorded = [...standingIn(history), ...cutOffCallsIn(history.steps)];
  for (const id of unrecorded) if (!withOuterSteps(id).some((each) => kept.has(each))) repeated.add(id);

  const successes = new Set(successesIn(forgotten));
  const failedCompensations = forgotten.steps
    .map((step) => ({ call: callIdOf(step), undoes: callsNamedBy(step) }))
    .filter(({ call, undoes }) => undoes.length > 0 && failed.has(call));
  // What a failed compensation was to undo may or may not be gone.
  const inDoubt = failed.union(new Set(failedCompensations.flatMap(({ undoes }) => undoes)));
  const gone = undone.union(new Set(operator.undone));
  const statementOn = (id: string): string | undefined =>
    withOuterSteps(id).find((each) => gone.has(each) || operator.standing.includes(each));

  const renewed = new Set<string>();
  const unanswered: string[] = [];
  const standing = unrecorded.filter((id) => !repeated.has(id));
  for (const id of repeated) {
    const subject = statementOn(id);
    if (id.startsWith(PATCH_STEP_PREFIX)) standing.push(id);
    else if (subject !== undefined && gone.has(subject)) renewed.add(id);
    else if (subject !== undefined) standing.push(id);
    else if (inDoubt.has(id)) unanswered.push(id);
    else if (successes.has(id)) renewed.add(id);
    else if (unrecorded.includes(id)) standing.push(id);
  }
  // It will undo new effects, so it must not be taken for a duplicate.
  for (const { call, undoes } of failedCompensations)
    if (undoes.every((id) => renewed.has(id))) renewed.add(call);

  const former = new Map([...repetitionsIn(history.steps)].filter(([, count]) => count > 0));
  const counts = new Map(former);
  // A step inside a failed one may have begun without leaving a record.
  const inside = [...renewed.intersection(failed).difference(successes)]
    .map((id) => id + NESTED_STEP_SEPARATOR)
    .filter((prefix) => !standing.some((id) => id.startsWith(prefix)));
  for (const [id, count] of former)
    if (inside.some((prefix) => id.startsWith(prefix))) counts.set(id, count + 1);
  for (const prefix of inside) counts.set(prefix, (former.get(prefix) ?? 0) + 1);
  for (const id of renewed) counts.set(id, repetitionsOf(former, id) + 1);
  return {
    repeated,
    renewed,
    unanswered: unanswered.filter((id) => withOuterSteps(id).findLast((each) => inDoubt.has(each)) === id),
    record: repetitionsRecord(
      standing.filter((id) => !renewed.has(id)),
      counts,
    ),
  };
}
