/** The benchmark and load generator: measures a running cluster under load from this process. */
export { Bench } from './bench.js';
export { benchFields, benchText, type Target } from './report.js';
export { STAMP_BYTES } from './values.js';
export type { BenchSetting, Workload, WorkloadName } from './workloads.js';
