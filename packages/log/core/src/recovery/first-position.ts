/**
 * Chooses where a restored or recovered cluster continues counting: the first index of a log, or the revision of a store.
 * The clusters that were made from the same backup know nothing of each other, so a fixed step would give them the same positions.
 *
 * Rule: a new cluster continues at the time of its creation, in microseconds since 1970.
 * Why safe: no cluster makes a million changes a second for its whole life, so that is above the positions of every cluster
 *   that has stopped before. Positions thereby also keep increasing, as fencing tokens must.
 *
 * Rule: that time is a random one of the next `CREATION_SPREAD_MS`, and the cluster does not start before it.
 * Why: clocks that show the same time then lead to different positions, and a later restore still to higher ones.
 *
 * Rule: if the clock is behind the state, the step is random.
 * Why: such a clock orders nothing. Two clusters of n changes then share a position with a probability of 2n in 10^12.
 */
export const CREATION_SPREAD_MS = 500;
const POSITIONS_PER_MS = 1_000;
/** The smallest step if the clock is wrong, and how much larger it may be. */
const FALLBACK_STEP = 1_000_000_000;
const FALLBACK_SPREAD = 1_000_000_000_000;
/** The year 2200. A later time would leave too few safe integers. */
const CLOCK_MS_MAX = Date.UTC(2200, 0);

/** What is known about the cluster that a new one continues. */
export interface FormerCluster {
  /** It has used no position above this one, as far as is known. */
  readonly position: number;
  /** A time at which it existed, or 0. */
  readonly timeMs: number;
}

/**
 * @param createdMs the time of the creation, with a fraction for the microseconds
 * @param random from 0 to below 1
 */
export function firstPositionAfter(
  { position, timeMs }: FormerCluster,
  createdMs: number,
  random: number,
): number {
  const byClock = Math.floor(createdMs * POSITIONS_PER_MS);
  if (byClock > position && createdMs >= timeMs && createdMs < CLOCK_MS_MAX) return byClock;
  const byState = timeMs < CLOCK_MS_MAX ? Math.floor(timeMs) * POSITIONS_PER_MS : 0;
  return Math.max(position, byState) + FALLBACK_STEP + Math.floor(random * FALLBACK_SPREAD);
}
