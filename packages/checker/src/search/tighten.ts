/**
 * Preprocesses the steps (operations, see steps.ts) of a register, which is a single key, to make the linearizability
 * search cheaper. A step "requires" a value if it must have found that value, as a get that returned it. A "source" of
 * a value is a step that sets it. An open step has an unknown outcome, and its end is Infinity.
 *
 * Values that no step compares against are indistinguishable, so they are merged into one. And the time intervals of
 * steps are narrowed. If a value has only one source, and other steps (its readers) require it, then:
 *
 * - The source took effect before each reader, even if its outcome is unknown. So it ends when the first reader ends.
 * - No reader took effect before the source. So no reader starts before the source starts.
 * - At most one reader can set a different value (a swap), and it comes last.
 * - The value is present from the first end among all these steps until the last start. Any step that shows a different
 *   value comes before or after that interval (the zones of Gibbons and Korach, Testing Shared Memories, 1997).
 *
 * The narrowed steps can be linearized exactly when the original ones can. Most histories write each value once, which
 * leaves little to search.
 */
import type { Value } from '../history/operation.js';
import { at, countWhile, minOf, maxOf, getOrCreate, sortedBy } from '../lists.js';
import { changes, isKnown, makeMove, type Move, type Step } from './steps.js';

/** Bounds the work: narrowing stops after this many visits of a value per step. Stopping early is always sound. */
const VISITS_PER_STEP = 20;
/** Represents all values that no step compares against. A lone surrogate is never a real value (text.ts). */
const UNOBSERVED = '\ud800';

/** A step whose times are being narrowed. */
interface Span {
  readonly step: Step;
  readonly move: Move;
  start: number;
  end: number;
}

interface ValueSpans {
  readonly value: Value;
  readonly sources: Span[];
  /** Steps that definitely took effect and require the value. */
  readonly readers: Span[];
}

/** Returns the simplified steps, or undefined if they cannot be linearized. */
export function tighten(steps: readonly Step[], initial: Value): readonly Step[] | undefined {
  const spans = steps.map((step) => ({
    step,
    move: at(at(step.ways, 0), 0),
    start: step.start,
    end: step.end,
  }));
  // Appends create values that no step names, so sources cannot be counted.
  if (spans.some(({ move }) => move.appends !== undefined)) return steps;
  if (!narrowAll(spans, initial)) return undefined;
  const compared = new Set(
    spans.map(({ move }) => (move.requires === undefined ? move.excludes : move.requires)),
  );
  const hasExclusions = spans.some(({ move }) => move.excludes !== undefined);
  const simpler: Step[] = [];
  for (const { step, move, start, end } of spans) {
    const isUnseen = move.sets !== undefined && !compared.has(move.sets);
    // An open write of a value that no step compares against can be omitted, unless some step requires that the key
    // does not have a certain value (`excludes`): the write could explain that.
    if (isUnseen && end === Infinity && !hasExclusions) continue;
    const ways = isUnseen ? [[makeMove(0, { ...move, sets: UNOBSERVED })]] : step.ways;
    simpler.push({ start, end, operation: step.operation, revision: step.revision, ways });
  }
  return simpler;
}

/** Narrows the spans. Returns false if they cannot be linearized. */
function narrowAll(spans: readonly Span[], initial: Value): boolean {
  const byStart = sortedBy(spans, ({ start }) => start);
  const byEnd = sortedBy(spans.filter(isKnown), ({ end }) => end);
  const spansByValue = new Map<Value, ValueSpans>();
  const spansOf = (value: Value) =>
    getOrCreate(spansByValue, value, (): ValueSpans => ({ value, sources: [], readers: [] }));
  for (const span of spans) {
    const { sets, requires } = span.move;
    if (sets !== undefined && changes(span.move)) spansOf(sets).sources.push(span);
    if (requires !== undefined && isKnown(span)) spansOf(requires).readers.push(span);
  }
  // A work list of values to visit. clampSpan() adds to it while the loop below iterates.
  const waiting = new Set(spansByValue.values());
  let isPossible = true;

  /** Clamps a span to the interval from `start` to `end`, and queues the affected values for another visit. */
  function clampSpan(span: Span, start: number, end: number): void {
    if (start <= span.start && span.end <= end) return;
    const { requires, sets } = span.move;
    // An open step that gets an end has definitely taken effect, so its precondition now counts.
    const isNowKnown = !isKnown(span) && end < Infinity;
    if (isNowKnown && requires !== undefined && requires !== sets) spansOf(requires).readers.push(span);
    span.start = Math.max(span.start, start);
    span.end = Math.min(span.end, end);
    for (const value of [requires, sets]) if (value !== undefined) waiting.add(spansOf(value));
    if (span.start > span.end) isPossible = false;
  }

  /** Narrows the steps around a value that has one source. If `source` is undefined, it is the key's initial value. */
  function narrow({ value, sources: [source], readers }: ValueSpans): void {
    if (source !== undefined) {
      clampSpan(
        source,
        -Infinity,
        minOf(readers, ({ end }) => end),
      );
      for (const span of readers) clampSpan(span, source.start, Infinity);
    }
    const [swap, second] = readers.filter(({ move }) => changes(move));
    if (second !== undefined) isPossible = false;
    const to = maxOf(readers, ({ start }) => start);
    if (swap !== undefined) {
      clampSpan(swap, to, Infinity);
      for (const span of readers) clampSpan(span, -Infinity, swap.end);
    }
    // The value is present from `from` to `to`. A step that shows another value is moved out of that interval.
    const from = source?.end ?? -Infinity;
    const conflicts = ({ move }: Span, time: number) => from < time && time < to && showsOther(move, value);
    for (const span of between(byStart, 'start', from, to))
      if (conflicts(span, span.start)) clampSpan(span, to, Infinity);
    for (const span of between(byEnd, 'end', from, to))
      if (conflicts(span, span.end)) clampSpan(span, -Infinity, from);
  }

  let visitsLeft = VISITS_PER_STEP * spans.length;
  for (const valueSpans of waiting) {
    if (visitsLeft-- === 0 || !isPossible) break;
    waiting.delete(valueSpans);
    if (valueSpans.readers.length === 0) continue;
    const origins = valueSpans.sources.length + Number(valueSpans.value === initial);
    if (origins === 0) return false;
    if (origins === 1) narrow(valueSpans);
  }
  return isPossible;
}

/**
 * Given spans sorted by their original start or end, returns those for which that time lies between `from` and `to`.
 */
function between(sorted: readonly Span[], side: 'start' | 'end', from: number, to: number): readonly Span[] {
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
function showsOther({ requires, excludes, sets }: Move, value: Value): boolean {
  if (requires === value || sets === value) return false;
  return requires !== undefined || sets !== undefined || excludes === value;
}
