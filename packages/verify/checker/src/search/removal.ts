/**
 * Shrinks a counterexample: a list of steps that the checker has found not to be linearizable. Each function here
 * removes steps, or parts of steps, so that the report shows only what matters. Every such reduction is sound: if the
 * remaining steps cannot be linearized, neither could the original ones.
 *
 * A step is one operation: known if it was acknowledged, open if its outcome is unknown. Its ways are its possible
 * executions, each a sequence of elementary checks and writes called moves (steps.ts). A move's precondition is
 * `requires` (the value equals this), `excludes` (it differs from this) or `tally` (a number of transaction compares
 * hold). Its effect is `sets`, `appends` or `adds`. A `KeyAccess` sums up the moves of one way on one key.
 *
 * For example, a compare-and-swap from "a" to "b" has one way with the one move `{ requires: 'a', sets: 'b' }`.
 */
import type { Value } from '../history/operation.js';
import { at, countWhile, groupBy, suffixMinima, prefixMaxima, getOrCreate, sortedBy } from '../lists.js';
import {
  changes,
  changesAnything,
  isKnown,
  keysOfMove,
  makeMove,
  type Move,
  type Step,
  type TimeInterval,
  type KeyAccess,
  accessesOf,
  writes,
} from './steps.js';

/** The maximum number of values that are searched for an appended string. Searching more would be slow. */
const SEARCHED_VALUES_MAX = 1_000;

/**
 * Returns the steps that started by `end`. Those that had not ended by then become open, or are dropped if they change
 * nothing. A history is linearizable only if each of its prefixes is.
 */
export function prefixThrough(steps: readonly Step[], end: number): Step[] {
  return steps
    .filter((step) => step.start <= end && (step.end <= end || changesAnything(step)))
    .map((step) => (step.end <= end ? step : { ...step, end: Infinity }));
}

/** True if the step is a conditional write: it writes only if its precondition holds. */
export function hasPrecondition({ ways }: Step): boolean {
  // A step with several ways (a transaction whose branch is unknown) is never reduced to its effect.
  if (ways.length > 1) return false;
  const [way = []] = ways;
  return way.some(isConditional) && way.some(writes);
}

function isConditional({ requires, excludes, tally, adds, sets }: Move): boolean {
  // With `adds`, `sets` is the sum that the client saw, which is a condition on the previous value.
  const checksSum = (adds && sets) !== undefined;
  return requires !== undefined || excludes !== undefined || tally !== undefined || checksSum;
}

/**
 * Returns the step with its effects but without its preconditions. A linearization that satisfies a precondition is
 * also valid without it.
 */
export function effectOf(step: Step): Step {
  const ways = step.ways.map((way) => {
    return way
      .filter(writes)
      .map(({ key, sets, appends, adds }) =>
        makeMove(key, sets === undefined ? { appends, adds } : { sets }),
      );
  });
  return { ...step, ways };
}

/**
 * Returns the steps without the moves that involve the `dropped` keys. Once it is known which branch a transaction
 * took, what happens to one key has no influence on another. Where the branch is unknown, both are allowed after the
 * removal.
 */
export function withoutKeys(steps: readonly Step[], dropped: ReadonlySet<number>): Step[] {
  return steps.flatMap((step) => {
    const ways = step.ways.map((way) =>
      way.filter((move) => !keysOfMove(move).some((key) => dropped.has(key))),
    );
    return ways.some((way) => way.length > 0) ? { ...step, ways } : [];
  });
}

/**
 * Removes the steps between indices `from` and `to` that change nothing, or whose changes no step can observe. `steps`
 * must be in start order. The last write of each value is kept regardless, so that a person reading the counterexample
 * can see where the value came from and that it was overwritten.
 */
export function withoutUnobserved(steps: readonly Step[], from: number, to: number): Step[] {
  const remaining = new Set(
    steps.filter((step, index) => index < from || index >= to || changesAnything(step)),
  );
  const byKey = groupBy([...remaining].flatMap(accessesOf), ({ key }) => key);
  const observersByKey = new Map<number, KeyObservers>();
  const observersOf = (key: number): KeyObservers =>
    getOrCreate(observersByKey, key, () => new KeyObservers(byKey.get(key) ?? []));
  const isObserved = (access: KeyAccess): boolean =>
    changes(access) && observersOf(access.key).mayObserve(access, remaining);
  // Iterate in start order: the removal of a step relies on steps that start after it ended, and those are still
  // present.
  for (const step of steps.slice(from, to))
    if (remaining.has(step) && !accessesOf(step).some(isObserved)) remaining.delete(step);
  return [...remaining];
}

