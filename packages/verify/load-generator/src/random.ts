/** Seeded pseudorandom choices. The same seed gives the same choices. */

/** Only the low 32 bits of a seed count. */
export const SEED_MAX = 2 ** 32 - 1;

/** Returns a generator of numbers from 0 up to, and not including, 1. (mulberry32) */
export function seededRandom(seed: number): () => number {
  let state = seed >>> 0;
  return () => {
    state = (state + 0x6d2b79f5) >>> 0;
    let mixed = Math.imul(state ^ (state >>> 15), state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32;
  };
}

/** Picks `count` different elements, in random order. */
export function sample<T>(random: () => number, candidates: readonly T[], count: number): T[] {
  const rest = [...candidates];
  const picked: T[] = [];
  while (picked.length < count && rest.length > 0)
    picked.push(...rest.splice(Math.floor(random() * rest.length), 1));
  return picked;
}
