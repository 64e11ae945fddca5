/** Remembers when the numbers of a journal were given, in few marks, to tell which entries are older than a time. */
import type { ClusterMs } from '@kvd/protocol';

/** Says that all numbers up to `last` had been given at this time. */
export interface Mark {
  readonly last: number;
  readonly clusterMs: ClusterMs;
}

/** An age is known to this share of the time that entries are kept. */
const GRAINS = 16;
/** One mark for each grain that the time touches, at most GRAINS + 1, and one that is older than it. */
export const MARKS_MAX = GRAINS + 2;

/**
 * Returns the marks, ascending, with the new one added. Returns none if `keepMs` is 0, because then nobody
 * asks for ages.
 */
export function marked(marks: readonly Mark[], next: Mark, keepMs: number): readonly Mark[] {
  if (keepMs === 0) return [];
  const grainMs = Math.ceil(keepMs / GRAINS);
  const grainOf = ({ clusterMs }: Mark): number => Math.floor(clusterMs / grainMs);
  const earlier = marks.filter((mark) => grainOf(mark) < grainOf(next));
  // The last one of those that are too old covers the others.
  const old = earlier.findLastIndex(({ clusterMs }) => clusterMs + keepMs <= next.clusterMs);
  return [...earlier.slice(Math.max(0, old)), next];
}

/** The last number that was certainly given by this time; 0: none. */
export function givenBy(marks: readonly Mark[], clusterMs: ClusterMs): number {
  return marks.findLast((mark) => mark.clusterMs <= clusterMs)?.last ?? 0;
}
