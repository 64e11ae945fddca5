/**
 * @kvd/client: the TypeScript client for a kvd cluster.
 *
 *     import { connect } from '@kvd/client';
 *     const kv = await connect({ endpoints: ['127.0.0.1:15000', '127.0.0.1:15001'] });
 *     await kv.put('a', '1');
 *     const entry = await kv.get('a');
 *     console.log(entry?.text());
 *     await kv.close();
 *
 * The manual is docs/guide/KEYS.md; packages/sdk/client/examples has example programs.
 */
export {
  type AddDone,
  type AppendDone,
  type Compare,
  type Comparison,
  type Consistency,
  type DeleteDone,
  type EnqueueDone,
  type EnqueueOptions,
  type Erasure,
  type ErasureTarget,
  ERRORS,
  type ErrorCode,
  type AttemptOptions,
  type CompleteOptions,
  type FailOptions,
  type JobCanceled,
  type JobChanged,
  type CancelOptions,
  type JobChangeOptions,
  type JobHistoryEvent,
  type QueueOptions,
  type ReleaseJobOptions,
  type JobSignaled,
  type JobState,
  type QueueConcurrency,
  type QueueLimit,
  type QueueReference,
  type ScheduleOptions,
  JsonText,
  KvdError,
  type Outcome,
  type PurgeProgress,
  type PutDone,
  type Timetable,
  type TxnOperation,
  type TxnParts,
  type WaitAdded,
  type WaitOptions,
  type WaitOutcome,
  type WaitRecord,
  type WaitTarget,
} from '@kvd/store-protocol';
export type { TlsDialler, TlsOptions } from '@kvd/socket';
export type { Bytes } from './bytes.js';
export type { QueueStatus, QueueSummary } from './jobs/list-queues.js';
export { PermanentError } from './jobs/permanent-error.js';
export type { ChildQueue, WaitForOptions } from './jobs/replay/wait-requests.js';
export type { StepContext, StepOptions } from './jobs/replay/step-options.js';
export type { ErrorClass } from './jobs/replay/error-classes.js';
export type {
  ClearOptions,
  DeleteJobOptions,
  FailedJob,
  FailedOptions,
  QueueSettings,
  RetryAllOptions,
  RetryOptions,
  TypedQueueOptions,
} from './jobs/queue-options.js';
export type { Queue } from './jobs/queue.js';
export type { JobView, Schedule } from './jobs/job-view.js';
export type { StandardSchema } from './jobs/schema.js';
export type { ResultOptions } from './jobs/result.js';
export type { AllOptions, Branch, Job, RaceResult, ReleaseOptions } from './jobs/job.js';
export type { Jsonified, StepResult } from './jobs/json-types.js';
export type { Worker } from './jobs/worker.js';
export type { WorkOptions } from './jobs/worker-options.js';
export { connect, KvdClient, type Retention } from './client.js';
export { connectByPipe } from './connection/pipe.js';
export type { CampaignOptions, Election, Leader, Leadership } from './ownership/election.js';
export type { Group, JoinOptions, Member } from './groups/group.js';
export type { Membership } from './groups/membership.js';
export type { ApplyContext } from './replicate/machine.js';
export type { DoOptions, ReplicateOptions } from './replicate/options.js';
export type { Replicated } from './replicate/replicated.js';
export type { TracedRequest } from './requests/caller.js';
export type { RestoreOptions, RestoreResult } from './restore.js';
/** @internal */
export { restoreWith } from './restore.js';
export type { Entry, Value } from './entry.js';
export type {
  EraseOptions,
  EraseResult,
  EraseResultOf,
  EraseTarget,
  ErasureCount,
  ErasureReport,
  ErasuresOptions,
} from './erasures.js';
export type { EraseJobOptions } from './jobs/erase-job.js';
export type { Fenced } from './ownership/fenced.js';
export type { GrantOptions, Lease, Leases, LeaseStatus } from './lease.js';
export type { Lock, LockOptions, Locks } from './ownership/lock.js';
export type { AppendOptions, Journal } from './journal/journal.js';
export type { JournalEntry } from './journal/journal-entry.js';
export type { JournalState } from './journal/list-journals.js';
export type { JournalReadOptions } from './journal/read-journal.js';
export { type ConnectLogOptions, connectLog } from './log/connect-log.js';
export type {
  LogClient,
  LogClientEntry,
  LogClientStatus,
  UncertainLogClientEntry,
  LogClientEvents,
  LogEntriesOptions,
  LogEventsOptions,
  LogSubmitOptions,
} from './log/log-client.js';
export type { LogSnapshot } from './log/snapshot-reader.js';
export type { LogService, ServiceClient } from './log/service-types.js';
export type { Rejection } from '@kvd/protocol/machine';
export type { MirrorChange } from './mirror/latest-changes.js';
export type { Mirror, MirrorOptions } from './mirror/mirror.js';
export { CONNECT_OPTIONS, parseEndpoints, tlsFor } from './checks.js';
export type {
  CloseOptions,
  ConnectOptions,
  CountOptions,
  DeleteOptions,
  DeleteRangeOptions,
  GetOptions,
  HistoryOptions,
  KeysOptions,
  MutationOptions,
  OperationOptions,
  PutOptions,
  RangeOptions,
  ReadOptions,
  ScanOptions,
  WatchOptions,
} from './options.js';
export type { AppliedResult, OperationName, OperationOutcome } from './outcome.js';
export type { ContendOptions } from './ownership/contender.js';
export type { Permit, PermitOptions, Semaphore } from './ownership/semaphore.js';
export type { HistoryRevision } from './reads.js';
export {
  compare,
  type GetDone,
  op,
  type OperationDone,
  type TxnBuilder,
  type TxnResult,
} from './txn.js';
export type { Watch, WatchBatch } from './watch/watch.js';
export type { WatchEvent } from './watch/watch-event.js';
export type { AddResult, DeleteResult, PutResult } from './results.js';
