/**
 * The time index: finds the last change before a point in time, using wall clocks that may have been wrong. It
 * serves requests such as "restore the keys as of 14:00" (time-search.ts). No I/O.
 *
 * Each batch of commands in the log has two timestamps. **Cluster time**, a clock that only the leader advances, never
 * jumps, but it stops while there is no leader, and runs slow by up to a few percent. The leader's **wall clock** is
 * what users refer to, but it can be stepped, and the next leader has a different one.
 *
 * **Spans.** A span is a run of changes during which both clocks advanced at the same rate, so a single wall clock was
 * in use and was not stepped. Where the two diverge, a new span begins.
 *
 * **Which clocks were correct.** Real time passes at least as fast as cluster time. So if two spans are too close
 * together by their wall clocks, one of the clocks was wrong. If they are too far apart, either the cluster was down in
 * between, or one clock was wrong. An **explanation** is a choice of which spans had a correct clock. The explanation
 * with the fewest faults wins, where each wrongly set clock and each outage counts as one fault. A clock that was ahead
 * for a few seconds is thus detected from what came before and after it. The times of a wrong span are derived from its
 * neighbors.
 *
 * Example: by the wall clock, three spans are at 13:00, 14:01 and 13:02, but by cluster time they are a minute apart.
 * One fault explains that: the second span's clock was an hour ahead. Its changes are then dated 13:01.
 *
 * **Steady time** is the estimated real time since the first change. It never jumps with the wall clock. A span's
 * **offset** is its wall clock minus steady time, so two spans on the same clock have about the same offset.
 *
 * A change is a write to the store, and is identified by the index of its timestamp in `stamps`.
 *
 * If several explanations are equally good and lead to different changes, all of those changes are returned.
 */

/** Simultaneous readings of the two clocks. */
export interface ClockStamp {
  /** 0 if unknown, as in the history written by older releases. */
  readonly clusterMs: number;
  readonly wallMs: number;
}

/** Clocks that differ by less than this are considered equal. */
const CLOCK_TOLERANCE_MS = 5_000;
/** The fraction by which cluster time may run slow: normally, and on an overloaded machine. */
const USUAL_DRIFT = 0.02;
const OVERLOAD_DRIFT = 0.1;
/** Queries are assumed not to target a time within an outage shorter than this. */
const OUTAGE_MIN_MS = 60_000;
/** Where cluster time is unknown, a gap longer than this between two changes counts as an outage or a clock step. */
const UNKNOWN_GAP_MAX_MS = 600_000;

interface ClockSpan {
  /** The span covers the timestamps from `first` to `end` - 1. */
  readonly first: number;
  end: number;
  /** The span's wall clock minus the steady time. */
  readonly offsetMs: number;
  /** The maximum accumulated drift: how far the steady time may lag behind real time at this span. */
  readonly driftMs: number;
}

/** The indexes of the spans whose clocks were correct. */
type CorrectSpans = readonly number[];
/**
 * How the wall clocks of two spans compare: they agree; the later one is further ahead, which downtime would explain;
 * or they cannot both be correct.
 */
type SpanRelation = 'same clock' | 'outage' | 'contradiction';

/** Where an outage next to a span with a wrong clock is assumed to lie: before that span, or after it. */
type OutagePosition = 'before' | 'after';

export class TimeIndex {
  readonly #spans: ClockSpan[] = [];
  /**
   * For each timestamp, the time elapsed since the first one. Within a span it is measured by the wall clock, which
   * runs at the correct rate even if it is set wrong, and between spans by cluster time.
   */
  readonly #steadyMs: number[] = [];
  /** For each span, how often the wall clock was replaced or stepped, up to and including that span. */
  readonly #clockSwitchCounts: number[] = [];
  /** Caches the results of `#compare()`. */
  readonly #relations = new Map<ClockSpan, Map<ClockSpan, SpanRelation>>();

  /**
   * @param stamps the timestamps of changes, in log order. Some may be omitted, but not near the time being searched
   *   for
   * @param referenceStamps ascending readings of an independent clock: a backup archive's, or the client's. The last
   *   one is the newest, and takes part in deciding which clocks were correct
   */
  constructor(
    private readonly stamps: readonly ClockStamp[],
    private readonly referenceStamps: readonly ClockStamp[],
  ) {
    let previousStamp: ClockStamp | undefined;
    let steadyMs = 0;
    let driftMs = 0;
    for (const [i, stamp] of [...stamps, ...referenceStamps.slice(-1)].entries()) {
      const clusterElapsedMs = previousStamp === undefined ? 0 : clusterTimeBetween(previousStamp, stamp);
      const wallElapsedMs = stamp.wallMs - (previousStamp ?? stamp).wallMs;
      const lastSpan = this.#spans.at(-1);
      // The newest reference reading is appended as a span of its own.
      const isReferenceStamp = i === stamps.length;
      if (lastSpan !== undefined && !isReferenceStamp && advancedEqually(wallElapsedMs, clusterElapsedMs)) {
        steadyMs += wallElapsedMs;
        lastSpan.end = i + 1;
      } else {
        steadyMs += clusterElapsedMs;
        const isClusterTimeUnknown = previousStamp?.clusterMs === 0;
        driftMs += isClusterTimeUnknown ? UNKNOWN_GAP_MAX_MS : OVERLOAD_DRIFT * clusterElapsedMs;
        this.#addSpan({ first: i, end: i + 1, offsetMs: stamp.wallMs - steadyMs, driftMs }, isReferenceStamp);
      }
      this.#steadyMs.push(steadyMs);
      previousStamp = stamp;
    }
  }

