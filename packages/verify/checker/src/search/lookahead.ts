/**
 * Pruning rules for the linearizability search (search.ts) of a register: a single key that is read and written. The
 * search builds a linearization by "taking" (appending) one step at a time, where a step is one operation. A step is
 * known if it was acknowledged, and open if its outcome is unknown (steps.ts). A step "requires" a value if it must
 * have found that value, as a get that returned it. It "shows" a value if it requires or sets it. A swap requires one
 * value and sets another, as a compare-and-swap does. A step is "remaining" until it is taken.
 *
 * The rules detect dead ends early, which the search would otherwise notice only after trying everything in between. No
 * rule here discards a valid linearization:
 *
 * - A value is not overwritten while a step still has to read it and no remaining step can write it again.
 * - Enough writes of a value must remain. Three reads in a row that return a, b, a need two writes of a. So do two
 *   swaps from a to another value.
 * - A string that was appended to must be a prefix of what the next read finds.
 * - When an unconditional write is taken, all in-flight writes that no step needs to observe are taken just before it.
 */
import type { Value } from '../history/operation.js';
import { at, countWhile, suffixMinima, getOrCreate, sortedBy } from '../lists.js';
import { changes, isKnown, type Step, type TimeInterval, type KeyAccess } from './steps.js';

/** A step with the search's bookkeeping for it. Variables of this type are called `entry`. */
export interface SearchStep extends TimeInterval {
  readonly step: Step;
  /** What the step requires of each key and writes to it. In a register there is exactly one access. */
  readonly accesses: readonly KeyAccess[];
  /** True when it changes nothing. */
  readonly isRead: boolean;
  /**
   * Steps of one kind have identical preconditions and effects. The kind lists its open steps in start order and counts
   * how many of them are taken. `first` is scratch space for the search: the in-flight step of this kind that ends
   * first.
   */
  readonly kind: { readonly open: SearchStep[]; taken: number; first: SearchStep | undefined };
  /** Its index when steps are ordered by end time. Infinity if it is open. */
  rank: number;
  /** Its bit in the bit masks that encode a search position. Known and open steps have separate masks. */
  bit: number;
  /** In a register, the value that the step requires, and the value that it writes. */
  required: ValueUsage | undefined;
  written: ValueUsage | undefined;
}

/** The current position of a search. See `SearchFrame` in search.ts. */
interface SearchPosition {
  /** The number of known steps that have started. */
  readonly started: number;
  /** The known steps that have started but are not taken yet. */
  readonly inFlight: readonly SearchStep[];
  /** The earliest end time in `inFlight`. Only a step that starts by then can be taken next. */
  readonly horizon: number;
}

/** Tracks the steps that require one value (its readers), and the steps that set it (its writers). */
class ValueUsage {
  /** The known steps that require the value, and all steps that set it, ordered by end time. */
  readonly readers: SearchStep[] = [];
  readonly writers: SearchStep[] = [];
  /**
   * Counts of the remaining steps that require the value: all of them, the known ones, and the known ones that set a
   * different value.
   */
  remainingReaders = 0;
  remainingKnownReaders = 0;
  remainingSwaps = 0;
  /** Counts of the remaining known and open steps that set the value. */
  remainingKnownWriters = 0;
  remainingOpenWriters = 0;
  /** Computed lazily. */
  demand: ValueDemand | undefined;

  constructor(readonly value: Value) {}
}

/**
 * Describes how often the key must be set back to a value. Example: if consecutive reads return a, b, a, then the two
 * reads of a form a chain, and each needs its own write of a.
 */
interface ValueDemand {
  /** A chain of steps that require the value. Each needs the value to be set once more than the preceding step does. */
  readonly chain: readonly {
    readonly start: number;
    /**
     * The start of the last earlier step that shows a different value. The value must come from a write that ends after
     * this time.
     */
    readonly otherValueStart: number;
    /** The number of known writes of the value that end after that time. */
    readonly usableKnownWrites: number;
  }[];
  /** The known steps that require the value and set a different one, ordered by end time. */
  readonly swaps: readonly SearchStep[];
  /**
   * Lets hasTooFewWrites() check all later steps of the chain with one lookup. The chain's first n steps need n writes,
   * and cannot use the "late" writes, which start after the nth step has ended. So the balance of the nth step is
   * `-n - late writes`. Element i is the lowest balance from `chain[i]` on.
   */
  readonly lowestChainBalance: readonly number[];
  /**
   * The same for `swaps`. The balance of a swap is `later swaps - late writes`: hasTooFewWrites() subtracts one write
   * for every remaining swap, but the later swaps do not need theirs yet.
   */
  readonly lowestSwapBalance: readonly number[];
}

