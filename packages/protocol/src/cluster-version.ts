/**
 * Cluster versions (`level` in JSON and on disk). A cluster version defines which commands and configurations a release
 * supports (PROTOCOL, "Cluster versions"). A cluster runs at the highest version that all its members support, which is
 * recorded in the configuration. The configuration is the member list, which is stored in the log. A command that
 * requires a version enters the log only once a configuration with that version is in effect. The table lists each
 * cluster version, the kvd release that introduced it, and what it added:
 *
 *     0   0.1.0   the features of the first release
 *     1   0.2.0   a put that keeps the key's lease
 *     2   0.2.0   tokens and permissions
 *     3   0.2.0   replicas report their work to each other, and read the history in reverse
 *     4   0.2.0   client-chosen lease ids, range compares
 *     5   0.3.0   replies that report how far slots are chosen, transactions with many ranges, numbered tokens,
 *                 priority heartbeats, journals and queues, roles and passwords
 *     6   0.4.0   job dispatch in the state machine, quotas, a week of history
 *     7   0.5.0   everything since then: each constant of this version documents what requires it
 */

/** The cluster version that auth tokens require. */
export const TOKENS_VERSION = 2;

/** From this cluster version on, replicas relay messages between their hosts (the code that runs each replica). */
export const HOST_MESSAGES_VERSION = 3;

/** The cluster version that reading the history in reverse requires. */
export const REVERSE_HISTORY_VERSION = 3;

/** The cluster version of range compares, and of client-chosen lease ids. */
export const RANGES_VERSION = 4;

/**
 * From this cluster version on, replies between replicas carry the commit index (the last chosen log slot), and a
 * follower can ask to be notified at once when it advances.
 */
export const CHOSEN_NOTIFICATION_VERSION = 5;

/** From this cluster version on, replicas accept heartbeats on the connection that they dialed themselves. */
export const PRIORITY_HEARTBEAT_VERSION = 5;

/** The cluster version of transactions with many ranges, and of batches with more than 16 ranges. */
export const MANY_RANGES_VERSION = 5;

/**
 * From this cluster version on, each token has a unique number, which tells it apart from an earlier token with the
 * same name. Also, one token cannot use up all sessions or leases (capacity-reserve.ts).
 */
export const TOKEN_IDENTITY_VERSION = 5;

/**
 * The cluster version of everything that assigns sequence numbers: journals (append-only lists), and the order of jobs
 * in queues.
 */
export const JOURNALS_VERSION = 5;

/** The cluster version of roles, passwords, and permissions on key ranges. */
export const ROLES_VERSION = 5;

/** From this cluster version on, a client can query the cluster version. */
export const VERSION_QUERY_VERSION = 7;

/** The cluster version of queues whose jobs the state machine dispatches, and of generated job ids. */
export const JOBS_VERSION = 6;

/**
 * From this cluster version on, the history of the system keyspace (the keys below `kvd/`, which hold queues, journals
 * and locks) has its own compact revision.
 */
export const SYSTEM_HISTORY_VERSION = 6;

/** From this cluster version on, the history records the cluster's time, and revisions can be looked up by time. */
export const TIME_INDEX_VERSION = 6;

/**
 * The cluster version of features for etcd compatibility: a put that keeps the key's value, leases for tokens without
 * write permission, and a counter of permission changes.
 */
export const ETCD_COMPAT_VERSION = 6;

/** From this cluster version on, the state machine counts the keys of each token, and tokens can have a quota. */
export const QUOTAS_VERSION = 6;

/**
 * From this cluster version on, queues ignore malformed records, each step of a job has its own key, an attempt counts
 * only once its handler has started, and the jobs of a schedule count against a quota (JOBS.md).
 */
export const STRICT_QUEUES_VERSION = 7;

/** The cluster version of guarded commands, whose preconditions are checked when they are applied. */
export const GUARDS_VERSION = 7;

/** From this cluster version on, replicas measure round trips, and the configuration records sites and a preference. */
export const SITES_VERSION = 7;

/** A replica that supports this cluster version accepts bounds on stale reads, and exchanges proofs of freshness. */
export const BOUNDED_READS_VERSION = 7;

/** A leader must support this cluster version to finalize an upgrade that was held. */
export const HELD_UPGRADES_VERSION = 7;

/** The cluster version of erasures, and of the permission to erase. */
export const ERASURE_VERSION = 7;

/** The cluster version of keys that expire without a lease. */
export const EXPIRING_KEYS_VERSION = 7;

/** The cluster version of job groups, concurrency limits, waits, signals and child jobs. */
export const WORKFLOWS_VERSION = 7;

/** The highest cluster version that this release supports. */
export const CLUSTER_VERSION = 7;
