/**
 * Reduces steps that cannot be ordered to a few of them that cannot. It tries the removals of removal.ts, first
 * in large chunks and at last one by one, and keeps those after which there is still no order. So the piece is a
 * proof by itself.
 */
import { at, countWhile, distinct, sortedBy } from '../lists.js';
import { beginning, effectOf, hasDemand, withoutKeys, withoutUnnoticed } from './removal.js';
import type { Verdict } from './search.js';
import { isKnown, keysOf, type Step } from './steps.js';

export interface Piece {
  /** The steps in the order of their starts. */
  readonly steps: readonly Step[];
  /** The last step to end. */
  readonly last: Step;
  /** True when nothing can be removed. False when the budget ended before that was known. */
  readonly minimal: boolean;
  /** Operations of which only the effect is left, without any demand. */
  readonly effectOnly: readonly number[];
  /** True when the others can be ordered without the last one to end. False when that is not known. */
  readonly isLastToBlame: boolean;
}

/** Searches orders of pieces, within a budget for all of them together. */
export interface Trials {
  judge(steps: readonly Step[]): Verdict;
  isSpent(): boolean;
}

/** Finding the shortest beginning by halves takes many slow trials. So a longer piece is reduced first. */
const BEGINNING_MAX = 5_000;
/** Number of steps that are left whole in the first try. Each further try has four times as many. */
const WHOLE_FIRST = 16;

/** `keys` is the size of the group. `notReached` comes from the search that found no order for the steps. */
export function minimize(
  steps: readonly Step[],
  keys: number,
  notReached: number | undefined,
  trials: Trials,
): Piece {
  const originals = new Map(steps.map((step) => [step.operation, step]));
  let piece = sortedBy(steps, ({ start }) => start);
  let isSure = true;

  function tryPiece(candidate: Step[]): boolean {
    const verdict = trials.judge(candidate);
    if (verdict.answer === 'stopped') isSure = false;
    if (verdict.answer !== 'no') return false;
    piece = candidate;
    notReached = verdict.notReached;
    return true;
  }

  /** Drops what comes after the first end that no order gets past. */
  function cutEnd(): void {
    const ends = distinct(sortedBy(piece.filter(isKnown), ({ end }) => end).map(({ end }) => end));
    const mayBePassed = (end: number) => trials.judge(beginning(piece, end)).answer !== 'no';
    piece = beginning(piece, notReached ?? at(ends, countWhile(ends.slice(0, -1), mayBePassed)));
  }

  /** Reduces all but the last steps to their effects, beginning with few, because a small piece is judged quickly. */
  function dropEarlyDemands(): void {
    for (let whole = WHOLE_FIRST; whole < piece.length; whole *= 4) {
      const early = piece.length - whole;
      const effects = piece.map((step, place) =>
        place < early && isKnown(step) && hasDemand(step) ? effectOf(step) : step,
      );
      if (tryPiece(withoutUnnoticed(effects, 0, early))) return;
    }
  }

  function dropKeys(size: number): void {
    const used = keysOf(piece);
    for (const dropped of chunks(used, size))
      if (dropped.size < used.length) tryPiece(withoutKeys(piece, dropped));
  }

  function dropDemands(size: number): void {
    for (const unwanted of chunks(piece.filter(hasDemand), size)) {
      tryPiece(piece.map((step) => (unwanted.has(step) ? effectOf(step) : step)));
    }
  }

  function dropSteps(size: number): void {
    for (let from = 0; from < piece.length && !trials.isSpent(); ) {
      const smaller = withoutUnnoticed(piece, from, from + size);
      if (smaller.length === piece.length || !tryPiece(smaller)) from += size;
    }
  }

  /** Restores the demands that do not weaken the proof: without the last step, the others can still be ordered. */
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
  const isEffectOnly = (step: Step) => hasDemand(originalOf(step)) && !hasDemand(step);
  const canDoWithout = ({ operation }: Step, candidate: readonly Step[]) => {
    return trials.judge(candidate.filter((step) => step.operation !== operation)).answer === 'yes';
  };
  const lastToEnd = () => piece.filter(isKnown).reduce((last, step) => (step.end > last.end ? step : last));
  /** Number of things that can be removed. */
  const weigh = () => piece.length + piece.filter(hasDemand).length + keysOf(piece).length;

  if (notReached !== undefined || piece.length <= BEGINNING_MAX) cutEnd();
  if (notReached !== undefined) dropEarlyDemands();
  for (let share = 1; ; share *= 4) {
    const before = weigh();
    // Only questions that stay open in the last pass make the result uncertain.
    isSure = true;
    const chunk = Math.ceil(piece.length / share);
    dropKeys(Math.ceil(keys / share));
    dropDemands(chunk);
    dropSteps(chunk);
    cutEnd();
    if (chunk === 1 && weigh() === before) break;
    isSure = false;
    if (trials.isSpent()) break;
  }
  const isLastToBlame = canDoWithout(lastToEnd(), piece);
  if (isLastToBlame) {
    restoreDemands(lastToEnd());
    // A step that has its demands again may make a read superfluous.
    dropSteps(1);
  }
  const effectOnly = piece.filter(isEffectOnly).map(({ operation }) => operation);
  return { steps: piece, last: lastToEnd(), minimal: isSure, effectOnly, isLastToBlame };
}

function* chunks<T>(items: readonly T[], size: number): Generator<Set<T>> {
  for (let from = 0; from < items.length; from += size) yield new Set(items.slice(from, from + size));
}
