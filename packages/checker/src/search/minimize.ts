/**
 * Shrinks a set of steps that cannot be linearized to a minimal counterexample. It tries the reductions of removal.ts,
 * first in large chunks and finally one by one, and keeps each one after which there is still no linearization. The
 * counterexample is therefore a proof on its own.
 *
 * A step is one operation, with its preconditions (what it must have read) and its effects (what it writes). It is
 * "known" if it was acknowledged (steps.ts). The reductions are: drop the end of the history, drop keys, drop the
 * preconditions of a write, and drop steps that no other step observes. A trial is one search of a reduced candidate;
 * it answers 'yes' (linearizable), 'no', or 'stopped' (out of budget).
 */
import { at, countWhile, distinct, sortedBy } from '../lists.js';
import { prefixThrough, effectOf, hasPrecondition, withoutKeys, withoutUnobserved } from './removal.js';
import type { SearchVerdict } from './search.js';
import { isKnown, keysOf, type Step } from './steps.js';

export interface Counterexample {
  /** The steps in the order of their starts. */
  readonly steps: readonly Step[];
  /** The last step to end. */
  readonly last: Step;
  /** True if nothing can be removed. False if the budget ran out before that was established. */
  readonly minimal: boolean;
  /** Operations that were reduced to their effect, with all preconditions removed. */
  readonly effectOnly: readonly number[];
  /** True if the others can be linearized without the last step to end. False if that is not known. */
  readonly isLastToBlame: boolean;
}

/** Runs the search on candidate counterexamples, within one budget for all of them. */
export interface TrialRunner {
  check(steps: readonly Step[]): SearchVerdict;
  isExhausted(): boolean;
}

/**
 * A binary search for the shortest failing prefix needs many slow trials, so a counterexample longer than this is
 * reduced first.
 */
const PREFIX_SEARCH_MAX = 5_000;
/**
 * The number of final steps whose preconditions dropEarlyPreconditions() keeps in its first attempt. Each further
 * attempt keeps four times as many.
 */
const INITIAL_INTACT_STEPS = 16;

/**
 * `keyCount` is the number of keys that the steps cover. `notReached` is the earliest end time that no linearization
 * gets past, if the search that found the violation determined it.
 */
