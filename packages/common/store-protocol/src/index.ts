/**
 * The wire protocol between the store's clients and replicas: commands, requests, responses and limits, with their binary
 * and JSON encodings. It includes the log's protocol, on which it builds. It does no I/O, so a client pulls in no server code.
 */
export * from '@kvd/protocol';
// These replace the log's gates of the same names, which know only its own capabilities.
export { type Capability, supports, versionOf } from './capabilities.js';
export * from './limits.js';
export * from './error-reasons.js';
export * from './journal/journal-gap.js';
export * from './journal/journals.js';
export type * from './erasure/erasures.js';
export * from './erasure/erasure-codec.js';
export * from './erasure/erasure-json.js';
export * from './erasure/erasure-ranges.js';
export * from './erasure/due-compensations.js';
export * from './erasure/job-relatives.js';
export * from './erasure/unscoped-prefix.js';
export * from './erasure/partial-object.js';
export * from './erasure/purge-status.js';
export { prefixEnd, rangeOfKey } from './prefix.js';
export * from './system-keyspace.js';
export * from './queue/queues.js';
export * from './queue/bulk-changes.js';
export * from './queue/effects.js';
export * from './queue/event-history.js';
export * from './queue/job-options.js';
export * from './queue/jobs-query.js';
export * from './queue/queue-changes.js';
export * from './queue/queue-reference.js';
export * from './queue/trace-context.js';
export * from './queue/pending-retry.js';
export { type JobName, linkKey, linkValue, reopenedWaitValue } from './queue/relatives.js';
export * from './queue/reopen.js';
export * from './queue/queue-counts.js';
export * from './queue/repair.js';
export * from './queue/schedules.js';
export * from './queue/step-records.js';
export * from './queue/waits.js';

export { decodeCommand, decodeLoggedCommand, encodeCommand, splitToken } from './commands/command-codec.js';
export { checkKey, checkValue, NO_ORIGIN } from './commands/command-fields.js';
export * from './commands/command-peek.js';
export * from './commands/replace-origin.js';
export type * from './commands/commands.js';
export { parseInt64 } from './commands/int64.js';
export { checkLeaseId, leaseNumber } from './commands/lease-id.js';
export {
  decodeResult,
  encodeResult,
  operationResultBytesHint,
  resultBytesHint,
  resultCodec,
  createdRevisionOf,
} from './commands/result-codec.js';
export type { TxnParts } from './commands/txn-codec.js';

export {
  type Bytes,
  checkKeepLease,
  checkLease,
  checkOptions,
  checkNotUndefined,
  copyBytes,
  type KeyRange,
  ownedBytes,
  RANGE_OPTIONS,
  type RangeOptions,
  toBytes,
  toDeleteRange,
  toRange,
} from './operations/arguments.js';
export type { AddDone } from './operations/add.js';
export type { AppendDone } from './operations/append.js';
export type { DeleteDone } from './operations/delete.js';
export type { Enqueue, EnqueueDone } from './operations/enqueue.js';
export type { JobMoved, JobTarget, MoveJob } from './operations/move-job.js';
export type { JobState } from './queue/job-state.js';
export type { AddWait, CallJob, WaitAdded, WaitOptions, WaitTarget } from './operations/add-wait.js';
export {
  type AttemptEnd,
  attemptEnd,
  type AttemptOptions,
  type AttemptReference,
  type CachedHandler,
  type CompleteJob,
  type CompleteOptions,
  ERROR_CAUSE_BYTES_MAX,
  type FailJob,
  type FailOptions,
  type JobChanged,
  type JobChangeOptions,
  type JobEventOperation,
  type JobReference,
  type ReleaseJob,
  type ReleaseJobOptions,
  type RemoveJob,
  type RequestCancel,
  type ResumeJob,
  type RetryJob,
  type RunJobNow,
  type SuspendJob,
} from './operations/job-events.js';
export { type RecordStep, recordStepOperation, type StepRecorded } from './operations/record-step.js';
export { checkChildGroup, waitDurationOf } from './operations/add-wait.js';
export type { CancelJob, CancelOptions, JobCanceled } from './operations/cancel-job.js';
export type { MoveWait, WaitMoved } from './operations/move-wait.js';
export type { JobSignaled, SignalJob } from './operations/signal-job.js';
export type { WaitWithdrawn, WithdrawWait } from './operations/withdraw-wait.js';
export type { PutDone } from './operations/put.js';
export {
  hasChanged,
  requiredPermissionsOfOperation,
  op,
  type Operations,
  type TxnOperation,
  txnOperationJson,
  type TxnOperationResult,
} from './operations/operations.js';

export { requiredPermissionsOfCommand } from './auth/command-permissions.js';
export {
  ADMIN,
  ANY_ERASE,
  ANY_TOKEN,
  BACKUP,
  type RequiredPermission,
  NO_PERMISSIONS,
  journalPermission,
  queuePermission,
  rangePermission,
  readPermission,
  ANY_WRITE,
  writePermission,
  newKeyPermission,
} from './auth/required-permission.js';
export * from './auth/erase-permissions.js';
export * from './auth/job-quota.js';
export * from './auth/quotas.js';
export * from './auth/tokens.js';
export * from './auth/token-records.js';
export * from './auth/admin-token-recovery.js';
export * from './auth/auth-report.js';
export * from './auth/authorize.js';
export * from './auth/key-ranges.js';

export * from './requests/frame-codec.js';
export * from './requests/history.js';
export * from './requests/requests.js';
export * from './requests/responses.js';

export { commandSummary, requestSummary } from './json/command-json.js';
export {
  countedAttempt,
  hasLostWorker,
  jobDataOf,
  isCanceled,
  isIsolated,
  jobJson,
  validJson,
} from './json/job-json.js';
export * from './json/entry-json.js';
export * from './json/json.js';
export * from './commands/operation-id.js';
export * from './json/error-json.js';
export { jsonDocuments, JsonError, type JsonNode, parseJson } from './json/json-reader.js';
export * from './text/plain-text.js';
export * from './json/json-scan.js';
export * from './json/json-text.js';
export * from './json/txn-json.js';

export * from './requests/read-at-time.js';
export * from './restore/erased-past.js';
export * from './restore/pack-parts.js';
export * from './restore/presence-keys.js';
export * from './restore/queue-copy.js';
export * from './restore/restore.js';

export {
  type ManualClockRequest,
  type ManualClockResponse,
  WORKER_REGISTRATION_CHANNEL,
} from './manual-clock.js';
export * from './operations/traced-jobs.js';
export * from './operations/job-identities.js';
export * from './instrumentation.js';
