/** A replica without I/O: drives the Paxos core, applies the log, and serves requests and watches (replica.ts). */
export type * from './api.js';
export type * from './leadership/retention.js';
export type { LogEvent } from './log-events.js';
export * from './ports.js';
export * from './live-trace/step.js';
export { StepOrder } from './live-trace/step-order.js';
export type { ReportedStep } from './live-trace/happens-before.js';
export { longPollKeyOf } from './requests/job-long-poll.js';
export { ApplyError, type ApplyFailure } from './state/apply-failure.js';
export { DIGEST_SLOTS } from './state/state-digests.js';
export { Replica } from './replica.js';
export * from './wire/batch.js';
export * from './wire/log-codec.js';
export * from './wire/peer-codec.js';
export { SLOW_WRITE_MS } from './log/disk-prober.js';
export { LEADER_HOLD_DOWN_MS } from './sites/hold-down.js';
export { UnscrubbedSnapshotError } from './erasure/unscrubbed-snapshot-error.js';