export class Lookahead {
  /** Appending creates values that are not known beforehand, so values cannot be counted. */
  readonly hasAppends: boolean;
  private readonly usages = new Map<Value, ValueUsage>();
  /**
   * The number of remaining steps that can distinguish values without requiring a specific one: appends, and checks
   * such as "the value is not X".
   */
  private remainingObservers = 0;
  /** The required values, sorted. Set only if there are appends and no step excludes a value. */
  private readonly requiredTexts: readonly string[] | undefined;

  /** `byStart` and `byEnd` both hold the known steps, sorted by start time and by end time. */
  constructor(
    private readonly byStart: readonly SearchStep[],
    private readonly byEnd: readonly SearchStep[],
    private readonly open: readonly SearchStep[],
  ) {
    const entries = [...byEnd, ...open];
    const usageOf = (value: Value) => getOrCreate(this.usages, value, () => new ValueUsage(value));
    for (const entry of entries) {
      const access = accessOf(entry);
      if (access.requires !== undefined) entry.required = usageOf(access.requires);
      if (access.sets !== undefined && changes(access)) entry.written = usageOf(access.sets);
      if (isKnown(entry)) entry.required?.readers.push(entry);
      entry.written?.writers.push(entry);
      this.count(entry, 1);
    }
    const accesses = entries.map(accessOf);
    this.hasAppends = accesses.some(({ appends }) => appends !== undefined);
    if (this.hasAppends && !accesses.some(({ inspectsValue }) => inspectsValue)) {
      this.requiredTexts = accesses
        .flatMap(({ requires }) => (requires === undefined ? [] : (requires ?? '')))
        .sort();
    }
  }

  /** Adds a step to the counts of remaining steps (`delta` is 1), or removes it from them (`delta` is -1). */
  count(entry: SearchStep, delta: number): void {
    const { required, written } = entry;
    const { inspectsValue, appends } = accessOf(entry);
    const knownDelta = isKnown(entry) ? delta : 0;
    if (inspectsValue || appends !== undefined) this.remainingObservers += delta;
    if (required !== undefined) {
      required.remainingReaders += delta;
      required.remainingKnownReaders += knownDelta;
      if (written !== undefined) required.remainingSwaps += knownDelta;
    }
    if (written !== undefined) {
      written.remainingKnownWriters += knownDelta;
      written.remainingOpenWriters += delta - knownDelta;
    }
  }

  /** True if `other` is best taken just before `entry`, which overwrites it before any step can observe it. */
  hides(entry: SearchStep, other: SearchStep): boolean {
    return (
      this.remainingObservers === 0 &&
      (entry.required ?? other.required) === undefined &&
      other.written?.remainingReaders === 0
    );
  }

  /**
   * The rank (index by end time) of this step or of the next step that requires its value, whichever is lower. Steps
   * with a lower result are tried first.
   */
  urgencyOf({ written, rank }: SearchStep, horizon: number): number {
    const nextReader = written?.readers[countWhile(written.readers, ({ end }) => end < horizon)];
    return Math.min(rank, nextReader?.rank ?? rank);
  }

  /**
   * True if no linearization can continue from this position. A step has just changed the value from `before` to
   * `value`.
   */
  isInfeasible(before: Value, value: Value, position: SearchPosition): boolean {
    if (this.hasAppends) return !this.canBeRead(value ?? '', position);
    const isUnchanged = before === value;
    if (this.hasTooFewWrites(before, isUnchanged, position)) return true;
    const isCurrent = true;
    return this.hasTooFewWrites(value, isCurrent, position);
  }

  /**
   * True if too few of the remaining steps set `value` to satisfy all the steps that will require it. `isCurrent`: the
   * key has this value now, which counts as one write.
   */
  private hasTooFewWrites(value: Value, isCurrent: boolean, { horizon }: SearchPosition): boolean {
    const usage = this.usages.get(value);
    if (usage === undefined || usage.remainingKnownReaders === 0) return false;
    const { remainingKnownWriters, remainingOpenWriters } = usage;
    const availableWrites = Number(isCurrent) + remainingKnownWriters + remainingOpenWriters;
    if (availableWrites === 0) return true;
    const { chain, lowestChainBalance, swaps, lowestSwapBalance } = (usage.demand ??= this.demandOf(usage));
    // Each swap uses up one write of the value. The swaps that ended before the horizon are already taken.
    const nextSwapIndex = countWhile(swaps, ({ end }) => end < horizon);
    if (availableWrites - usage.remainingSwaps + (lowestSwapBalance[nextSwapIndex] ?? Infinity) < 0)
      return true;
    // Each step of the chain that starts after the horizon needs a write of its own.
    const nextChainIndex = countWhile(chain, ({ start }) => start <= horizon);
    const nextChainStep = chain[nextChainIndex];
    if (nextChainStep === undefined) return false;
    // If a step that cannot be taken yet must first show a different value, the current value will be overwritten and
    // does not count.
    const usableWrites =
      Number(isCurrent && nextChainStep.otherValueStart <= horizon) +
      remainingOpenWriters +
      Math.min(remainingKnownWriters, nextChainStep.usableKnownWrites);
    // The balances count from the start of the chain. Add back the steps before `nextChainIndex`, which need no write.
    return usableWrites + nextChainIndex + at(lowestChainBalance, nextChainIndex) < 0;
  }

