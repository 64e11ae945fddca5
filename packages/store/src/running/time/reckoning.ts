/**
 * Finds the last change before a moment, by wall clocks that may have been wrong.
 *
 * Each batch has two times. **Cluster time** never jumps, but it stands still while nobody leads, and runs up to some percent
 * slow. The **wall clock** of the leader is what people go by, but it may be set, and the next leader has another one.
 *
 * **Spans.** As long as both go on alike, one wall clock was in use and nobody set it. Where they do not, a new span begins.
 *
 * **Which clocks were right.** Real time passes at least as fast as cluster time. So if two spans are too close to each other
 * by their wall clocks, one of the clocks was wrong. If they are too far apart, the cluster stood still in between, or one was
 * wrong. The explanation with the fewest faults counts, where each clock that was set wrong is a fault, and each time that
 * the cluster stood still. So a clock that was ahead for some seconds is found by what came before and after it. A wrong span
 * gets its times from its neighbours.
 *
 * Where explanations are equally good, and it matters, all their changes are returned.
 */

/** What two clocks showed at the same time. */
export interface Stamp {
  /** 0: not known, as in the history of older releases. */
  readonly clusterMs: number;
  readonly wallMs: number;
}

/** Clocks that differ by less count as equal. */
const EQUAL_MS = 5_000;
/** By how much cluster time may run slow: usually, and on an overloaded machine. */
const SLOW = 0.02;
const VERY_SLOW = 0.1;
/** Nobody asks for a moment in a standstill that was shorter. */
const STANDSTILL_MS = 60_000;
/** Where the cluster time is not known, a longer time between two changes counts as a standstill, or as a clock that was set. */
const UNKNOWN_MS = 600_000;

interface Span {
  /** It has the stamps from `first` to `end` - 1. */
  readonly first: number;
  end: number;
  /** By how much its wall clock is ahead of the steady time. */
  readonly aheadMs: number;
  /** By how much the steady time may be too short until then. */
  readonly slowMs: number;
}

/** Indexes of the spans whose clocks were right. */
type Right = readonly number[];
type Relation = 'same clock' | 'stood still' | 'contradiction';

export class Reckoning {
  readonly #spans: Span[] = [];
  /**
   * For each stamp the time since the first one: inside a span by its wall clock, which goes right even if it is set wrong,
   * and between spans by cluster time.
   */
  readonly #steadyMs: number[] = [];
  /** For each span, how often the clock had changed until then. */
  readonly #changes: number[] = [];
  readonly #relations = new Map<Span, Map<Span, Relation>>();

  /**
   * @param stamps of changes, in the order of the log. Some may be left out, but not near the moment
   * @param others stamps of another clock, ascending: that of an archive, or of who asks. The last one is the newest, and
   *   has a say in which clocks were right
   */
  constructor(
    private readonly stamps: readonly Stamp[],
    private readonly others: readonly Stamp[],
  ) {
    let before: Stamp | undefined;
    let steadyMs = 0;
    let slowMs = 0;
    for (const [i, stamp] of [...stamps, ...others.slice(-1)].entries()) {
      const passedMs = before === undefined ? 0 : passedBetween(before, stamp);
      const walledMs = stamp.wallMs - (before ?? stamp).wallMs;
      const last = this.#spans.at(-1);
      const isOther = i === stamps.length;
      const moreMs = walledMs - passedMs;
      if (last !== undefined && !isOther && moreMs >= -EQUAL_MS && moreMs <= EQUAL_MS + SLOW * passedMs) {
        steadyMs += walledMs;
        last.end = i + 1;
      } else {
        steadyMs += passedMs;
        slowMs += before?.clusterMs === 0 ? UNKNOWN_MS : VERY_SLOW * passedMs;
        const next = { first: i, end: i + 1, aheadMs: stamp.wallMs - steadyMs, slowMs };
        const isChange = last === undefined || isOther || this.#relation(last, next) !== 'same clock';
        this.#changes.push((this.#changes.at(-1) ?? 0) + Number(isChange));
        this.#spans.push(next);
      }
      this.#steadyMs.push(steadyMs);
      before = stamp;
    }
  }

  /** When the changes were made. */
  get timesMs(): readonly number[] {
    return this.#timesBy(this.#explain().right, false);
  }

