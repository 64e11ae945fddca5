/**
 * Simplifies the history of a register (a single key) before the linearizability search, to make the search cheaper.
 * The simplified history can be linearized exactly when the original one can.
 *
 * Terms (steps.ts has the types):
 * - A step is one operation, with the times of its invocation (`start`) and its response (`end`). It is "known" if it
 *   was acknowledged. It is "open" if its outcome is indeterminate, and its end is then Infinity.
 * - In a register, a step consists of one `Move`: a precondition on the key's value, and a write. Both are optional.
 *   The value must equal `requires` (as for a get that returned it) or differ from `excludes` (as for a failed
 *   compare-and-swap). The write `sets` a value or `appends` to it.
 * - A "source" of a value is a step that sets it. A "reader" of a value is a known step that requires it. A "swap" is a
 *   reader that sets a different value: a successful compare-and-swap.
 *
 * There are two simplifications. First, values that no step compares against are indistinguishable, so they are merged
 * into one. Second, the time interval in which each step can have taken effect is narrowed. If a value has readers and
 * only one source, then:
 *
 * - The source took effect before each reader, even if its outcome is unknown. So it ends when the first reader ends.
 * - No reader took effect before the source. So no reader starts before the source starts.
 * - At most one reader can be a swap, and it comes last.
 * - The value is present from the first end among all these steps until the last start. Any step that shows a different
 *   value comes before or after that interval (the zones of Gibbons and Korach, Testing Shared Memories, 1997).
 *
 * For example, put(A) runs from time 0 to 10, and gets that return A run from 2 to 3 and from 8 to 9. The put must have
 * taken effect by 3, and A was present from 3 to 8. So a put(B) that runs from 5 to 12 took effect at 8 or later.
 *
 * Most histories write each value once, which leaves little to search.
 */
import type { Value } from '../history/operation.js';
import { at, countWhile, minOf, maxOf, getOrCreate, sortedBy } from '../lists.js';
import { changes, isKnown, makeMove, type Move, type Step } from './steps.js';

/** Narrowing stops after (this many × the number of steps) visits to values. Stopping early is always sound. */
const VISITS_PER_STEP = 20;
/**
 * Represents all values that no step compares against. This lone UTF-16 surrogate is never a real value
 * (history/text.ts).
 */
const UNOBSERVED = '\ud800';
/** Moves refer to keys by index, and a register has only one. */
const ONLY_KEY_INDEX = 0;

/** A step, its only move, and its time interval as narrowed so far. `step` keeps the original times. */
interface NarrowedStep {
  readonly step: Step;
  readonly move: Move;
  start: number;
  end: number;
}

/** The steps that involve one value. */
interface StepsOfValue {
  readonly value: Value;
  /** Steps that set the value, whether known or open. */
  readonly sources: NarrowedStep[];
  /** Steps that definitely took effect and require the value. */
  readonly readers: NarrowedStep[];
}

/** Returns the simplified steps, or undefined if they cannot be linearized. `initial` is the key's first value. */
export function tighten(steps: readonly Step[], initial: Value): readonly Step[] | undefined {
  // `ways` lists a step's alternative executions, each a list of moves. A register's step has one way with one move.
  const narrowedSteps = steps.map((step) => ({
    step,
    move: at(at(step.ways, 0), 0),
    start: step.start,
    end: step.end,
  }));
  // Appends create values that no step names, so sources cannot be counted.
  if (narrowedSteps.some(({ move }) => move.appends !== undefined)) return steps;
  if (!narrowAll(narrowedSteps, initial)) return undefined;
  const comparedValues = new Set(
    narrowedSteps.map(({ move }) => (move.requires === undefined ? move.excludes : move.requires)),
  );
  const hasExclusions = narrowedSteps.some(({ move }) => move.excludes !== undefined);
  const simplified: Step[] = [];
  for (const { step, move, start, end } of narrowedSteps) {
    const setsUnobservedValue = move.sets !== undefined && !comparedValues.has(move.sets);
    // An open write of a value that no step compares against can be omitted, unless some step requires that the key
    // does not have a certain value (`excludes`): the write could explain that.
    if (setsUnobservedValue && end === Infinity && !hasExclusions) continue;
    const ways = setsUnobservedValue
      ? [[makeMove(ONLY_KEY_INDEX, { ...move, sets: UNOBSERVED })]]
      : step.ways;
    simplified.push({ start, end, operation: step.operation, revision: step.revision, ways });
  }
  return simplified;
}

