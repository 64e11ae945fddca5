/**
 * @kvd/load-generator: the load generator of `kvctl bench`, and helpers that it shares with the drills. This entry point exports
 * only what the command line needs on every start, so that it loads quickly. The rest is in `@kvd/load-generator/load`.
 */
export { formatNumber, formatSeconds } from './format.js';
export { WORKLOAD_NAMES, workloadOf } from './load/workloads.js';
export { sample, SEED_MAX, seededRandom } from './random.js';
export { RunSetupError } from './setup-error.js';
