/**
 * @kvd/trials: drills and benchmarks, the implementation of `kvctl drill` and `kvctl bench`. This entry point exports
 *   only what the command line needs on every start, and loads quickly. The rest is in `@kvd/trials/drill` and
 *   `@kvd/trials/bench`.
 */
export { WORKLOAD_NAMES, workloadOf } from './load/workloads.js';
export { messageOf, number, seconds } from './format.js';
export { pick, SEED_MAX, seededRandom } from './random.js';

/** A drill or benchmark could not start: no cluster was founded, or its watches did not start. */
export class TrialSetupError extends Error {}
