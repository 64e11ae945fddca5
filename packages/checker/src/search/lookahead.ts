/**
 * Tells early that the search of a register is on a hopeless path. Otherwise it would notice much later, after
 * trying everything in between. No rule here loses an order:
 *
 * - A value is not overwritten while a step still has to read it and no step is left to write it again.
 * - If two steps demand a value and a step between them shows another one, the value must be set again in
 *   between. The same holds for any two steps that demand it and set another one. Enough steps must be left for
 *   that.
 * - A text that was appended to must be the beginning of what the next read finds.
 * - When a write is taken that demands nothing, all writes under way that no step needs to notice are taken
 *   just before it.
 */
import type { Value } from '../history/operation.js';
import { at, countWhile, leastFrom, obtain, sortedBy } from '../lists.js';
import { changes, isKnown, type Step, type Timed, type Use } from './steps.js';

/** A step in a search. */
export interface Entry extends Timed {
  readonly step: Step;
  readonly uses: readonly Use[];
  /** True when it changes nothing. */
  readonly isRead: boolean;
  /**
   * Steps of one kind demand and do the same. It lists the open ones in order of their starts, and counts how
   * many of them are taken. `first` is the search's note of the one under way that ends first.
   */
  readonly kind: { readonly open: Entry[]; taken: number; first: Entry | undefined };
  /** Its place in the order of ends. Infinity when it is open. */
  rank: number;
  /** Its bit in the masks of known steps, or in those of open steps. */
  bit: number;
  /** In a register, the value that it demands, and the one that it changes the key to. */
  demanded: Place | undefined;
  given: Place | undefined;
}

/** Where a search stands. See Frame in search.ts. */
interface Position {
  readonly begun: number;
  readonly underWay: readonly Entry[];
  readonly horizon: number;
}

/** All about one value. */
class Place {
  /** The known steps that demand it, and all steps that set it, in order of their ends. */
  readonly demanders: Entry[] = [];
  readonly sources: Entry[] = [];
  /** Steps left that demand it: all, the known ones, and of these the ones that set another value. */
  interests = 0;
  demands = 0;
  swaps = 0;
  /** Known and open steps left that set it. */
  knownSources = 0;
  openSources = 0;
  /** Made when it is first needed. */
  need: Need | undefined;

  constructor(readonly value: Value) {}
}

/** How often the key must return to a value. */
interface Need {
  /** A chain of steps that demand it. Each needs the value to be set once more than the step before. */
  readonly chain: readonly {
    readonly start: number;
    /** The start of the last step before it that shows another value. The value needs a source that ends later. */
    readonly departure: number;
    /** The number of known sources that do. */
    readonly inTime: number;
  }[];
  /** The known steps that demand the value and set another one, in order of their ends. */
  readonly swaps: readonly Entry[];
  /**
   * For each step of the chain, the least from there on of: minus its place from 1, minus the sources that
   * start too late for it. For each swap the same of: the swaps after it, minus the sources that start too late.
   */
  readonly chainSpare: readonly number[];
  readonly swapSpare: readonly number[];
}

export class Lookahead {
  /** Appending creates values that are not known beforehand, so values cannot be counted. */
  readonly hasAppends: boolean;
  private readonly places = new Map<Value, Place>();
  /** Number of steps left that can tell one value from another without demanding it. */
  private onlookers = 0;
  /** With appends, and if no step excludes a value: the values that are demanded, sorted. */
  private readonly demandedTexts: readonly string[] | undefined;

  constructor(
    private readonly byStart: readonly Entry[],
    private readonly byEnd: readonly Entry[],
    private readonly open: readonly Entry[],
  ) {
    const entries = [...byEnd, ...open];
    const placeOf = (value: Value) => obtain(this.places, value, () => new Place(value));
    for (const entry of entries) {
      const use = useOf(entry);
      if (use.requires !== undefined) entry.demanded = placeOf(use.requires);
      if (use.sets !== undefined && changes(use)) entry.given = placeOf(use.sets);
      if (isKnown(entry)) entry.demanded?.demanders.push(entry);
      entry.given?.sources.push(entry);
      this.count(entry, 1);
    }
    const uses = entries.map(useOf);
    this.hasAppends = uses.some(({ appends }) => appends !== undefined);
    if (this.hasAppends && !uses.some(({ looks }) => looks)) {
      this.demandedTexts = uses
        .flatMap(({ requires }) => (requires === undefined ? [] : (requires ?? '')))
        .sort();
    }
  }

  /** Counts a step in or out of those that are left. */
  count(entry: Entry, by: number): void {
    const { demanded, given } = entry;
    const { looks, appends } = useOf(entry);
    const byKnown = isKnown(entry) ? by : 0;
    if (looks || appends !== undefined) this.onlookers += by;
    if (demanded !== undefined) {
      demanded.interests += by;
      demanded.demands += byKnown;
      if (given !== undefined) demanded.swaps += byKnown;
    }
    if (given !== undefined) {
      given.knownSources += byKnown;
      given.openSources += by - byKnown;
    }
  }

