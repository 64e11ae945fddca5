/** The benchmark and load generator: measures a running cluster under load from this process. */
export { Bench } from './bench.js';
export { benchFields, benchText, type BenchTarget } from './report.js';
export { TIMESTAMP_BYTES } from './values.js';
export type { BenchSettings, Workload, WorkloadName } from './workloads.js';
