/**
 * What a job's history says about the effects of its calls (WORKFLOWS.md, "Effects").
 *
 * Rule J21: a step or a child that has begun and failed may have had its effect. That effect is gone only if a step whose `undoes` names the
 *   call has succeeded, or if the operator says so. A cancellation is clean only if no such effect is left.
 * Why: a request can succeed and lose its response, and the order of the calls does not show what undoes what.
 */
import {
  type HistoryReader,
  isStepResult,
  type StoredHistory,
  type StoredWait,
  typeOfWait,
} from './event-history.js';
import { type Child, type JobName, Relatives } from './relatives.js';
import { callEventOf, callIdOf, NESTED_STEP_SEPARATOR } from './step-records.js';

/** The calls are named by their ids. */
export interface Effects {
  /** The calls that may have had their effect: they have failed, their child was deleted, or a compensation may have overtaken them. */
  readonly failed: ReadonlySet<string>;
  /** The calls that a step has undone. */
  readonly undone: ReadonlySet<string>;
  /** The children that have failed. */
  readonly children: ReadonlyMap<string, Child>;
}

export async function readEffects(
  read: HistoryReader,
  job: JobName,
  history: StoredHistory,
): Promise<Effects> {
  const children = new Map<string, Child>();
  for await (const child of new Relatives(read).failedChildren(job, history.waits))
    children.set(child.wait.name, child);
  const undone = undoneIn(history);
  for (const [name, { hasRunSince }] of children) if (hasRunSince) undone.delete(name);
  const overtaken = history.steps.flatMap((step) => callEventOf(step)?.mayUndo ?? []);
  const failed = [...failedCallsIn(history), ...overtaken].filter((id) => !id.startsWith('kvd:'));
  return { failed: new Set(failed), undone, children };
}

/** The failed calls whose effects may stand. A child that has ended with a clean cancellation has none. */
export function callsInDoubt({ failed, undone, children }: Effects): string[] {
  return [...failed].filter(
    (id) => !children.get(id)?.isClean && !withOuterSteps(id).some((each) => undone.has(each)),
  );
}

export function undoneIn({ steps }: StoredHistory): Set<string> {
  return new Set(steps.filter(isStepResult).flatMap((step) => callEventOf(step)?.undoes ?? []));
}

/** A transaction that has failed has had no effect. */
export function failedCallsIn(history: StoredHistory): string[] {
  const withoutEffect = new Set(history.steps.filter((step) => callEventOf(step)?.hadNoEffect).map(callIdOf));
  const steps = history.steps.filter((step) => {
    const { type = 'step' } = step.event ?? {};
    return type === 'step' && !isStepResult(step) && !withoutEffect.has(callIdOf(step));
  });
  const children = history.waits.filter(
    (wait) => !wait.reopened && (wait.outcome === 'failed' || isDeletedChild(wait)),
  );
  // A child can have the id of a step that has failed.
  const failedSteps = withoutSuccesses({ ...history, waits: [] }, steps.map(callIdOf));
  return [...failedSteps, ...children.map(({ name }) => name), ...standingIn(history)];
}

/** True if the child was deleted or erased, and may have begun. */
export function isDeletedChild(wait: StoredWait): boolean {
  return typeOfWait(wait) === 'child' && wait.outcome === 'canceled' && !wait.wasUnstarted;
}

/** The children that are done and the transactions that have committed. No key keeps a repetition of those from having its effect. */
export function unrepeatableCallsIn({ steps, waits }: StoredHistory): string[] {
  const transactions = steps.filter((step) => step.event?.type === 'transaction');
  return successesIn({ steps: transactions, waits }).filter((id) => !id.startsWith('kvd:'));
}

/** See `RetryEvent.standing`. */
export function standingIn(history: StoredHistory): string[] {
  const lists = history.steps.map(({ event }) => (event?.type === 'retry' ? event.standing : undefined));
  return withoutSuccesses(history, lists.findLast((list) => list !== undefined) ?? []);
}

export function successesIn({ steps, waits }: StoredHistory): string[] {
  const children = waits.filter(({ outcome }) => outcome === 'done');
  return [...steps.filter(isStepResult).map(callIdOf), ...children.map(({ name }) => name)];
}

/** The calls that have succeeded and that no step has undone, other than the steps with `undoes`. */
export function remainingSuccessesIn(history: StoredHistory): string[] {
  const compensations = history.steps.filter((step) => callEventOf(step)?.undoes).map(callIdOf);
  const known = undoneIn(history).union(new Set(compensations));
  return successesIn(history).filter(
    (id) => !id.startsWith('kvd:') && !withOuterSteps(id).some((each) => known.has(each)),
  );
}

function withoutSuccesses(history: StoredHistory, ids: readonly string[]): string[] {
  return ids.length === 0 ? [] : [...new Set(ids).difference(new Set(successesIn(history)))];
}

/** The number that goes into the call's idempotency key. `counts` is the result of `repetitionsIn()`. */
export function repetitionsOf(counts: ReadonlyMap<string, number>, id: string): number {
  const [, ...outers] = withOuterSteps(id);
  return (
    counts.get(id) || outers.reduce((sum, outer) => sum + (counts.get(outer + NESTED_STEP_SEPARATOR) ?? 0), 0)
  );
}

/** The id, and then those of the steps that it is inside. What is said about a step also applies to the steps inside it. */
export function withOuterSteps(id: string): string[] {
  const parts = id.split(NESTED_STEP_SEPARATOR);
  return parts.map((_, index) => parts.slice(0, parts.length - index).join(NESTED_STEP_SEPARATOR));
}
