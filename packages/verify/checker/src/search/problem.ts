/**
 * The input and the bookkeeping of the linearizability search (search.ts) for one group of keys (keys that transactions
 * connect, and that must be checked together): the group's steps, indexed for the search, and which of them have been
 * taken. A step is one operation, and taking it appends it to the linearization. Steps are taken and undone in stack
 * order.
 *
 * Known steps were acknowledged and must appear in the linearization. Open steps have an unknown outcome and may be
 * omitted. There can be thousands of open steps and they never end, so they are indexed by the value they write. Steps
 * with identical preconditions and effects are interchangeable, and share a `kind`.
 *
 * A way is one possible execution of a step, such as a branch of a transaction (steps.ts). A key access sums up what a
 * way requires of one key and writes to it. The horizon is the earliest end time among the known steps not yet taken:
 * only a step that starts by then can come next.
 *
 * In a key access, `requires` is the value that the key must have, and `sets` the value that it gets. A write whose
 * `sets` is undefined computes its value from the previous one, as an append does. An `entry` is a SearchStep.
 */
import type { Value } from '../history/operation.js';
import { at, groupBy, minOf, getOrCreate, sortedBy } from '../lists.js';
import { type SearchStep, Lookahead } from './lookahead.js';
import type { ModelState } from './state.js';
import {
  changes,
  changesAnything,
  isKnown,
  type Step,
  type KeyAccess,
  accessesOf,
  type Way,
} from './steps.js';
import { tighten } from './tighten.js';

/** The index of the only key of a register. */
const REGISTER_KEY = 0;

/** A step that may come next, in one of its ways. */
export interface Choice {
  readonly entry: SearchStep;
  readonly way: Way;
  /** The search order: a choice with a lower number is tried earlier. */
  readonly urgency?: number;
}

/** A key access through which the open steps of one kind change a key. */
interface OpenWriter {
  readonly kind: SearchStep['kind'];
  readonly access: KeyAccess;
}

export class SearchProblem {
  /** The known steps in order of their starts. */
  readonly known: readonly SearchStep[];
  /** The open steps that change something, in order of their starts. */
  readonly open: readonly SearchStep[];
  /** The size of a bit mask of in-flight known steps. Steps that do not overlap in time can share a bit. */
  readonly maskBits: number;
  /** One bit for each open step that is taken. */
  readonly openTaken: Int32Array;
  /** The steps taken so far, in order: the linearization being built. */
  readonly trail: SearchStep[] = [];
  /** Extra pruning rules. Set only for a register: a single key whose steps all satisfy `isSimple()`. */
  readonly lookahead: Lookahead | undefined;
  /**
   * The end time by which it is evident without a search that no linearization exists. -Infinity if that is evident but
   * the time is unknown; Infinity if it is not evident.
   */
  readonly impossibleAt: number = Infinity;
  private readonly openWriters: readonly OpenWriter[];
  /** Indexed by key, then by the value written. Writers that compute their value are stored under undefined. */
  private readonly writersByValue = new Map<number, Map<Value | undefined, OpenWriter[]>>();

