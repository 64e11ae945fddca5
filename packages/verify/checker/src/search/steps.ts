/**
 * The data model of the linearizability search. It has three levels:
 * - A *step* is one operation of the history: its atomic preconditions and effects on a group of keys. It is *known* if
 *   the operation was acknowledged, and *open* if its outcome is unknown.
 * - A *way* is one possible execution of a step. An open transaction may have taken either branch, so it has several.
 * - A *move* is one elementary check or write within a way.
 *
 * For example, a successful compare-and-swap from "a" to "b" has one way with the single move
 * `{ requires: 'a', sets: 'b' }`. The value null means that the key is absent.
 *
 * Keys are identified by their index in the group. Most groups have one key, and most steps one move. partition.ts
 * creates steps; state.ts executes them.
 */
import type { Compare, Value } from '../history/operation.js';
import { distinct } from '../lists.js';

export interface TimeInterval {
  readonly start: number;
  /** Infinity when it is open: it may take effect at any time after its start, or never. */
  readonly end: number;
}

export interface Step extends TimeInterval {
  /** Index of the operation in the history. */
  readonly operation: number;
  /** The revision returned to the client. Only a hint: the search tries steps in revision order first. */
  readonly revision: number | undefined;
  /** The ways in which it may have taken effect. Several only for an open transaction. */
  readonly ways: readonly Way[];
}

/** Moves are executed in order, and each sees the effects of the preceding ones. */
export type Way = readonly Move[];

/** Preconditions, followed by effects. Fields that do not apply are undefined. */
export interface Move {
  key: number;
  /** The value must be this one. */
  requires: Value | undefined;
  /** The value must not be this one. */
  excludes: Value | undefined;
  /** A precondition on how many of a list of compares hold. Each compare names its own key, so `key` is not used. */
  tally: CompareCount | undefined;
  /** The value becomes this one. With `adds`, the sum must be this one. */
  sets: Value | undefined;
  /** This text is appended to the value. */
  appends: string | undefined;
  /** This integer is added to the value, which must be an integer or absent. */
  adds: string | undefined;
}

/** Requires that between `least` and `most` of these compares hold. */
export interface CompareCount {
  readonly compares: readonly { readonly key: number; readonly compare: Compare }[];
  readonly least: number;
  readonly most: number;
}

/** Creates a move with every field present. A uniform object shape keeps the search fast. */
export function makeMove(
  key: number,
  { requires, excludes, tally, sets, appends, adds }: Partial<Move>,
): Move {
  return { key, requires, excludes, tally, sets, appends, adds };
}

export function isKnown({ end }: TimeInterval): boolean {
  return end !== Infinity;
}

export function writes({ sets, appends, adds }: Move): boolean {
  return sets !== undefined || (appends ?? adds) !== undefined;
}

/** True if the move can change the value. Swapping a value for itself does not. */
export function changes(move: Move): boolean {
  return move.sets === undefined ? writes(move) : move.sets !== move.requires;
}

export function changesAnything({ ways }: Step): boolean {
  return ways.some((way) => way.some(changes));
}

export function keysOfMove({ key, tally }: Move): readonly number[] {
  return tally?.compares.map((each) => each.key) ?? [key];
}

export function keysOf(steps: readonly Step[]): number[] {
  return distinct(steps.flatMap(({ ways }) => ways.flat().flatMap(keysOfMove)));
}

/**
 * The net access of one way of a step to one key, summarized as a single move: what it requires before the way runs,
 * and what it leaves afterward. For example, "read 'a', write 'b', write 'c'" becomes `{ requires: 'a', sets: 'c' }`.
 *
 * If the last write has no `sets`, the value left depends on the previous one. `appends` is then always defined, as ''
 * if that write appends no text. `adds` is set if the way writes the key only by additions.
 */
export interface KeyAccess extends Move, TimeInterval {
  readonly step: Step;
  readonly way: Way;
  /** True if it can distinguish values by some means other than `requires`. */
  inspectsValue: boolean;
}

/** Returns one access for each way of the step and each key of that way. */
export function accessesOf(step: Step): KeyAccess[] {
  const accesses: KeyAccess[] = [];
  for (const way of step.ways) {
    // Most ways have one move on one key, and need no look-up.
    const byKey = way.length > 1 || way[0]?.tally ? new Map<number, KeyAccess>() : undefined;
    for (const move of way) {
      for (const key of keysOfMove(move)) {
        let access = byKey?.get(key);
        if (access === undefined) accesses.push((access = emptyAccess(step, way, key)));
        byKey?.set(key, access);
        mergeMove(access, move);
      }
    }
  }
  return accesses;
}

function emptyAccess(step: Step, way: Way, key: number): KeyAccess {
  const { start, end } = step;
  const { requires, excludes, tally, sets, appends, adds } = makeMove(key, {});
  return { key, requires, excludes, tally, sets, appends, adds, step, way, start, end, inspectsValue: false };
}

/** Merges the next move of a way into the net access to its key. */
function mergeMove(access: KeyAccess, move: Move): void {
  const { requires, excludes, tally, sets, appends, adds } = move;
  const isBeforeFirstWrite = !writes(access);
  if (isBeforeFirstWrite && access.requires === undefined) access.requires = requires;
  if (isBeforeFirstWrite && excludes !== undefined) access.excludes = excludes;
  // `access.requires` can express only one required value, checked before the way's first write to the key. Any other
  // check, and any addition, counts as inspecting the value.
  if (requires === undefined)
    access.inspectsValue ||= excludes !== undefined || tally !== undefined || adds !== undefined;
  else access.inspectsValue ||= !isBeforeFirstWrite || requires !== access.requires;
  if (!writes(move)) return;
  // Consecutive additions are summed. Any other write clears `adds`.
  if (isBeforeFirstWrite) access.adds = adds;
  else access.adds = adds && access.adds && String(BigInt(access.adds) + BigInt(adds));
  access.sets = sets;
  access.appends = sets === undefined ? (appends ?? '') : undefined;
}
