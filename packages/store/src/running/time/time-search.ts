/**
 * Finds the last change before a moment in a long log without reading all of it: the first stamp of each part, and then the
 * parts around the moment.
 */
import type { Revision } from '@kvd/protocol';
import { Reckoning, type Stamp } from './reckoning.js';

/** A log in parts, ascending. */
interface StampedParts<S extends Stamp> {
  readonly count: number;
  /** Undefined: the part has no stamp. */
  first(part: number): Promise<S | undefined>;
  all(part: number): Promise<PartStamps<S>>;
}

interface PartStamps<S extends Stamp> {
  readonly stamps: readonly S[];
  /** What another clock showed at the end of the part, if that is known. */
  readonly other?: Stamp | undefined;
}

/** What is known of the times around a moment. */
interface TimesAround<S extends Stamp> {
  /** Ascending. Far from the moment, most are left out. */
  readonly stamps: readonly S[];
  /** When these changes were made. */
  readonly timesMs: readonly number[];
  /** Indexes of the last change up to the moment (-1: there is none); several where that cannot be decided. */
  readonly found: readonly number[];
}

/** @param now what the clock of who asks shows; undefined: that of the last part counts */
export async function searchByTime<S extends Stamp>(
  parts: StampedParts<S>,
  now: Stamp | undefined,
  atMs: number,
): Promise<TimesAround<S>> {
  const read = new Map<number, PartStamps<S>>();
  const firsts: (readonly S[])[] = [];
  for (let part = 0; part < parts.count; part += 1) {
    const first = await parts.first(part);
    firsts.push(first === undefined ? [] : [first]);
  }
  let wanted = parts.count === 0 ? [] : [parts.count - 1];
  for (;;) {
    for (const part of wanted) if (!read.has(part)) read.set(part, await parts.all(part));
    const known = firsts.map((first, part) => read.get(part)?.stamps ?? first);
    const others = [...read].sort(([a], [b]) => a - b).flatMap(([, { other }]) => other ?? []);
    const stamps = known.flat();
    const reckoning = new Reckoning(stamps, now === undefined ? others : [...others, now]);
    const found = reckoning.changesAt(atMs);
    const partOf = known.flatMap((each, part) => each.map(() => part));
    // The part after it tells how long nothing was done.
    wanted = found
      .flatMap((index) => [partOf[index] ?? 0, (partOf[index] ?? 0) + 1])
      .filter((part) => part < parts.count && !read.has(part));
    if (wanted.length === 0) return { stamps, timesMs: reckoning.timesMs, found };
  }
}

/** Says that any of these revisions may be meant. `madeMs` null: it is not known. */
export function uncertainText(
  atMs: number,
  choices: readonly { readonly revision: Revision; readonly madeMs: number | null }[],
): string {
  const names = choices.map(
    ({ revision, madeMs }) => `revision ${revision}${madeMs === null ? '' : ` (made ${timeText(madeMs)})`}`,
  );
  return `nobody knows what was there at ${timeText(atMs)}: a clock was wrong then, or the cluster stood still. Choose ${names.join(' or ')}`;
}

const DATE_MS_MAX = 8.64e15;

export const timeText = (ms: number): string => new Date(Math.min(ms, DATE_MS_MAX)).toISOString();
