/** Measures a running cluster under load from this process. */
export { KeySpace } from './keys.js';
export { measure } from './measure.js';
export { Meter } from './meter.js';
export { Progress } from './progress.js';
export { loadRecords, removeEntries, removeRecords } from './records.js';
export { benchFields, benchText, type Target } from './report.js';
export { STAMP_BYTES, Values } from './values.js';
export type { BenchSetting, Workload, WorkloadName } from './workloads.js';