/** Narrows the intervals in place. Returns false if that proves that the steps cannot be linearized. */
function narrowAll(narrowedSteps: readonly NarrowedStep[], initial: Value): boolean {
  const byStart = sortedBy(narrowedSteps, ({ start }) => start);
  const byEnd = sortedBy(narrowedSteps.filter(isKnown), ({ end }) => end);
  const stepsByValue = new Map<Value, StepsOfValue>();
  const stepsOf = (value: Value) =>
    getOrCreate(stepsByValue, value, (): StepsOfValue => ({ value, sources: [], readers: [] }));
  for (const narrowed of narrowedSteps) {
    const { sets, requires } = narrowed.move;
    if (sets !== undefined && changes(narrowed.move)) stepsOf(sets).sources.push(narrowed);
    if (requires !== undefined && isKnown(narrowed)) stepsOf(requires).readers.push(narrowed);
  }
  // A work list of values to visit. clampInterval() adds to it while the loop below iterates.
  const valuesToVisit = new Set(stepsByValue.values());
  let mayBeLinearizable = true;

  /**
   * Intersects a step's interval with the one from `start` to `end`, and queues the affected values for another visit.
   */
  function clampInterval(narrowed: NarrowedStep, start: number, end: number): void {
    if (start <= narrowed.start && narrowed.end <= end) return;
    const { requires, sets } = narrowed.move;
    // An open step that gets an end has definitely taken effect, so its precondition now counts.
    const isNowKnown = !isKnown(narrowed) && end < Infinity;
    if (isNowKnown && requires !== undefined && requires !== sets) stepsOf(requires).readers.push(narrowed);
    narrowed.start = Math.max(narrowed.start, start);
    narrowed.end = Math.min(narrowed.end, end);
    for (const value of [requires, sets]) if (value !== undefined) valuesToVisit.add(stepsOf(value));
    if (narrowed.start > narrowed.end) mayBeLinearizable = false;
  }

  function mustEndBy(narrowed: NarrowedStep, time: number): void {
    clampInterval(narrowed, -Infinity, time);
  }

  function mustStartFrom(narrowed: NarrowedStep, time: number): void {
    clampInterval(narrowed, time, Infinity);
  }

  /** Narrows the steps around a value that has one source. If `source` is undefined, it is the key's initial value. */
  function narrowAroundValue({ value, sources: [source], readers }: StepsOfValue): void {
    // The source comes before every reader.
    if (source !== undefined) {
      const firstReaderEnd = minOf(readers, ({ end }) => end);
      mustEndBy(source, firstReaderEnd);
      for (const reader of readers) mustStartFrom(reader, source.start);
    }
    // A swap replaces the value, so there can be only one, and it comes after every other reader.
    const [swap, secondSwap] = readers.filter(({ move }) => changes(move));
    if (secondSwap !== undefined) mayBeLinearizable = false;
    const lastReaderStart = maxOf(readers, ({ start }) => start);
    if (swap !== undefined) {
      mustStartFrom(swap, lastReaderStart);
      for (const reader of readers) mustEndBy(reader, swap.end);
    }
    excludeOtherValues(value, source?.end ?? -Infinity, lastReaderStart);
  }

  /**
   * The key holds `value` from `presentFrom` to `presentUntil`, so no step that shows another value took effect then.
   * If such a step starts in that interval, it took effect after it. If it ends there, it took effect before it.
   */
  function excludeOtherValues(value: Value, presentFrom: number, presentUntil: number): void {
    const conflicts = ({ move }: NarrowedStep, time: number) =>
      presentFrom < time && time < presentUntil && showsOtherValue(move, value);
    for (const narrowed of stepsBetween(byStart, 'start', presentFrom, presentUntil))
      if (conflicts(narrowed, narrowed.start)) mustStartFrom(narrowed, presentUntil);
    for (const narrowed of stepsBetween(byEnd, 'end', presentFrom, presentUntil))
      if (conflicts(narrowed, narrowed.end)) mustEndBy(narrowed, presentFrom);
  }

  let visitsLeft = VISITS_PER_STEP * narrowedSteps.length;
  for (const stepsOfValue of valuesToVisit) {
    if (visitsLeft-- === 0 || !mayBeLinearizable) break;
    valuesToVisit.delete(stepsOfValue);
    if (stepsOfValue.readers.length === 0) continue;
    // The key's initial value counts as one source.
    const sourceCount = stepsOfValue.sources.length + Number(stepsOfValue.value === initial);
    if (sourceCount === 0) return false;
    if (sourceCount === 1) narrowAroundValue(stepsOfValue);
  }
  return mayBeLinearizable;
}

/**
 * Given steps sorted by their original start or end (`side`), returns those for which that time lies strictly between
 * `from` and `to`.
 */
function stepsBetween(
  sorted: readonly NarrowedStep[],
  side: 'start' | 'end',
  from: number,
  to: number,
): readonly NarrowedStep[] {
  if (from >= to) return [];
  return sorted.slice(
    countWhile(sorted, ({ step }) => step[side] <= from),
    countWhile(sorted, ({ step }) => step[side] < to),
  );
}

/**
 * True if the move proves that the key had a value other than `value` just before or after it, and neither requires nor
 * sets `value`.
 */
function showsOtherValue({ requires, excludes, sets }: Move, value: Value): boolean {
  if (requires === value || sets === value) return false;
  return requires !== undefined || sets !== undefined || excludes === value;
}
