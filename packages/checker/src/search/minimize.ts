/**
 * Shrinks a set of steps that cannot be linearized to a minimal counterexample. It tries the reductions of removal.ts,
 * first in large chunks and finally one by one, and keeps each one after which there is still no linearization. The
 * counterexample is therefore a proof on its own.
 */
import { at, countWhile, distinct, sortedBy } from '../lists.js';
import { beginning, effectOf, hasPrecondition, withoutKeys, withoutUnobserved } from './removal.js';
import type { Verdict } from './search.js';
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
  judge(steps: readonly Step[]): Verdict;
  isSpent(): boolean;
}

/**
 * A binary search for the shortest failing prefix needs many slow trials, so a counterexample longer than this is
 * reduced first.
 */
const PREFIX_SEARCH_MAX = 5_000;
/** The number of steps left intact in the first attempt. Each further attempt leaves four times as many. */
const WHOLE_FIRST = 16;

/** `keys` is the size of the group. `notReached` comes from the search that found no linearization of the steps. */
export function minimize(
  steps: readonly Step[],
  keys: number,
  notReached: number | undefined,
  trials: TrialRunner,
): Counterexample {
  const originals = new Map(steps.map((step) => [step.operation, step]));
  let piece = sortedBy(steps, ({ start }) => start);
  let isMinimal = true;

  function tryPiece(candidate: Step[]): boolean {
    const verdict = trials.judge(candidate);
    if (verdict.answer === 'stopped') isMinimal = false;
    if (verdict.answer !== 'no') return false;
    piece = candidate;
    notReached = verdict.notReached;
    return true;
  }

  /** Drops everything after the first end time that no linearization gets past. */
  function truncateTail(): void {
    const ends = distinct(sortedBy(piece.filter(isKnown), ({ end }) => end).map(({ end }) => end));
    const mayBePassed = (end: number) => trials.judge(beginning(piece, end)).answer !== 'no';
    piece = beginning(piece, notReached ?? at(ends, countWhile(ends.slice(0, -1), mayBePassed)));
  }

  /**
   * Reduces all but the last few steps to their effects. It starts by keeping few steps intact, because a small
   * counterexample is checked quickly.
   */
  function dropEarlyDemands(): void {
    for (let whole = WHOLE_FIRST; whole < piece.length; whole *= 4) {
      const early = piece.length - whole;
      const effects = piece.map((step, place) =>
        place < early && isKnown(step) && hasPrecondition(step) ? effectOf(step) : step,
      );
      if (tryPiece(withoutUnobserved(effects, 0, early))) return;
    }
  }

  function dropKeys(size: number): void {
    const used = keysOf(piece);
    for (const dropped of chunks(used, size))
      if (dropped.size < used.length) tryPiece(withoutKeys(piece, dropped));
  }

  function dropDemands(size: number): void {
    for (const unwanted of chunks(piece.filter(hasPrecondition), size)) {
      tryPiece(piece.map((step) => (unwanted.has(step) ? effectOf(step) : step)));
    }
  }

  function dropSteps(size: number): void {
    for (let from = 0; from < piece.length && !trials.isSpent(); ) {
      const smaller = withoutUnobserved(piece, from, from + size);
      if (smaller.length === piece.length || !tryPiece(smaller)) from += size;
    }
  }

  /**
   * Restores the preconditions that do not weaken the proof: without the last step, the others can still be linearized.
   */
  function restoreDemands(last: Step): void {
    const left = new Set(keysOf(piece));
    for (const step of piece.filter(isEffectOnly)) {
      const original = [originalOf(step)];
      const [{ ways } = step] = withoutKeys(
        original,
        new Set(keysOf(original).filter((key) => !left.has(key))),
      );
      const candidate = piece.map((each) => (each === step ? { ...step, ways } : each));
      if (canDoWithout(last, candidate)) piece = candidate;
    }
  }

  const originalOf = (step: Step) => originals.get(step.operation) ?? step;
  const isEffectOnly = (step: Step) => hasPrecondition(originalOf(step)) && !hasPrecondition(step);
  const canDoWithout = ({ operation }: Step, candidate: readonly Step[]) => {
    return trials.judge(candidate.filter((step) => step.operation !== operation)).answer === 'yes';
  };
  const lastToEnd = () => piece.filter(isKnown).reduce((last, step) => (step.end > last.end ? step : last));
  /** Number of things that can be removed. */
  const weigh = () => piece.length + piece.filter(hasPrecondition).length + keysOf(piece).length;

  if (notReached !== undefined || piece.length <= PREFIX_SEARCH_MAX) truncateTail();
  if (notReached !== undefined) dropEarlyDemands();
  for (let share = 1; ; share *= 4) {
    const before = weigh();
    // Only trials that are inconclusive in the last pass make minimality uncertain.
    isMinimal = true;
    const chunk = Math.ceil(piece.length / share);
    dropKeys(Math.ceil(keys / share));
    dropDemands(chunk);
    dropSteps(chunk);
    truncateTail();
    if (chunk === 1 && weigh() === before) break;
    isMinimal = false;
    if (trials.isSpent()) break;
  }
  const isLastToBlame = canDoWithout(lastToEnd(), piece);
  if (isLastToBlame) {
    restoreDemands(lastToEnd());
    // Restoring the preconditions of a step may make a read redundant.
    dropSteps(1);
  }
  const effectOnly = piece.filter(isEffectOnly).map(({ operation }) => operation);
  return { steps: piece, last: lastToEnd(), minimal: isMinimal, effectOnly, isLastToBlame };
}

function* chunks<T>(items: readonly T[], size: number): Generator<Set<T>> {
  for (let from = 0; from < items.length; from += size) yield new Set(items.slice(from, from + size));
}
