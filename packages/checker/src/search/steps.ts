/**
 * A step: what an operation demands of a group of keys at one moment, and what it does to them. Keys are places
 * in their group. Most groups have one key, and most steps one move. partition.ts makes steps; state.ts runs
 * them.
 */
import type { Compare, Value } from '../history/operation.js';
import { distinct } from '../lists.js';

export interface Timed {
  readonly start: number;
  /** Infinity when it is open: it may take effect at any time after its start, or never. */
  readonly end: number;
}

export interface Step extends Timed {
  /** Index of the operation in the history. */
  readonly operation: number;
  /** The revision that the client was told. The search tries this place first, and others after it. */
  readonly revision: number | undefined;
  /** The ways in which it may have taken effect. Several only for an open transaction. */
  readonly ways: readonly Way[];
}

/** Moves are done one after the other, and each sees what the ones before left. */
export type Way = readonly Move[];

/** Demands, then effects. Fields that do not apply are undefined. */
export interface Move {
  key: number;
  /** The value must be this one. */
  requires: Value | undefined;
  /** The value must not be this one. */
  excludes: Value | undefined;
  /** A demand that no single value expresses. It has its own keys. */
  tally: Tally | undefined;
  /** The value becomes this one. With `adds`, the sum must be this one. */
  sets: Value | undefined;
  /** This text is appended to the value. */
  appends: string | undefined;
  /** This integer is added to the value, which must be an integer or absent. */
  adds: string | undefined;
}

/** Of these compares, from `least` to `most` must hold. */
export interface Tally {
  readonly compares: readonly { readonly key: number; readonly compare: Compare }[];
  readonly least: number;
  readonly most: number;
}

/** All moves have all fields, which keeps the search quick. */
export function makeMove(
  key: number,
  { requires, excludes, tally, sets, appends, adds }: Partial<Move>,
): Move {
  return { key, requires, excludes, tally, sets, appends, adds };
}

export function isKnown({ end }: Timed): boolean {
  return end !== Infinity;
}

export function writes({ sets, appends, adds }: Move): boolean {
  return sets !== undefined || (appends ?? adds) !== undefined;
}

/** True when the move can leave another value than it found. A swap of a value for itself cannot. */
export function changes(move: Move): boolean {
  return move.sets === undefined ? writes(move) : move.sets !== move.requires;
}

export function changesAnything({ ways }: Step): boolean {
  return ways.some((way) => way.some(changes));
}

export function keysOfMove({ key, tally }: Move): readonly number[] {
  return tally?.compares.map((placed) => placed.key) ?? [key];
}

export function keysOf(steps: readonly Step[]): number[] {
  return distinct(steps.flatMap(({ ways }) => ways.flat().flatMap(keysOfMove)));
}

/**
 * All that one way of a step does with one key, as if it were one move. It demands what must be there before
 * the way, and leaves what is there after it. A value that depends on the one before counts as appending ''.
 * `adds` is there if the way writes the key by additions alone.
 */
export interface Use extends Move, Timed {
  readonly step: Step;
  readonly way: Way;
  /** True when it can tell values apart in another way than by `requires`. */
  looks: boolean;
}

/** One use for each way of the step and each key of that way. */
export function usesOf(step: Step): Use[] {
  const uses: Use[] = [];
  for (const way of step.ways) {
    // Most ways have one move on one key, and need no look-up.
    const byKey = way.length > 1 || way[0]?.tally ? new Map<number, Use>() : undefined;
    for (const move of way) {
      for (const key of keysOfMove(move)) {
        let use = byKey?.get(key);
        if (use === undefined) uses.push((use = emptyUse(step, way, key)));
        byKey?.set(key, use);
        fold(use, move);
      }
    }
  }
  return uses;
}

function emptyUse(step: Step, way: Way, key: number): Use {
  const { start, end } = step;
  const { requires, excludes, tally, sets, appends, adds } = makeMove(key, {});
  return { key, requires, excludes, tally, sets, appends, adds, step, way, start, end, looks: false };
}

function fold(use: Use, move: Move): void {
  const { requires, excludes, tally, sets, appends, adds } = move;
  const isUnwritten = !writes(use);
  if (isUnwritten && use.requires === undefined) use.requires = requires;
  if (isUnwritten && excludes !== undefined) use.excludes = excludes;
  use.looks ||=
    requires === undefined
      ? excludes !== undefined || (tally ?? adds) !== undefined
      : !isUnwritten || requires !== use.requires;
  if (!writes(move)) return;
  use.adds = isUnwritten ? adds : adds && use.adds && String(BigInt(use.adds) + BigInt(adds));
  use.sets = sets;
  use.appends = sets === undefined ? (appends ?? '') : undefined;
}
