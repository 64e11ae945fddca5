/**
 * The steps of a group, prepared for the search, and which of them are taken. Known steps were answered and
 * must find a place in the order. Open steps may be left out. There may be thousands of them, and they stay open
 * for ever, so they are looked up by what they leave. Steps are taken and given back like a stack. This file
 * decides nothing; search.ts does.
 */
import type { Value } from '../history/operation.js';
import { at, groupBy, least, obtain, sortedBy } from '../lists.js';
import { type Entry, Lookahead } from './lookahead.js';
import type { State } from './state.js';
import { changes, changesAnything, isKnown, type Step, type Use, usesOf, type Way } from './steps.js';
import { tighten } from './tighten.js';

/** A step that may come next, in one of its ways. */
export interface Choice {
  readonly entry: Entry;
  readonly way: Way;
  /** Lower is tried earlier. */
  readonly urgency?: number;
}

/** A use by which the open steps of a kind change a key. */
interface Giver {
  readonly kind: Entry['kind'];
  readonly use: Use;
}

export class Problem {
  /** The known steps in order of their starts. */
  readonly known: readonly Entry[];
  readonly open: readonly Entry[];
  /** Number of bits that known steps have among them. */
  readonly slots: number;
  /** One bit for each open step that is taken. */
  readonly openTaken: Int32Array;
  readonly trail: Entry[] = [];
  /** Only a register has one: a single key whose steps each make one move, without tally or addition. */
  readonly lookahead: Lookahead | undefined;
  /** The end by which it is plain without a search that there is no order, or Infinity. */
  readonly impossibleAt: number = Infinity;
  private readonly givers: readonly Giver[];
  /** By key, and by the value that they leave. Under undefined are those that compute it. */
  private readonly giving = new Map<number, Map<Value | undefined, Giver[]>>();

  constructor(
    steps: readonly Step[],
    readonly keys: number,
    readonly initial: Value,
  ) {
    const isRegister = keys === 1 && steps.every(isSimple);
    const tightened = isRegister ? tighten(steps, initial) : steps;
    const kinds = new Map<string, Entry['kind']>();
    const entries = sortedBy(tightened ?? [], ({ start }) => start).map((step): Entry => {
      const isRead = !changesAnything(step);
      const name = isRead ? '' : JSON.stringify(step.ways);
      const kind = obtain(kinds, name, () => ({ open: [], taken: 0, first: undefined }));
      return {
        step,
        start: step.start,
        end: step.end,
        uses: usesOf(step),
        isRead,
        kind,
        rank: Infinity,
        bit: 0,
        demanded: undefined,
        given: undefined,
      };
    });
    this.known = entries.filter(isKnown);
    this.open = entries.filter((entry) => !isKnown(entry) && !entry.isRead);
    this.openTaken = new Int32Array(Math.ceil(this.open.length / 32));
    this.open.forEach((entry, bit) => {
      entry.bit = bit;
      entry.kind.open.push(entry);
    });
    this.givers = this.open
      .filter((entry) => entry === entry.kind.open[0])
      .flatMap(({ kind, uses }) => uses.filter(changes).map((use) => ({ kind, use })));
    for (const [key, givers] of groupBy(this.givers, ({ use }) => use.key)) {
      const byValue = obtain(this.giving, key, () => new Map<Value | undefined, Giver[]>());
      for (const giver of givers) obtain(byValue, giver.use.sets, () => []).push(giver);
    }
    const byEnd = sortedBy(this.known, ({ end }) => end);
    byEnd.forEach((entry, rank) => (entry.rank = rank));
    this.slots = assignBits(this.known, byEnd);
    if (tightened === undefined) this.impossibleAt = -Infinity;
    else if (isRegister) this.lookahead = new Lookahead(this.known, byEnd, this.open);
    else this.impossibleAt = firstUnwritten(entries, initial);
  }

  take(entry: Entry): void {
    this.trail.push(entry);
    this.count(entry, 1);
  }

  /** Gives back all but the first `depth` steps. */
  backTo(depth: number): void {
    while (this.trail.length > depth) this.count(this.trail.pop() as Entry, -1);
  }

  private count(entry: Entry, taken: 1 | -1): void {
    this.lookahead?.count(entry, -taken);
    if (isKnown(entry)) return;
    entry.kind.taken += taken;
    flip(this.openTaken, entry.bit);
  }

