/** The store's version gates. Its code asks here for those of the log too (cluster-version.ts of `@kvd/protocol`). */
import { LOG_CAPABILITIES } from '@kvd/protocol/cluster-version';

/** The cluster version that introduced each capability. Released numbers never change. */
const CAPABILITIES = {
  ...LOG_CAPABILITIES,

  // Release 0.2.0
  /** A put can keep the key's lease. */
  'keep-lease': 1,
  /** Auth tokens and permissions. */
  tokens: 2,
  /** The history can be read in reverse. */
  'reverse-history': 3,
  /** Transactions can compare key ranges. */
  ranges: 4,
  /** A client can choose the id of a lease. */
  'client-lease-ids': 4,

  // Release 0.3.0
  /** Replies between replicas carry the commit index, and a follower can ask to be notified when it advances. */
  'chosen-notification': 5,
  /** Transactions with many ranges, and batches with more than 16 ranges. */
  'many-ranges': 5,
  /** Each token has a unique number, and cannot use up all sessions or leases (capacity-reserve.ts). */
  'token-identity': 5,
  /** Sequence numbers: journals (append-only lists), and the order of jobs in queues. */
  journals: 5,
  /** Roles, passwords, and permissions on key ranges. */
  roles: 5,

  // Release 0.4.0
  /** The state machine dispatches jobs, and generates job ids that a client will not choose by accident. */
  jobs: 6,
  /** The history of the system keyspace (the keys below `kvd/`) has its own compact revision. */
  'system-history': 6,
  /** The history records the cluster's time, and revisions can be looked up by time. */
  'time-index': 6,
  /** A put that keeps the key's value, leases for tokens without write permission, and the auth revision. */
  'etcd-compat': 6,
  /** The state machine counts the keys of each token, and tokens can have a quota. */
  quotas: 6,

  // Release 0.5.0
  /** A client can query the cluster version. */
  'version-query': 7,
  /** Queues ignore malformed records, store a key per step, count only started attempts, and apply quotas to schedules. */
  'strict-queues': 7,
  /** Guarded commands, whose preconditions are checked when they are applied. */
  guards: 7,
  /** Replicas measure round trips, and the configuration records sites and a leader preference. */
  sites: 7,
  /** A leader can finalize an upgrade that was held. */
  'held-upgrades': 7,
  /** Erasures, and the permission to erase. */
  erasure: 7,
  /** Keys that expire without a lease. */
  'expiring-keys': 7,
  /** Job groups, concurrency limits, waits, signals and child jobs. */
  workflows: 7,

  // Release 0.6.0
  /** The leader can set the expiry clock back after a wrong clock has advanced it. */
  'expiry-clock-rewind': 8,
  /** A restore cannot write an erased value, and erasures count against quotas. */
  'erasure-guards': 8,
  /** An erasure of the user's keys leaves the system keyspace alone, and that of a job covers its children. */
  'scoped-erasure': 8,
  /** Idempotency keys are stored on disk, not in memory. */
  'stored-idempotency-keys': 8,
  /** Idle sessions are paged out to disk when memory is short. */
  'paged-sessions': 8,
  /** At the limit on tokens, a new token replaces an expired one. */
  'token-eviction': 8,
  /** Unused queues, and journals without a retention policy, do not count against a limit. */
  'reusable-names': 8,
  /** A journal entry stores its time and author. */
  'journal-metadata': 8,
  /** The size limit of the history also applies to a retention policy that is set at run time. */
  'size-limited-retention': 8,
  /** The state machine decides a job's backoff, timeout, final failure and retention. */
  'job-life-cycle': 8,
  /** A job's outcomes have one order, a waiting handler stays with its worker, and a wait can be withdrawn. */
  'event-history': 8,
  /** A job stores the trace context of the request that has added it. */
  'trace-context': 8,

  // Release 0.7.0
  /** An append to a journal can require a last index. */
  'conditional-append': 9,
  /** An idempotency key can belong to an HTTP request instead of one command, and can store its response. */
  'keyed-requests': 9,
  /** A job's signals are ordered by their positions in the log, not by the leader's clock. */
  'log-ordered-signals': 9,

  // Release 0.8.0
  /** A request to cancel can be final: a job without a history then gets no further attempt. */
  'final-cancellation': 10,
  /** The leader can bring a schedule's next run forward after a wrong clock has postponed it. */
  'schedule-rewind': 10,
  /** The call records of a structured workflow do not count toward the limit on its waits. */
  'call-records': 10,

  // Release 0.9.0
  /** A request to cancel a job records who has asked, outlasts an earlier retry, and ends the delays of a canceled child. */
  'tracked-cancellation': 11,
  /** A child job that has ended stays linked to its structured parent, for as long as a retry of the parent may need it. */
  'retained-children': 11,

  // Release 0.10.0
  /** A postponed job can be passed to another worker even if a step of it may have been cut off. */
  'postponed-jobs': 12,
  /** A worker's `keepMs` can extend the hour for which a job reserves its id by default. */
  'extended-id-retention': 12,
  /** A range deletion leaves the system keyspace alone, unless it lies inside it. */
  'scoped-deletion': 12,
  /** A retry leaves a request to cancel in force, a failed job can be asked to cancel, and a failure records that it is a child's. */
  'repair-rules': 12,
  /** The erasure of a job's error keeps the job failed, and its link to its parent. */
  'erased-errors': 12,

  // Release 0.11.0
  /** A job's failure can be a clean cancellation, the keys of a job that a handler adds follow from its call, and a signal-with-start loses no signal. */
  'clean-cancellation': 13,

  // Release 0.12.0
  /** A restored cluster numbers its leases from the time of the restore. */
  'numbered-leases': 14,
  /** A job that has a compensation due is deleted only with `force`. */
  'due-compensations': 14,
} as const;

export type Capability = keyof typeof CAPABILITIES;

/** True if a cluster that runs at this version has the capability. */
export function supports(clusterVersion: number, capability: Capability): boolean {
  return clusterVersion >= versionOf(capability);
}

/** The cluster version that introduced the capability, for codec tables and messages. To gate code, use supports(). */
export function versionOf(capability: Capability): number {
  return CAPABILITIES[capability];
}