  /** True when `other` is best taken just before `entry`, which overwrites it before any step could notice. */
  hides(entry: Entry, other: Entry): boolean {
    return (
      this.onlookers === 0 && (entry.demanded ?? other.demanded) === undefined && other.given?.interests === 0
    );
  }

  /** The rank by which some step has to see the effect of this one. */
  urgencyOf({ given, rank }: Entry, horizon: number): number {
    const next = given?.demanders[countWhile(given.demanders, ({ end }) => end < horizon)];
    return Math.min(rank, next?.rank ?? rank);
  }

  /** True when no order goes on from here. A step has just changed the value from `before` to `value`. */
  isHopeless(before: Value, value: Value, position: Position): boolean {
    if (this.hasAppends) return !this.canBeRead(value ?? '', position);
    return this.isShort(before, before === value, position) || this.isShort(value, true, position);
  }

  /** True when too few steps are left that set `value`, for all the steps that will demand it. */
  private isShort(value: Value, isThere: boolean, { horizon }: Position): boolean {
    const place = this.places.get(value);
    if (place === undefined || place.demands === 0) return false;
    const { knownSources, openSources } = place;
    const supply = Number(isThere) + knownSources + openSources;
    if (supply === 0) return true;
    const { chain, chainSpare, swaps, swapSpare } = (place.need ??= this.needOf(place));
    const swap = countWhile(swaps, ({ end }) => end < horizon);
    if (supply - place.swaps + (swapSpare[swap] ?? Infinity) < 0) return true;
    const first = countWhile(chain, ({ start }) => start <= horizon);
    const link = chain[first];
    if (link === undefined) return false;
    // If another value must be shown first and that step cannot be taken yet, the present visit will end.
    const usable =
      Number(isThere && link.departure <= horizon) + openSources + Math.min(knownSources, link.inTime);
    return usable + first + at(chainSpare, first) < 0;
  }

  private needOf({ value, demanders, sources }: Place): Need {
    const { byStart, byEnd } = this;
    const showsOther = (entry: Entry) => {
      const { requires = value, sets = value } = useOf(entry);
      return requires !== value || sets !== value;
    };
    const starts = sortedBy(sources, ({ start }) => start);
    const tooLateFor = (step: Entry) => starts.length - countWhile(starts, ({ start }) => start <= step.end);
    const chain = [];
    /** The first end of a step that shows another value after the last step of the chain. */
    let left = -Infinity;
    for (const step of demanders) {
      if (step.start <= left) continue;
      left = Infinity;
      for (
        let i = countWhile(byStart, ({ start }) => start <= step.end);
        (byStart[i]?.start ?? left) < left;
        i++
      ) {
        if (showsOther(at(byStart, i))) left = Math.min(left, at(byStart, i).end);
      }
      let departure = -Infinity;
      for (
        let i = countWhile(byEnd, ({ end }) => end < step.start) - 1;
        (byEnd[i]?.end ?? departure) > departure;
        i--
      ) {
        if (showsOther(at(byEnd, i))) departure = Math.max(departure, at(byEnd, i).start);
      }
      const inTime = countWhile(sources, isKnown) - countWhile(sources, ({ end }) => end < departure);
      chain.push({ start: step.start, departure, inTime, tooLate: tooLateFor(step) });
    }
    const swaps = demanders.filter(({ given }) => given !== undefined);
    return {
      chain,
      swaps,
      chainSpare: leastFrom(chain.map(({ tooLate }, i) => -(i + 1) - tooLate)),
      swapSpare: leastFrom(swaps.map((step, i) => swaps.length - 1 - i - tooLateFor(step))),
    };
  }

  /** With appends, true when appending to `value` cannot lead to a value that some step demands. */
  isDeadEnd(value: Value): boolean {
    const [texts, text] = [this.demandedTexts, value ?? ''];
    return texts !== undefined && !texts[countWhile(texts, (demanded) => demanded < text)]?.startsWith(text);
  }

  /**
   * False when a read must come before any step can set the value anew, and that read does not begin with the
   * present text.
   */
  private canBeRead(text: string, { underWay, begun }: Position): boolean {
    let read: Entry | undefined;
    for (let i = 0; ; i++) {
      const entry = underWay[i] ?? this.byStart[begun + i - underWay.length];
      if (entry === undefined || entry.start > (read?.end ?? Infinity)) break;
      if (entry.given !== undefined) return true;
      if (entry.isRead && entry.demanded !== undefined && entry.end < (read?.end ?? Infinity)) read = entry;
    }
    if (read === undefined || (useOf(read).requires ?? '').startsWith(text)) return true;
    return this.open.some(
      ({ given, kind }) => given !== undefined && (kind.open[kind.taken]?.start ?? Infinity) <= read.end,
    );
  }
}

function useOf({ uses }: Entry): Use {
  return uses[0] as Use;
}