  /** In a register, the open steps that have begun by `horizon` and leave `value`. */
  leaving(value: Value, horizon: number): Entry[] {
    const givers = this.giving.get(0)?.get(value) ?? [];
    return givers.map(({ kind }) => nextOf(kind, horizon)).filter((entry) => entry !== undefined);
  }

  /** All ways of open steps that have begun by `horizon`. The oldest is last, and so tried first. */
  everyOpen(horizon: number): Choice[] {
    const choices = new Map<Way, Choice>();
    for (const { kind, use } of this.givers) {
      const entry = nextOf(kind, horizon);
      if (entry !== undefined) choices.set(use.way, { entry, way: use.way });
    }
    return [...choices.values()].reverse();
  }

  /**
   * The ways of open steps that can be taken now and give `blocked` steps what they demand, directly or through
   * other open steps.
   */
  helping(blocked: readonly Entry[], horizon: number, state: State): Choice[] {
    const choices: Choice[] = [];
    const looked = new Set<Way>();
    const wanted = this.open.length === 0 ? [] : blocked.flatMap(({ uses }) => unmet(uses, state));
    for (const { key, requires } of wanted) {
      const byValue = this.giving.get(key);
      const givers =
        requires === undefined
          ? (byValue?.values() ?? [])
          : [byValue?.get(requires), byValue?.get(undefined)];
      for (const ofValue of givers) {
        for (const {
          kind,
          use: { way, sets },
        } of ofValue ?? []) {
          const entry = nextOf(kind, horizon);
          if (entry === undefined || looked.has(way)) continue;
          const left = state.after(way, key);
          if (sets === undefined && requires !== undefined && left !== requires) continue;
          looked.add(way);
          if (left !== undefined) choices.push({ entry, way });
          else
            for (const use of unmet(
              at(kind.open, 0).uses.filter((each) => each.way === way),
              state,
            ))
              wanted.push(use);
        }
      }
    }
    return choices;
  }
}

function isSimple({ ways }: Step): boolean {
  const way = at(ways, 0);
  return ways.length === 1 && way.length === 1 && (way[0]?.tally ?? way[0]?.adds) === undefined;
}

/** Of the open steps of a kind, only the first one that is not taken may come next. */
function nextOf({ open, taken }: Entry['kind'], horizon: number): Entry | undefined {
  const entry = open[taken];
  return entry !== undefined && entry.start <= horizon ? entry : undefined;
}

/**
 * The uses of one way that miss the value which they require. If none does, but the way still cannot run, those
 * that look at their key: they need another value.
 */
function unmet(uses: readonly Use[], state: State): Use[] {
  const missing = uses.filter(
    ({ key, requires }) => requires !== undefined && requires !== state.values[key],
  );
  if (missing.length > 0) return missing;
  const looking = uses.filter(({ looks }) => looks);
  const [first] = looking;
  return first !== undefined && state.after(first.way, first.key) === undefined ? looking : [];
}

/** Gives steps that are under way at the same time different bits. Returns how many it needed. */
function assignBits(byStart: readonly Entry[], byEnd: readonly Entry[]): number {
  const free: number[] = [];
  let [slots, ended] = [0, 0];
  for (const entry of byStart) {
    while (at(byEnd, ended).end < entry.start) free.push(at(byEnd, ended++).bit);
    entry.bit = free.pop() ?? slots++;
  }
  return slots;
}

/** The first end of a step that found a value which nobody wrote. */
function firstUnwritten(entries: readonly Entry[], initial: Value): number {
  const written = new Map<number, Set<Value | undefined>>();
  for (const { uses } of entries) {
    for (const use of uses) if (changes(use)) obtain(written, use.key, () => new Set()).add(use.sets);
  }
  const isUnwritten = ({ key, requires = initial }: Use) => {
    const values = written.get(key);
    return requires !== initial && !values?.has(requires) && !values?.has(undefined);
  };
  return least(entries, ({ uses, end }) => (uses.some(isUnwritten) ? end : Infinity));
}

export function flip(words: Int32Array, bit: number): void {
  words[bit >>> 5] = (words[bit >>> 5] as number) ^ (1 << bit);
}
