/**
 * @kvd/trials: what `kvctl drill` and `kvctl bench` do. This door has what the command line needs at every start, and
 * loads quickly. The rest is behind `@kvd/trials/drill` and `@kvd/trials/bench`.
 */
export { WORKLOAD_NAMES, workloadOf } from './bench/workloads.js';
export { SEED_MAX, seededRandom } from './random.js';

/** A trial could not begin: no cluster was founded, or its watches did not start. */
export class NotBegun extends Error {}