  #addSpan(span: ClockSpan, isReferenceSpan: boolean): void {
    const lastSpan = this.#spans.at(-1);
    const isClockSwitch =
      lastSpan === undefined || isReferenceSpan || this.#relation(lastSpan, span) !== 'same clock';
    this.#clockSwitchCounts.push((this.#clockSwitchCounts.at(-1) ?? 0) + Number(isClockSwitch));
    this.#spans.push(span);
  }

  /** The estimated times at which the changes were made. */
  get timesMs(): readonly number[] {
    return this.#timesAssuming(this.#explain().correctSpans, 'after');
  }

  /**
   * Returns the index of the last change up to `atMs`, or several in ascending order if that is ambiguous. -1 means
   * that the time precedes the first change.
   */
  changesAt(atMs: number): readonly number[] {
    const { faults, correctSpans: correct } = this.#explain();
    const explanations = [correct, ...this.#rivalsOf(correct, faults)];
    const lastChange = this.#lastChangeAssuming(correct, 'after', atMs);
    if (this.#mayBeInOutage(lastChange, atMs)) {
      // There may have been no outage: either the clocks after the gap were ahead, or those before it were behind.
      const startsByLastChange = (i: number): boolean => (this.#spans[i]?.first ?? 0) <= lastChange;
      explanations.push(correct.filter(startsByLastChange));
      explanations.push(correct.filter((i) => !startsByLastChange(i)));
    }
    // Under each explanation, an outage next to a wrong span may have come after that span or before it.
    const candidates = explanations.flatMap((explanation) => [
      this.#lastChangeAssuming(explanation, 'after', atMs),
      this.#lastChangeAssuming(explanation, 'before', atMs),
    ]);
    return [...new Set(candidates)].sort((one, other) => one - other);
  }

  /** The other explanations with this many faults: each assumes that a span missing from `best` was correct. */
  #rivalsOf(best: CorrectSpans, faults: number): CorrectSpans[] {
    const rivals: CorrectSpans[] = [];
    for (const [i, { first }] of this.#spans.entries()) {
      const isReferenceSpan = first === this.stamps.length;
      if (best.includes(i) || isReferenceSpan) continue;
      const rival = this.#explain(i);
      if (rival.faults === faults) rivals.push(rival.correctSpans);
    }
    return rivals;
  }

  /** Finds the explanation with the fewest faults. `requiredSpan`, unless -1, is assumed to be correct. */
  #explain(requiredSpan = -1): { readonly faults: number; readonly correctSpans: CorrectSpans } {
    const spans = this.#spans;
    /** The number of faults if the spans `from` to `to` were all wrong: one for each clock that they used. */
    const faultsIfWrong = (from: number, to: number): number => {
      if (from > to) return 0;
      if (requiredSpan >= from && requiredSpan <= to) return Number.POSITIVE_INFINITY;
      return 1 + (this.#clockSwitchCounts[to] ?? 0) - (this.#clockSwitchCounts[from] ?? 0);
    };
    /**
     * For each span, assuming that it was correct: the fewest faults up to it, and the previous correct span (-1 if
     * there is none). Filled in by dynamic programming.
     */
    const bestUpTo: { readonly faults: number; readonly previousCorrect: number }[] = [];
    for (const [i, span] of spans.entries()) {
      let best = { faults: faultsIfWrong(0, i - 1), previousCorrect: -1 };
      for (let previousCorrect = 0; previousCorrect < i; previousCorrect += 1) {
        const relation = this.#relation(spans[previousCorrect] as ClockSpan, span);
        if (relation === 'contradiction') continue;
        const outages = Number(relation === 'outage');
        const faults =
          (bestUpTo[previousCorrect]?.faults ?? 0) + faultsIfWrong(previousCorrect + 1, i - 1) + outages;
        if (faults < best.faults) best = { faults, previousCorrect };
      }
      // Among equally good explanations, prefer the one in which the most changes have the correct time. The bonus sums
      // to less than one fault, so it only breaks ties, and Math.ceil() removes it below.
      const changeCount = Math.min(span.end, this.stamps.length) - span.first;
      bestUpTo.push({ ...best, faults: best.faults - changeCount / (this.stamps.length + 1) });
    }
    // Choose the last correct span, and follow `previousCorrect` back from it.
    const totalFaults = bestUpTo.map(({ faults }, i) => faults + faultsIfWrong(i + 1, spans.length - 1));
    const fewestFaults = Math.min(...totalFaults);
    const correct: number[] = [];
    for (let i = totalFaults.lastIndexOf(fewestFaults); i >= 0; i = bestUpTo[i]?.previousCorrect ?? -1)
      correct.unshift(i);
    return { faults: Math.ceil(fewestFaults), correctSpans: correct };
  }

  /** Returns the index of the last change up to `atMs`, assuming that these clocks were correct. */
  #lastChangeAssuming(correct: CorrectSpans, outage: OutagePosition, atMs: number): number {
    return this.#timesAssuming(correct, outage).findLastIndex((ms) => ms <= atMs);
  }

  /** Returns when the changes were made, assuming that these clocks were correct. */
  #timesAssuming(correct: CorrectSpans, outage: OutagePosition): number[] {
    return this.#spans.flatMap((span, i) => {
      // The nearest correct spans on either side; both are the span itself if it is correct. Without a long outage
      // between them, their offsets are averaged.
      const correctBefore = this.#spans[correct.findLast((each) => each <= i) ?? correct[0] ?? i] ?? span;
      const correctAfter = this.#spans[correct.find((each) => each >= i) ?? correct.at(-1) ?? i] ?? span;
      const hasNoLongOutage =
        correctAfter.offsetMs - correctBefore.offsetMs <= OUTAGE_MIN_MS ||
        this.#relation(correctBefore, correctAfter) === 'same clock';
      const { offsetMs } = outage === 'before' ? correctAfter : correctBefore;
      const estimatedOffsetMs = hasNoLongOutage
        ? (correctBefore.offsetMs + correctAfter.offsetMs) / 2
        : offsetMs;
      return this.#steadyMs
        .slice(span.first, Math.min(span.end, this.stamps.length))
        .map((ms) => Math.round(ms + estimatedOffsetMs));
    });
  }

  /** True if this time is so long after the change that, assuming correct clocks, the cluster must have been down. */
  #mayBeInOutage(change: number, atMs: number): boolean {
    const [stamp, next] = [this.stamps[change], this.stamps[change + 1]];
    if (stamp === undefined || next === undefined || stamp.clusterMs === 0) return false;
    const outageMs =
      atMs - (this.timesMs[change] ?? 0) - clusterTimeBetween(stamp, next) * (1 + OVERLOAD_DRIFT);
    return outageMs > OUTAGE_MIN_MS && (this.#outageBefore(next)?.minMs ?? 0) < outageMs;
  }

  #relation(earlier: ClockSpan, later: ClockSpan): SpanRelation {
    const known = this.#relations.get(earlier) ?? new Map<ClockSpan, SpanRelation>();
    this.#relations.set(earlier, known);
    const relation = known.get(later) ?? this.#compare(earlier, later);
    known.set(later, relation);
    return relation;
  }

  #compare(earlier: ClockSpan, later: ClockSpan): SpanRelation {
    const excessMs = later.offsetMs - earlier.offsetMs;
    if (excessMs < -CLOCK_TOLERANCE_MS) return 'contradiction';
    if (excessMs <= CLOCK_TOLERANCE_MS + later.driftMs - earlier.driftMs) return 'same clock';
    const { maxMs } = this.#outageBefore(this.stamps[later.first]) ?? { maxMs: excessMs };
    // An outage is ruled out if the reference clock saw less than half of the downtime that it would take.
    return maxMs < excessMs / 2 ? 'contradiction' : 'outage';
  }

  /**
   * Returns how long the cluster was down before this change, according to the reference clock, or null if that clock
   * gives no information.
   */
  #outageBefore(change: ClockStamp | undefined): { readonly minMs: number; readonly maxMs: number } | null {
    const nextReference = this.referenceStamps.findIndex(
      ({ clusterMs }) => clusterMs >= (change?.clusterMs ?? 0),
    );
    if (nextReference < 1) return null;
    // Cluster time stops during an outage, so the wall clock's lead over it grows by the outage's length.
    const [leadBeforeMs = 0, ...leadsAfterMs] = this.referenceStamps
      .slice(nextReference - 1)
      .map(({ clusterMs, wallMs }) => wallMs - clusterMs);
    // A backup archive that is catching up after the outage reports times that are too early. So the first reading
    // after the outage gives only a lower bound, and the largest later one the upper bound.
    return { minMs: (leadsAfterMs[0] ?? 0) - leadBeforeMs, maxMs: Math.max(...leadsAfterMs) - leadBeforeMs };
  }
}

/** True if both clocks advanced by about the same amount, so that a span continues. */
function advancedEqually(wallElapsedMs: number, clusterElapsedMs: number): boolean {
  const excessMs = wallElapsedMs - clusterElapsedMs;
  return excessMs >= -CLOCK_TOLERANCE_MS && excessMs <= CLOCK_TOLERANCE_MS + USUAL_DRIFT * clusterElapsedMs;
}

/**
 * Returns the cluster time elapsed between two timestamps. Where cluster time is unknown, the wall clock stands in for
 * it, unless it went backward or jumped far ahead.
 */
function clusterTimeBetween(before: ClockStamp, after: ClockStamp): number {
  const wallElapsedMs = after.wallMs - before.wallMs;
  if (before.clusterMs === 0) return wallElapsedMs > UNKNOWN_GAP_MAX_MS ? 0 : Math.max(0, wallElapsedMs);
  return Math.max(0, after.clusterMs - before.clusterMs);
}
