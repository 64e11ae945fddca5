/**
 * Makes the steps of a register easier to search. Values that no step compares with cannot be told apart, so they
 * all become one. And the times of steps are narrowed where a value can have only one source. If a single step
 * can have set a value that other steps demand, then:
 *
 * - The source took effect before each of them, even if its outcome is unknown. So it ends when the first of
 *   them ends.
 * - None of them took effect before the source. So they start when it starts.
 * - At most one of them can set another value, and it comes last.
 * - The value is present from the first end among all these steps until the last start. Any step that shows
 *   another value comes before or after that time (the zones of Gibbons and Korach, Testing Shared Memories,
 *   1997).
 *
 * The narrowed steps can be ordered exactly when the original ones can. Most histories write each value once,
 * and then little is left to search.
 */
import type { Value } from '../history/operation.js';
import { at, countWhile, least, most, obtain, sortedBy } from '../lists.js';
import { changes, isKnown, makeMove, type Move, type Step } from './steps.js';

/** Limits how often a value is looked at again, on average. More would do no harm. */
const LOOKS_PER_STEP = 20;
/** Stands for all values that no step compares with. Half a surrogate pair is no value (text.ts). */
const UNSEEN = '\ud800';

/** A step whose times are being narrowed. */
interface Span {
  readonly step: Step;
  readonly move: Move;
  start: number;
  end: number;
}

interface Place {
  readonly value: Value;
  readonly sources: Span[];
  /** Steps that surely took effect and demand the value. */
  readonly demanders: Span[];
}

/** Returns the simpler steps, or undefined when they cannot be ordered. */
export function tighten(steps: readonly Step[], initial: Value): readonly Step[] | undefined {
  const spans = steps.map((step) => ({
    step,
    move: at(at(step.ways, 0), 0),
    start: step.start,
    end: step.end,
  }));
  if (spans.some(({ move }) => move.appends !== undefined)) return steps;
  if (!narrowAll(spans, initial)) return undefined;
  const compared = new Set(
    spans.map(({ move }) => (move.requires === undefined ? move.excludes : move.requires)),
  );
  const hasExclusions = spans.some(({ move }) => move.excludes !== undefined);
  const simpler: Step[] = [];
  for (const { step, move, start, end } of spans) {
    const isUnseen = move.sets !== undefined && !compared.has(move.sets);
    // No step could notice such an open step.
    if (isUnseen && end === Infinity && !hasExclusions) continue;
    const ways = isUnseen ? [[makeMove(0, { ...move, sets: UNSEEN })]] : step.ways;
    simpler.push({ start, end, operation: step.operation, revision: step.revision, ways });
  }
  return simpler;
}

/** Narrows the spans. Returns false when they cannot be ordered. */
function narrowAll(spans: readonly Span[], initial: Value): boolean {
  const byStart = sortedBy(spans, ({ start }) => start);
  const byEnd = sortedBy(spans.filter(isKnown), ({ end }) => end);
  const places = new Map<Value, Place>();
  const placeOf = (value: Value) =>
    obtain(places, value, (): Place => ({ value, sources: [], demanders: [] }));
  for (const span of spans) {
    const { sets, requires } = span.move;
    if (sets !== undefined && changes(span.move)) placeOf(sets).sources.push(span);
    if (requires !== undefined && isKnown(span)) placeOf(requires).demanders.push(span);
  }
  const waiting = new Set(places.values());
  let isPossible = true;

  /** Limits a span to the time from `start` to `end`, and marks the values that this concerns. */
  function limit(span: Span, start: number, end: number): void {
    if (start <= span.start && span.end <= end) return;
    const { requires, sets } = span.move;
    const isNowKnown = !isKnown(span) && end < Infinity;
    if (isNowKnown && requires !== undefined && requires !== sets) placeOf(requires).demanders.push(span);
    span.start = Math.max(span.start, start);
    span.end = Math.min(span.end, end);
    for (const value of [requires, sets]) if (value !== undefined) waiting.add(placeOf(value));
    if (span.start > span.end) isPossible = false;
  }

  /** Narrows the steps around a value that has one source. No `source`: the key begins with it. */
  function narrow({ value, sources: [source], demanders }: Place): void {
    if (source !== undefined) {
      limit(
        source,
        -Infinity,
        least(demanders, ({ end }) => end),
      );
      for (const span of demanders) limit(span, source.start, Infinity);
    }
    const [swap, second] = demanders.filter(({ move }) => changes(move));
    if (second !== undefined) isPossible = false;
    const to = most(demanders, ({ start }) => start);
    if (swap !== undefined) {
      limit(swap, to, Infinity);
      for (const span of demanders) limit(span, -Infinity, swap.end);
    }
    // The value is present from `from` to `to`. Steps that show another one move out of that time.
    const from = source?.end ?? -Infinity;
    const isInTheWay = ({ move }: Span, time: number) => from < time && time < to && showsOther(move, value);
    for (const span of between(byStart, 'start', from, to))
      if (isInTheWay(span, span.start)) limit(span, to, Infinity);
    for (const span of between(byEnd, 'end', from, to))
      if (isInTheWay(span, span.end)) limit(span, -Infinity, from);
  }

  let looks = LOOKS_PER_STEP * spans.length;
  for (const place of waiting) {
    if (looks-- === 0 || !isPossible) break;
    waiting.delete(place);
    if (place.demanders.length === 0) continue;
    const origins = place.sources.length + Number(place.value === initial);
    if (origins === 0) return false;
    if (origins === 1) narrow(place);
  }
  return isPossible;
}

/** Of spans that are sorted by their original starts or ends, those that have it between two times. */
function between(sorted: readonly Span[], side: 'start' | 'end', from: number, to: number): readonly Span[] {
  if (from >= to) return [];
  return sorted.slice(
    countWhile(sorted, ({ step }) => step[side] <= from),
    countWhile(sorted, ({ step }) => step[side] < to),
  );
}

/**
 * True when the move shows that another value was present just before or after it, and `value` at neither
 * time.
 */
function showsOther({ requires, excludes, sets }: Move, value: Value): boolean {
  if (requires === value || sets === value) return false;
  return requires !== undefined || sets !== undefined || excludes === value;
}