/** Determines which accesses to one key could observe a write, and which writes may have hidden it from them. */
class KeyObservers {
  /** The accesses that require each value. */
  private readonly readersByValue = new Map<Value, IntervalSet>();
  /** Accesses that can distinguish values without requiring a specific one, such as a compare with `!=`. */
  private readonly observers: IntervalSet;
  /** True if every append must be assumed to be observed: a value is inspected, or too many values are read. */
  private readonly observesAnyAppend: boolean;
  /** The accesses that set each value, ordered by end time. */
  private readonly sourcesByValue: Map<Value, KeyAccess[]>;
  /** Accesses that definitely set a value. */
  private readonly knownWrites: IntervalSet;

  constructor(accesses: readonly KeyAccess[]) {
    for (const [value, group] of groupBy(accesses, (access) => access.requires))
      this.readersByValue.set(value, new IntervalSet(group));
    this.observers = new IntervalSet(
      accesses.filter(({ inspectsValue, appends }) => inspectsValue || appends !== undefined),
    );
    this.observesAnyAppend =
      accesses.some(({ inspectsValue }) => inspectsValue) || this.readersByValue.size > SEARCHED_VALUES_MAX;
    this.sourcesByValue = groupBy(
      sortedBy(accesses.filter(changes), ({ end }) => end),
      ({ sets }) => sets,
    );
    this.knownWrites = new IntervalSet(
      accesses.filter((access) => access.sets !== undefined && isKnown(access)),
    );
  }

  /** True if any step could observe that a write took effect. Conservative: returns true when in doubt. */
  mayObserve(write: KeyAccess, remaining: ReadonlySet<Step>): boolean {
    const { start, end, sets, appends = '' } = write;
    if (sets === undefined) return this.mayObserveComputedValue(appends);
    // Steps that start after this time cannot read the written value, because another write has completed since.
    const overwrittenBy = this.knownWrites.firstEndAfter(end);
    if (this.observers.countBetween(start, overwrittenBy) > 0) return true;
    const readers = this.readersByValue.get(sets);
    if (readers === undefined) return false;
    if (readers.countBetween(start, overwrittenBy) !== 0) return true;
    if (readers.countAfter(overwrittenBy) === 0) return false;
    // The remaining readers of the value all start after it was overwritten. Keep the write so that the report shows
    // where the value came from, unless another write can show that.
    return !this.hasLaterSource(write, sets, readers.firstEndAfter(overwrittenBy), remaining);
  }

  /**
   * Like mayObserve(), for a write whose result depends on the previous value. `appended` is the appended text, or ''
   * for any other computed value, such as a sum.
   */
  private mayObserveComputedValue(appended: string): boolean {
    if (appended === '' || this.observesAnyAppend) return true;
    // Every later read contains the appended text until the value is overwritten. If none does, the append can go.
    return [...this.readersByValue.keys()].some((value) => value?.includes(appended));
  }

  /** True if another remaining step writes `value`, ends no earlier than `write`, and starts by `startsBy`. */
  private hasLaterSource(
    write: KeyAccess,
    value: Value,
    startsBy: number,
    remaining: ReadonlySet<Step>,
  ): boolean {
    const sources = this.sourcesByValue.get(value) ?? [];
    // The sources are ordered by end time, so search backward until they end too early.
    for (let i = sources.length - 1; i >= 0; i--) {
      const { step, start, end } = at(sources, i);
      if (end < write.end) return false;
      if (step !== write.step && remaining.has(step) && start <= startsBy) return true;
    }
    return false;
  }
}

/** A set of time intervals, sorted for fast queries. Histories are long and queries are frequent. */
export class IntervalSet {
  private readonly byStart: readonly TimeInterval[];
  private readonly byEnd: readonly TimeInterval[];
  /** For each index in start order, the earliest end from that index on. */
  private readonly firstEnds: readonly number[];
  /** For each index in end order, the latest start up to that index. */
  private readonly lastStarts: readonly number[];

  constructor(intervals: readonly TimeInterval[]) {
    this.byStart = sortedBy(intervals, ({ start }) => start);
    this.byEnd = sortedBy(intervals, ({ end }) => end);
    this.firstEnds = suffixMinima(this.byStart.map(({ end }) => end));
    this.lastStarts = prefixMaxima(this.byEnd.map(({ start }) => start));
  }

  /** How many start after `time`. */
  countAfter(time: number): number {
    return this.byStart.length - this.countStartedBy(time);
  }

  /** How many overlap the interval from `from` to the later time `to`. */
  countBetween(from: number, to: number): number {
    return this.countStartedBy(to) - this.countEndedBefore(from);
  }

  /** The earliest end of those that start after `time`, or Infinity. */
  firstEndAfter(time: number): number {
    return this.firstEnds[this.countStartedBy(time)] ?? Infinity;
  }

  /** The latest start among those that ended before `time`. */
  lastStartBefore(time: number): number | undefined {
    return this.lastStarts[this.countEndedBefore(time) - 1];
  }

  private countStartedBy(time: number): number {
    return countWhile(this.byStart, ({ start }) => start <= time);
  }

  private countEndedBefore(time: number): number {
    return countWhile(this.byEnd, ({ end }) => end < time);
  }
}
