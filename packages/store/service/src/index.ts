/** The key-value service on the replicated log, without I/O: it serves requests and watches (replica.ts). */
export type * from './api.js';
export type * from './leadership/retention.js';
export { journalTrimCommand } from './leadership/journal-trimmer.js';
export { LeaderQueueTimers } from './leadership/queue-timers.js';
export type { LogEvent, Trace } from './log-events.js';
export type * from './ports.js';
export * from './expiry/expiry-time.js';
export { longPollKeyOf } from './requests/job-long-poll.js';
export { Replica } from './replica.js';
export { UnvacuumedSnapshotError } from './erasure/unvacuumed-snapshot-error.js';
export * from './peer-protocol.js';
