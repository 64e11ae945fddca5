/** The size of randomized tests. `npm run test:all` sets KVD_TEST_FULL=1, which selects the larger sizes. */
export const IS_FULL_RUN = process.env.KVD_TEST_FULL === '1';

/** Chooses a number of seeds, steps or faults, or a duration. */
export function scaled(normal: number, full: number): number {
  return IS_FULL_RUN ? full : normal;
}