  constructor(
    steps: readonly Step[],
    /** The number of keys in the group. Keys are identified by their index. */
    readonly keys: number,
    /** The value of every key before the first step. */
    readonly initial: Value,
  ) {
    const isRegister = keys === 1 && steps.every(isSimple);
    // tighten() narrows the steps' time intervals, and returns undefined if that proves a violation.
    const tightened = isRegister ? tighten(steps, initial) : steps;
    const searchSteps = toSearchSteps(tightened ?? []);
    this.known = searchSteps.filter(isKnown);
    this.open = searchSteps.filter((entry) => !isKnown(entry) && !entry.isRead);
    this.openTaken = new Int32Array(Math.ceil(this.open.length / 32));
    this.open.forEach((entry, bit) => {
      entry.bit = bit;
      entry.kind.open.push(entry);
    });
    // The first open step of each kind stands for all of them.
    this.openWriters = this.open
      .filter((entry) => entry === entry.kind.open[0])
      .flatMap(({ kind, accesses }) => accesses.filter(changes).map((access) => ({ kind, access })));
    for (const [key, openWriters] of groupBy(this.openWriters, ({ access }) => access.key)) {
      const byValue = getOrCreate(this.writersByValue, key, () => new Map<Value | undefined, OpenWriter[]>());
      for (const writer of openWriters) getOrCreate(byValue, writer.access.sets, () => []).push(writer);
    }
    const byEnd = sortedBy(this.known, ({ end }) => end);
    byEnd.forEach((entry, rank) => (entry.rank = rank));
    this.maskBits = assignBits(this.known, byEnd);
    if (tightened === undefined) this.impossibleAt = -Infinity;
    else if (isRegister) this.lookahead = new Lookahead(this.known, byEnd, this.open);
    else this.impossibleAt = firstUnwrittenReadEnd(searchSteps, initial);
  }

  take(entry: SearchStep): void {
    this.trail.push(entry);
    this.updateCounts(entry, 1);
  }

  /** Backtracks: undoes all but the first `depth` steps. */
  backtrackTo(depth: number): void {
    while (this.trail.length > depth) this.updateCounts(this.trail.pop() as SearchStep, -1);
  }

  /** Records that a step was taken (`delta` is 1) or undone (`delta` is -1). */
  private updateCounts(entry: SearchStep, delta: 1 | -1): void {
    this.lookahead?.count(entry, -delta);
    if (isKnown(entry)) return;
    entry.kind.taken += delta;
    flip(this.openTaken, entry.bit);
  }

  /** In a register, returns the open steps that have started by `horizon` and write `value`. */
  openWritersOf(value: Value, horizon: number): SearchStep[] {
    const openWriters = this.writersByValue.get(REGISTER_KEY)?.get(value) ?? [];
    return openWriters
      .map(({ kind }) => nextOpenStepOf(kind, horizon))
      .filter((entry) => entry !== undefined);
  }

  /** All ways of open steps that have begun by `horizon`. The oldest is last, and so tried first. */
  allOpenChoices(horizon: number): Choice[] {
    const choices = new Map<Way, Choice>();
    for (const { kind, access } of this.openWriters) {
      const entry = nextOpenStepOf(kind, horizon);
      if (entry !== undefined) choices.set(access.way, { entry, way: access.way });
    }
    return [...choices.values()].reverse();
  }

  /**
   * Returns the ways of open steps that can be taken now and that satisfy the preconditions of the `blocked` steps,
   * directly or through other open steps.
   */
  unblockingChoices(blocked: readonly SearchStep[], horizon: number, state: ModelState): Choice[] {
    const choices: Choice[] = [];
    const visited = new Set<Way>();
    // A work list of unmet preconditions. The loop appends those of open writers that are blocked themselves.
    const unmet =
      this.open.length === 0 ? [] : blocked.flatMap(({ accesses }) => unmetPreconditions(accesses, state));
    for (const { key, requires } of unmet) {
      for (const writers of this.candidateWriters(key, requires)) {
        for (const { kind, access } of writers ?? []) {
          const { way } = access;
          const entry = nextOpenStepOf(kind, horizon);
          if (entry === undefined || visited.has(way)) continue;
          // The value that this writer would leave under the key, or undefined if it cannot run now.
          const valueAfter = state.valueAfter(way, key);
          const isComputed = access.sets === undefined;
          if (isComputed && requires !== undefined && valueAfter !== requires) continue;
          visited.add(way);
          if (valueAfter !== undefined) {
            choices.push({ entry, way });
            continue;
          }
          const accessesOfWay = at(kind.open, 0).accesses.filter((each) => each.way === way);
          for (const precondition of unmetPreconditions(accessesOfWay, state)) unmet.push(precondition);
        }
      }
    }
    return choices;
  }