export function minimize(
  steps: readonly Step[],
  keyCount: number,
  notReached: number | undefined,
  trials: TrialRunner,
): Counterexample {
  const originals = new Map(steps.map((step) => [step.operation, step]));
  // The smallest counterexample so far.
  let current = sortedBy(steps, ({ start }) => start);
  let isMinimal = true;

  /** Adopts the candidate and returns true if it still cannot be linearized. */
  function tryCandidate(candidate: Step[]): boolean {
    const verdict = trials.check(candidate);
    if (verdict.answer === 'stopped') isMinimal = false;
    if (verdict.answer !== 'no') return false;
    current = candidate;
    notReached = verdict.notReached;
    return true;
  }

  /** Drops everything after the first end time that no linearization gets past. */
  function truncateTail(): void {
    const ends = distinct(sortedBy(current.filter(isKnown), ({ end }) => end).map(({ end }) => end));
    const mayPrefixBeLinearizable = (end: number) =>
      trials.check(prefixThrough(current, end)).answer !== 'no';
    // Without `notReached`, find that end time by binary search. The last end time is already known to fail.
    current = prefixThrough(
      current,
      notReached ?? at(ends, countWhile(ends.slice(0, -1), mayPrefixBeLinearizable)),
    );
  }

  /**
   * Reduces all but the last few steps to their effects. It starts by keeping few steps intact, because a small
   * counterexample is checked quickly.
   */
  function dropEarlyPreconditions(): void {
    for (let intactCount = INITIAL_INTACT_STEPS; intactCount < current.length; intactCount *= 4) {
      const earlyCount = current.length - intactCount;
      const effects = current.map((step, index) =>
        index < earlyCount && isKnown(step) && hasPrecondition(step) ? effectOf(step) : step,
      );
      if (tryCandidate(withoutUnobserved(effects, 0, earlyCount))) return;
    }
  }

  function dropKeys(chunkSize: number): void {
    const usedKeys = keysOf(current);
    for (const dropped of chunks(usedKeys, chunkSize))
      if (dropped.size < usedKeys.length) tryCandidate(withoutKeys(current, dropped));
  }

  function dropPreconditions(chunkSize: number): void {
    for (const unwanted of chunks(current.filter(hasPrecondition), chunkSize)) {
      tryCandidate(current.map((step) => (unwanted.has(step) ? effectOf(step) : step)));
    }
  }

  function dropSteps(chunkSize: number): void {
    for (let from = 0; from < current.length && !trials.isExhausted(); ) {
      const smaller = withoutUnobserved(current, from, from + chunkSize);
      if (smaller.length === current.length || !tryCandidate(smaller)) from += chunkSize;
    }
  }

  /**
   * Gives steps their original preconditions back, so that the report can show their real responses. A precondition is
   * restored only if `last` remains to blame: without `last`, the other steps can still be linearized.
   */
  function restorePreconditions(last: Step): void {
    const remainingKeys = new Set(keysOf(current));
    for (const step of current.filter(isEffectOnly)) {
      const original = [originalOf(step)];
      // The original moves on the keys that are still in the counterexample. If there are none, `step` stays as it is.
      const [{ ways } = step] = withoutKeys(
        original,
        new Set(keysOf(original).filter((key) => !remainingKeys.has(key))),
      );
      const candidate = current.map((each) => (each === step ? { ...step, ways } : each));
      if (isLinearizableWithout(last, candidate)) current = candidate;
    }
  }

  const originalOf = (step: Step) => originals.get(step.operation) ?? step;
  const isEffectOnly = (step: Step) => hasPrecondition(originalOf(step)) && !hasPrecondition(step);
  const isLinearizableWithout = ({ operation }: Step, candidate: readonly Step[]) => {
    return trials.check(candidate.filter((step) => step.operation !== operation)).answer === 'yes';
  };
  const lastToEnd = () => current.filter(isKnown).reduce((last, step) => (step.end > last.end ? step : last));
  /** The size of the counterexample: its steps, preconditions and keys. */
  const removableCount = () =>
    current.length + current.filter(hasPrecondition).length + keysOf(current).length;

  if (notReached !== undefined || current.length <= PREFIX_SEARCH_MAX) truncateTail();
  if (notReached !== undefined) dropEarlyPreconditions();
  // Each pass splits the counterexample into `chunkCount` chunks, and tries to remove each chunk.
  for (let chunkCount = 1; ; chunkCount *= 4) {
    const removableBefore = removableCount();
    // Only trials that are inconclusive in the last pass make minimality uncertain.
    isMinimal = true;
    const chunkSize = Math.ceil(current.length / chunkCount);
    dropKeys(Math.ceil(keyCount / chunkCount));
    dropPreconditions(chunkSize);
    dropSteps(chunkSize);
    truncateTail();
    if (chunkSize === 1 && removableCount() === removableBefore) break;
    isMinimal = false;
    if (trials.isExhausted()) break;
  }
  const isLastToBlame = isLinearizableWithout(lastToEnd(), current);
  if (isLastToBlame) {
    restorePreconditions(lastToEnd());
    // Restoring the preconditions of a step may make a read redundant.
    dropSteps(1);
  }
  const effectOnly = current.filter(isEffectOnly).map(({ operation }) => operation);
  return { steps: current, last: lastToEnd(), minimal: isMinimal, effectOnly, isLastToBlame };
}

function* chunks<T>(items: readonly T[], size: number): Generator<Set<T>> {
  for (let from = 0; from < items.length; from += size) yield new Set(items.slice(from, from + size));
}