  /** The last change up to `atMs`; several, ascending, where that cannot be decided. -1: it is before the first one. */
  changesAt(atMs: number): readonly number[] {
    const { faults, right } = this.#explain();
    const ways = [right];
    for (const [i, { first }] of this.#spans.entries()) {
      if (right.includes(i) || first === this.stamps.length) continue;
      const rival = this.#explain(i);
      if (rival.faults === faults) ways.push(rival.right);
    }
    const last = this.#lastBy(right, false, atMs);
    if (this.#mayStandStill(last, atMs)) {
      // Or the clock before was behind, or the one after it ahead.
      const isBefore = (i: number): boolean => (this.#spans[i]?.first ?? 0) <= last;
      ways.push(right.filter(isBefore));
      ways.push(right.filter((i) => !isBefore(i)));
    }
    const found = ways.flatMap((way) => [this.#lastBy(way, false, atMs), this.#lastBy(way, true, atMs)]);
    return [...new Set(found)].sort((one, other) => one - other);
  }

  /** The explanation with the fewest faults. @param must this span was right */
  #explain(must = -1): { readonly faults: number; readonly right: Right } {
    const spans = this.#spans;
    /** The faults of the spans `from` to `to`, if all of them were wrong. */
    const wrong = (from: number, to: number): number => {
      if (from > to) return 0;
      if (must >= from && must <= to) return Number.POSITIVE_INFINITY;
      return 1 + (this.#changes[to] ?? 0) - (this.#changes[from] ?? 0);
    };
    /** For each span, if it was right, the faults up to there and the right span before it. */
    const ways: { readonly faults: number; readonly before: number }[] = [];
    for (const [i, span] of spans.entries()) {
      let best = { faults: wrong(0, i - 1), before: -1 };
      for (let before = 0; before < i; before += 1) {
        const relation = this.#relation(spans[before] as Span, span);
        if (relation === 'contradiction') continue;
        const stoodStill = Number(relation === 'stood still');
        const faults = (ways[before]?.faults ?? 0) + wrong(before + 1, i - 1) + stoodStill;
        if (faults < best.faults) best = { faults, before };
      }
      // Of equally good explanations, the one by which most changes have the right time counts.
      const changes = Math.min(span.end, this.stamps.length) - span.first;
      ways.push({ ...best, faults: best.faults - changes / (this.stamps.length + 1) });
    }
    const totals = ways.map(({ faults }, i) => faults + wrong(i + 1, spans.length - 1));
    const least = Math.min(...totals);
    const right: number[] = [];
    for (let i = totals.lastIndexOf(least); i >= 0; i = ways[i]?.before ?? -1) right.unshift(i);
    return { faults: Math.ceil(least), right };
  }

  #lastBy(right: Right, isLate: boolean, atMs: number): number {
    return this.#timesBy(right, isLate).findLastIndex((ms) => ms <= atMs);
  }

  /**
   * When the changes were made, if these clocks were right. The cluster may have stood still beside a wrong span: before it
   * (`isLate`), or after it.
   */
  #timesBy(right: Right, isLate: boolean): number[] {
    return this.#spans.flatMap((span, i) => {
      const before = this.#spans[right.findLast((each) => each <= i) ?? right[0] ?? i] ?? span;
      const after = this.#spans[right.find((each) => each >= i) ?? right.at(-1) ?? i] ?? span;
      const isShort =
        after.aheadMs - before.aheadMs <= STANDSTILL_MS || this.#relation(before, after) === 'same clock';
      const { aheadMs } = isLate ? after : before;
      const addMs = isShort ? (before.aheadMs + after.aheadMs) / 2 : aheadMs;
      return this.#steadyMs
        .slice(span.first, Math.min(span.end, this.stamps.length))
        .map((ms) => Math.round(ms + addMs));
    });
  }

  /** Is this moment after the change so late that the cluster must have stood still, if the clocks were right? */
  #mayStandStill(change: number, atMs: number): boolean {
    const [stamp, next] = [this.stamps[change], this.stamps[change + 1]];
    if (stamp === undefined || next === undefined || stamp.clusterMs === 0) return false;
    const stoodMs = atMs - (this.timesMs[change] ?? 0) - passedBetween(stamp, next) * (1 + VERY_SLOW);
    return stoodMs > STANDSTILL_MS && (this.#stoodBefore(next)?.leastMs ?? 0) < stoodMs;
  }

  #relation(earlier: Span, later: Span): Relation {
    const known = this.#relations.get(earlier) ?? new Map<Span, Relation>();
    this.#relations.set(earlier, known);
    const relation = known.get(later) ?? this.#compare(earlier, later);
    known.set(later, relation);
    return relation;
  }

  #compare(earlier: Span, later: Span): Relation {
    const moreMs = later.aheadMs - earlier.aheadMs;
    if (moreMs < -EQUAL_MS) return 'contradiction';
    if (moreMs <= EQUAL_MS + later.slowMs - earlier.slowMs) return 'same clock';
    const { mostMs } = this.#stoodBefore(this.stamps[later.first]) ?? { mostMs: moreMs };
    return mostMs < moreMs / 2 ? 'contradiction' : 'stood still';
  }

  /** How long the cluster stood still before this change by the other clock. Null: it does not tell. */
  #stoodBefore(change: Stamp | undefined): { readonly leastMs: number; readonly mostMs: number } | null {
    const next = this.others.findIndex(({ clusterMs }) => clusterMs >= (change?.clusterMs ?? 0));
    if (next < 1) return null;
    const [before = 0, ...after] = this.others
      .slice(next - 1)
      .map(({ clusterMs, wallMs }) => wallMs - clusterMs);
    // While an archive catches up, its times are too early.
    return { leastMs: (after[0] ?? 0) - before, mostMs: Math.max(...after) - before };
  }
}

/** How much cluster time has passed. */
function passedBetween(before: Stamp, after: Stamp): number {
  const walledMs = after.wallMs - before.wallMs;
  if (before.clusterMs === 0) return walledMs > UNKNOWN_MS ? 0 : Math.max(0, walledMs);
  return Math.max(0, after.clusterMs - before.clusterMs);
}