  private demandOf({ value, readers, writers }: ValueUsage): ValueDemand {
    const writersByStart = sortedBy(writers, ({ start }) => start);
    const countWritesStartingAfter = (step: SearchStep) =>
      writersByStart.length - countWhile(writersByStart, ({ start }) => start <= step.end);
    const chain = [];
    // Only a reader that starts after the value was overwritten needs a new write, and extends the chain.
    let overwrittenBy = -Infinity;
    for (const step of readers) {
      if (step.start <= overwrittenBy) continue;
      overwrittenBy = this.firstOtherValueEndAfter(step, value);
      const otherValueStart = this.lastOtherValueStartBefore(step, value);
      const usableKnownWrites =
        countWhile(writers, isKnown) - countWhile(writers, ({ end }) => end < otherValueStart);
      chain.push({
        start: step.start,
        otherValueStart,
        usableKnownWrites,
        lateWrites: countWritesStartingAfter(step),
      });
    }
    const swaps = readers.filter(({ written }) => written !== undefined);
    return {
      chain,
      swaps,
      lowestChainBalance: suffixMinima(chain.map(({ lateWrites }, i) => -(i + 1) - lateWrites)),
      lowestSwapBalance: suffixMinima(
        swaps.map((step, i) => swaps.length - 1 - i - countWritesStartingAfter(step)),
      ),
    };
  }

  /**
   * Of the known steps that start after `step` has ended and show a value other than `value`, the earliest end. By then
   * `value` must have been overwritten. Infinity if there is no such step.
   */
  private firstOtherValueEndAfter(step: SearchStep, value: Value): number {
    const { byStart } = this;
    let firstEnd = Infinity;
    for (let i = countWhile(byStart, ({ start }) => start <= step.end); i < byStart.length; i++) {
      const later = at(byStart, i);
      if (later.start >= firstEnd) break;
      if (showsOtherValue(later, value)) firstEnd = Math.min(firstEnd, later.end);
    }
    return firstEnd;
  }

  /**
   * Of the known steps that end before `step` starts and show a value other than `value`, the latest start. -Infinity
   * if there is no such step.
   */
  private lastOtherValueStartBefore(step: SearchStep, value: Value): number {
    const { byEnd } = this;
    let lastStart = -Infinity;
    for (let i = countWhile(byEnd, ({ end }) => end < step.start) - 1; i >= 0; i--) {
      const earlier = at(byEnd, i);
      if (earlier.end <= lastStart) break;
      if (showsOtherValue(earlier, value)) lastStart = Math.max(lastStart, earlier.start);
    }
    return lastStart;
  }

  /** With appends, true if no appending to `value` can produce a value that some step requires. */
  isDeadEnd(value: Value): boolean {
    const { requiredTexts } = this;
    if (requiredTexts === undefined) return false;
    const text = value ?? '';
    // The list is sorted. So if any required value begins with `text`, the first one at or after `text` does.
    const nextRequired = requiredTexts[countWhile(requiredTexts, (required) => required < text)];
    return !nextRequired?.startsWith(text);
  }

  /**
   * Returns false if a read must come before any step can overwrite the value, and the result of that read does not
   * begin with the current string.
   */
  private canBeRead(text: string, { inFlight, started }: SearchPosition): boolean {
    let read: SearchStep | undefined;
    for (let i = 0; ; i++) {
      // Visits the remaining known steps in start order, to find the read that ends first.
      const entry = inFlight[i] ?? this.byStart[started + i - inFlight.length];
      if (entry === undefined || entry.start > (read?.end ?? Infinity)) break;
      if (entry.written !== undefined) return true;
      if (entry.isRead && entry.required !== undefined && entry.end < (read?.end ?? Infinity)) read = entry;
    }
    if (read === undefined || (accessOf(read).requires ?? '').startsWith(text)) return true;
    // The read does not match, so only an open write that starts in time can still explain it.
    return this.open.some(
      ({ written, kind }) => written !== undefined && (kind.open[kind.taken]?.start ?? Infinity) <= read.end,
    );
  }
}

/** True if the step requires or sets a value other than `value`. */
function showsOtherValue(entry: SearchStep, value: Value): boolean {
  const { requires = value, sets = value } = accessOf(entry);
  return requires !== value || sets !== value;
}

function accessOf({ accesses }: SearchStep): KeyAccess {
  return accesses[0] as KeyAccess;
}
