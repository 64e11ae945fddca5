/**
 * The seeds of randomized tests, and a small random number generator. Seeds are fixed, so that the verdict on a change does
 * not depend on chance. KVD_TEST_SEED selects others, and `npm run test:search` sets it to a fresh one.
 */

export function testSeed(fixed = 1): number {
  return Number(process.env.KVD_TEST_SEED ?? fixed);
}

/** How many seeds or generated cases a test tries. KVD_TEST_RUNS overrides it. */
export function testRuns(usual: number): number {
  return Number(process.env.KVD_TEST_RUNS ?? usual);
}

/** Consecutive seeds, for a test that tries several. */
export function testSeeds(usualCount: number, fixedFirst = 1): number[] {
  return Array.from({ length: testRuns(usualCount) }, (_, index) => testSeed(fixedFirst) + index);
}

/** Returns numbers from 0 up to, but not including, 1. (mulberry32) */
export function seededRandom(seed: number): () => number {
  let state = seed >>> 0;
  return () => {
    state = (state + 0x6d2b79f5) >>> 0;
    let z = state;
    z = Math.imul(z ^ (z >>> 15), z | 1);
    z ^= z + Math.imul(z ^ (z >>> 7), z | 61);
    return ((z ^ (z >>> 14)) >>> 0) / 2 ** 32;
  };
}

/** Picks `count` different elements. */
export function pick<T>(random: () => number, from: readonly T[], count: number): T[] {
  const rest = [...from];
  const picked: T[] = [];
  while (picked.length < count && rest.length > 0)
    picked.push(...rest.splice(Math.floor(random() * rest.length), 1));
  return picked;
}
