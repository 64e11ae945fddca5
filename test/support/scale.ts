/** The size of tests. The runner sets these variables. */

/** True in `npm run test:all`, which adds the cases that need gigabytes or minutes. */
export const IS_FULL_RUN = process.env.KVD_TEST_FULL === '1';

/** Chooses a number of seeds, steps or faults, or a duration. `npm run test:search` runs the file, with the larger one. */
export function scaled(normal: number, inSearch: number): number {
  return process.env.KVD_TEST_SEARCH === '1' ? inSearch : normal;
}
