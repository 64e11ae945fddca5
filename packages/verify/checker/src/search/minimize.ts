/**
 * Shrinks a set of steps that cannot be linearized to a minimal counterexample. It tries the reductions of removal.ts,
 * first in large chunks and finally one by one, and keeps each one after which there is still no linearization. The
 * counterexample is therefore a proof on its own.
 *
 * A step is one operation, with its preconditions (what it must have read) and its effects (what it writes). It is
 * "known" if it was acknowledged (steps.ts). The reductions are: drop the end of the history, drop keys, drop the
 * preconditions of a write, and drop steps that no other step observes. A trial is one search of a reduced candidate;
 * it answers 'yes' (linearizable), 'no', or 'stopped' (out of budget).
 *
 * For example, of thousands of steps only three may be left, one after the other: put 1, put 2, and a get that returned
 * 1. That get is "to blame": without it, the others can be linearized.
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
  return new Minimizer(steps, keyCount, notReached, trials).run();
}

class Minimizer {
  /** The steps before any reduction, by the index of their operation. */
  private readonly originals: ReadonlyMap<number, Step>;
  /** The smallest counterexample so far, in start order. */
  private current: Step[];
  private isMinimal = true;

  constructor(
    steps: readonly Step[],
    private readonly keyCount: number,
    /** The earliest end time that no linearization of `current` gets past. Undefined if unknown. */
    private notReached: number | undefined,
    private readonly trials: TrialRunner,
  ) {
    this.originals = new Map(steps.map((step) => [step.operation, step]));
    this.current = sortedBy(steps, ({ start }) => start);
  }

  run(): Counterexample {
    if (this.notReached !== undefined || this.current.length <= PREFIX_SEARCH_MAX) this.truncateTail();
    if (this.notReached !== undefined) this.dropEarlyPreconditions();
    this.reduceInPasses();
    const isLastToBlame = this.isLinearizableWithout(this.lastToEnd(), this.current);
    if (isLastToBlame) {
      this.restorePreconditions(this.lastToEnd());
      // Restoring the preconditions of a step may make a read redundant.
      this.dropSteps(1);
    }
    const effectOnly = this.effectOnlySteps().map(({ operation }) => operation);
    return {
      steps: this.current,
      last: this.lastToEnd(),
      minimal: this.isMinimal,
      effectOnly,
      isLastToBlame,
    };
  }

  /**
   * Each pass splits the counterexample into more chunks than the one before, and tries to remove each chunk. Ends when
   * a pass with chunks of one step removes nothing, or when the budget is used up.
   */
  private reduceInPasses(): void {
    for (let chunkCount = 1; ; chunkCount *= 4) {
      const sizeBefore = this.size();
      // Only trials that are inconclusive in the last pass make minimality uncertain.
      this.isMinimal = true;
      const chunkSize = Math.ceil(this.current.length / chunkCount);
      this.dropKeys(Math.ceil(this.keyCount / chunkCount));
      this.dropPreconditions(chunkSize);
      this.dropSteps(chunkSize);
      this.truncateTail();
      if (chunkSize === 1 && this.size() === sizeBefore) return;
      this.isMinimal = false;
      if (this.trials.isExhausted()) return;
    }
  }

  /** Adopts the candidate and returns true if it still cannot be linearized. */
  private tryCandidate(candidate: Step[]): boolean {
    const verdict = this.trials.check(candidate);
    if (verdict.answer === 'stopped') this.isMinimal = false;
    if (verdict.answer !== 'no') return false;
    this.current = candidate;
    this.notReached = verdict.notReached;
    return true;
  }

  /** Drops everything after the first end time that no linearization gets past. */
  private truncateTail(): void {
    this.current = prefixThrough(this.current, this.notReached ?? this.findFirstFailingEnd());
  }

  /** Finds by binary search the first end time through which the steps cannot be linearized. */
  private findFirstFailingEnd(): number {
    const { current, trials } = this;
    const ends = distinct(sortedBy(current.filter(isKnown), ({ end }) => end).map(({ end }) => end));
    const mayPrefixBeLinearizable = (end: number) =>
      trials.check(prefixThrough(current, end)).answer !== 'no';
    // The last end time is already known to fail.
    return at(ends, countWhile(ends.slice(0, -1), mayPrefixBeLinearizable));
  }

  /**
   * Reduces all but the last few steps to their effects. It starts by keeping few steps intact, because a small
   * counterexample is checked quickly.
   */
  private dropEarlyPreconditions(): void {
    for (let intactCount = INITIAL_INTACT_STEPS; intactCount < this.current.length; intactCount *= 4) {
      const earlyCount = this.current.length - intactCount;
      const effects = this.current.map((step, index) =>
        index < earlyCount && isKnown(step) && hasPrecondition(step) ? effectOf(step) : step,
      );
      if (this.tryCandidate(withoutUnobserved(effects, 0, earlyCount))) return;
    }
  }

  private dropKeys(chunkSize: number): void {
    const usedKeys = keysOf(this.current);
    for (const dropped of chunks(usedKeys, chunkSize))
      if (dropped.size < usedKeys.length) this.tryCandidate(withoutKeys(this.current, dropped));
  }

  private dropPreconditions(chunkSize: number): void {
    for (const chunk of chunks(this.current.filter(hasPrecondition), chunkSize))
      this.tryCandidate(this.current.map((step) => (chunk.has(step) ? effectOf(step) : step)));
  }

  private dropSteps(chunkSize: number): void {
    let from = 0;
    while (from < this.current.length && !this.trials.isExhausted()) {
      const candidate = withoutUnobserved(this.current, from, from + chunkSize);
      const hasShrunk = candidate.length !== this.current.length && this.tryCandidate(candidate);
      // After a removal, later steps have moved into this chunk, so it is tried again.
      if (!hasShrunk) from += chunkSize;
    }
  }

  /**
   * Gives steps their original preconditions back, so that the report can show their real responses. A precondition is
   * restored only if `last` remains to blame: without `last`, the other steps can still be linearized.
   */
  private restorePreconditions(last: Step): void {
    const remainingKeys = new Set(keysOf(this.current));
    for (const step of this.effectOnlySteps()) {
      const original = this.originalOf(step);
      const droppedKeys = new Set(keysOf([original]).filter((key) => !remainingKeys.has(key)));
      // If the original touches none of the remaining keys, `step` stays as it is.
      const restored = withoutKeys([original], droppedKeys)[0] ?? step;
      // A step's `ways` hold its preconditions and effects.
      const candidate = this.current.map((each) => (each === step ? { ...step, ways: restored.ways } : each));
      if (this.isLinearizableWithout(last, candidate)) this.current = candidate;
    }
  }

  private originalOf(step: Step): Step {
    return this.originals.get(step.operation) ?? step;
  }

  /** The steps whose preconditions were dropped. */
  private effectOnlySteps(): Step[] {
    return this.current.filter((step) => hasPrecondition(this.originalOf(step)) && !hasPrecondition(step));
  }

  private isLinearizableWithout({ operation }: Step, steps: readonly Step[]): boolean {
    return this.trials.check(steps.filter((step) => step.operation !== operation)).answer === 'yes';
  }

  private lastToEnd(): Step {
    return this.current.filter(isKnown).reduce((last, step) => (step.end > last.end ? step : last));
  }

  /** The size of the counterexample: its steps, preconditions and keys. */
  private size(): number {
    const { current } = this;
    return current.length + current.filter(hasPrecondition).length + keysOf(current).length;
  }
}

function* chunks<T>(items: readonly T[], size: number): Generator<Set<T>> {
  for (let from = 0; from < items.length; from += size) yield new Set(items.slice(from, from + size));
}