  /**
   * The lists of open writers that may give `key` the required value: those that write this value, and those that
   * compute theirs. If no specific value is required, all writers of the key.
   */
  private candidateWriters(key: number, requires: Value | undefined): Iterable<OpenWriter[] | undefined> {
    const byValue = this.writersByValue.get(key);
    if (requires === undefined) return byValue?.values() ?? [];
    return [byValue?.get(requires), byValue?.get(undefined)];
  }
}

/** Sorts the steps by start, and gives each its kind. `rank`, `bit`, `required` and `written` are filled in later. */
function toSearchSteps(steps: readonly Step[]): SearchStep[] {
  const kinds = new Map<string, SearchStep['kind']>();
  return sortedBy(steps, ({ start }) => start).map((step): SearchStep => {
    const isRead = !changesAnything(step);
    const kindKey = isRead ? '' : JSON.stringify(step.ways);
    const kind = getOrCreate(kinds, kindKey, () => ({ open: [], taken: 0, first: undefined }));
    return {
      step,
      start: step.start,
      end: step.end,
      accesses: accessesOf(step),
      isRead,
      kind,
      rank: Infinity,
      bit: 0,
      required: undefined,
      written: undefined,
    };
  });
}

/** True if the step is a single check or write of one key, with no count of compares (tally) and no addition. */
function isSimple({ ways }: Step): boolean {
  const way = at(ways, 0);
  return ways.length === 1 && way.length === 1 && (way[0]?.tally ?? way[0]?.adds) === undefined;
}

/** Of the open steps of a kind, only the first one that is not taken may come next. */
function nextOpenStepOf({ open, taken }: SearchStep['kind'], horizon: number): SearchStep | undefined {
  const entry = open[taken];
  return entry !== undefined && entry.start <= horizon ? entry : undefined;
}

/**
 * Returns the key accesses of one way whose required value is not present. If there are none but the way still cannot
 * run, returns those that check their key in another way, such as "the value is not X" (`inspectsValue`).
 */
function unmetPreconditions(accesses: readonly KeyAccess[], state: ModelState): KeyAccess[] {
  const missing = accesses.filter(
    ({ key, requires }) => requires !== undefined && requires !== state.values[key],
  );
  if (missing.length > 0) return missing;
  const inspecting = accesses.filter(({ inspectsValue }) => inspectsValue);
  const [first] = inspecting;
  return first !== undefined && state.valueAfter(first.way, first.key) === undefined ? inspecting : [];
}

/** Assigns distinct bits to concurrent steps. Returns the number of bits used. */
function assignBits(byStart: readonly SearchStep[], byEnd: readonly SearchStep[]): number {
  const freeBits: number[] = [];
  let maskBits = 0;
  let endedCount = 0;
  for (const entry of byStart) {
    while (at(byEnd, endedCount).end < entry.start) freeBits.push(at(byEnd, endedCount++).bit);
    entry.bit = freeBits.pop() ?? maskBits++;
  }
  return maskBits;
}

/** Returns the earliest end of a step that read a value that was never written, or Infinity if there is none. */
function firstUnwrittenReadEnd(searchSteps: readonly SearchStep[], initial: Value): number {
  const written = new Map<number, Set<Value | undefined>>();
  for (const { accesses } of searchSteps) {
    for (const access of accesses)
      if (changes(access)) getOrCreate(written, access.key, () => new Set()).add(access.sets);
  }
  const isUnwritten = ({ key, requires = initial }: KeyAccess) => {
    const values = written.get(key);
    return requires !== initial && !values?.has(requires) && !values?.has(undefined);
  };
  return minOf(searchSteps, ({ accesses, end }) => (accesses.some(isUnwritten) ? end : Infinity));
}

/** Toggles one bit of a bit set that is stored as 32-bit words. */
export function flip(words: Int32Array, bit: number): void {
  words[bit >>> 5] = (words[bit >>> 5] as number) ^ (1 << bit);
}
