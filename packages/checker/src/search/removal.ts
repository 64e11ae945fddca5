/**
 * What can be left out of steps that cannot be ordered, so that the rest still proves it. Every removal is sound:
 * if the rest cannot be ordered, the steps before the removal could not be ordered either.
 */
import type { Value } from '../history/operation.js';
import { countWhile, groupBy, leastFrom, mostUpTo, obtain, sortedBy } from '../lists.js';
import {
  changes,
  changesAnything,
  isKnown,
  keysOfMove,
  makeMove,
  type Step,
  type Timed,
  type Use,
  usesOf,
  writes,
} from './steps.js';

/** An append is looked for in at most this many values; searching more would take long. */
const DEMANDED_MAX = 1_000;

/**
 * The steps that began by `end`. Those that had not ended then become open, or are left out if they change
 * nothing. A history is linearizable only if each of its beginnings is.
 */
export function beginning(steps: readonly Step[], end: number): Step[] {
  return steps
    .filter((step) => step.start <= end && (step.end <= end || changesAnything(step)))
    .map((step) => (step.end <= end ? step : { ...step, end: Infinity }));
}

/** True when the step writes something, but only if it finds what it demands. */
export function hasDemand({ ways: [way = [], other] }: Step): boolean {
  const demands = way.some(({ requires, excludes, tally, adds, sets }) => {
    return requires !== undefined || excludes !== undefined || (tally ?? (adds && sets)) !== undefined;
  });
  return demands && other === undefined && way.some(writes);
}

/** The step with its effects but without its demands. An order that meets a demand is also one without it. */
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
 * The steps without the moves that concern the `dropped` keys. What happens on one key decides nothing on
 * another, once it is known which branch a transaction took. Where that is not known, both are allowed after the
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
 * The steps without those between places `from` and `to` that change nothing, or whose changes no step can
 * notice. `steps` are in order of their starts. The last write of each value stays even then: readers of the
 * piece want to see where the value came from, and that it was overwritten.
 */
export function withoutUnnoticed(steps: readonly Step[], from: number, to: number): Step[] {
  const left = new Set(steps.filter((step, place) => place < from || place >= to || changesAnything(step)));
  const byKey = groupBy([...left].flatMap(usesOf), ({ key }) => key);
  const witnesses = new Map<number, Witnesses>();
  const isNoticed = (use: Use) => {
    return (
      changes(use) &&
      obtain(witnesses, use.key, () => new Witnesses(byKey.get(use.key) ?? [])).mayNotice(use, left)
    );
  };
  // In order of starts. The removal of a step relies on steps that start after it ended, and those are still
  // there.
  for (const step of steps.slice(from, to))
    if (left.has(step) && !usesOf(step).some(isNoticed)) left.delete(step);
  return [...left];
}

/** Knows which uses of one key could notice a write, and what may have hidden the write from them. */
class Witnesses {
  /** By value, the uses that demand it. */
  private readonly demanding = new Map<Value, Spans>();
  /** Uses that can tell one value from another without demanding it. */
  private readonly onlookers: Spans;
  private readonly noticesAnyAppend: boolean;
  /** By value, the uses that set it, in order of their ends. */
  private readonly sources: Map<Value, Use[]>;
  /** Uses that surely set a value. */
  private readonly setters: Spans;

  constructor(uses: readonly Use[]) {
    for (const [value, group] of groupBy(uses, (use) => use.requires))
      this.demanding.set(value, new Spans(group));
    this.onlookers = new Spans(uses.filter(({ looks, appends }) => looks || appends !== undefined));
    this.noticesAnyAppend = uses.some(({ looks }) => looks) || this.demanding.size > DEMANDED_MAX;
    this.sources = groupBy(
      sortedBy(uses.filter(changes), ({ end }) => end),
      ({ sets }) => sets,
    );
    this.setters = new Spans(uses.filter((use) => use.sets !== undefined && isKnown(use)));
  }

  /** True when any step could notice that a write took effect. In doubt it returns true. */
  mayNotice({ step, start, end, sets, appends = '' }: Use, left: ReadonlySet<Step>): boolean {
    if (sets === undefined) {
      // Every later step finds the appended text, unless the value was set anew. Then the append might as well
      // be missing.
      return (
        appends === '' ||
        this.noticesAnyAppend ||
        [...this.demanding.keys()].some((value) => value?.includes(appends))
      );
    }
    // Steps that start after this time cannot find what was written, because another write was done since.
    const hiddenAfter = this.setters.firstEndAfter(end);
    const demanding = this.demanding.get(sets);
    if (this.onlookers.countBetween(start, hiddenAfter) > 0 || demanding?.countBetween(start, hiddenAfter))
      return true;
    if (!demanding?.countAfter(hiddenAfter)) return false;
    // It stays unless another write of the value is left that ends no earlier and starts in time.
    const firstEnd = demanding.firstEndAfter(hiddenAfter);
    const other = this.sources.get(sets)?.findLast((each) => {
      return each.end < end || (each.step !== step && left.has(each.step) && each.start <= firstEnd);
    });
    return other === undefined || other.end < end;
  }
}

/** Stretches of time, sorted to answer questions quickly. Histories are long, and it is asked often. */
export class Spans {
  private readonly byStart: readonly Timed[];
  private readonly byEnd: readonly Timed[];
  /** For each place in the order of starts, the earliest end from there on. */
  private readonly firstEnds: readonly number[];
  /** For each place in the order of ends, the latest start up to there. */
  private readonly lastStarts: readonly number[];

  constructor(spans: readonly Timed[]) {
    this.byStart = sortedBy(spans, ({ start }) => start);
    this.byEnd = sortedBy(spans, ({ end }) => end);
    this.firstEnds = leastFrom(this.byStart.map(({ end }) => end));
    this.lastStarts = mostUpTo(this.byEnd.map(({ start }) => start));
  }

  /** How many start after `time`. */
  countAfter(time: number): number {
    return this.byStart.length - this.begunBy(time);
  }

  /** How many touch the time between `from` and the later `to`. */
  countBetween(from: number, to: number): number {
    return this.begunBy(to) - this.overBefore(from);
  }

  /** The earliest end of those that start after `time`, or Infinity. */
  firstEndAfter(time: number): number {
    return this.firstEnds[this.begunBy(time)] ?? Infinity;
  }

  /** The latest start of those that were over before `time`. */
  lastStartBefore(time: number): number | undefined {
    return this.lastStarts[this.overBefore(time) - 1];
  }

  private begunBy(time: number): number {
    return countWhile(this.byStart, ({ start }) => start <= time);
  }

  private overBefore(time: number): number {
    return countWhile(this.byEnd, ({ end }) => end < time);
  }
}
