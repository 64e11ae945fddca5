/**
 * The store's size and count limits on everything that a user controls, and a few defaults. Those of the log are in
 * `@kvd/protocol`.
 *
 * A session numbers a client's writes so that retries are applied only once. A journal is an application's append-only
 * log. "The cluster's clock" is a time in the log that only the leader advances.
 */
import { VALUE_BYTES_MAX } from '@kvd/protocol';

export const KEY_BYTES_MAX = 4 * 1024;
/**
 * Limit for the exclusive end of a range. The range of a single maximum-length key ends with that key plus a zero byte.
 */
export const RANGE_END_BYTES_MAX = KEY_BYTES_MAX + 1;
/** Sessions that a cluster keeps in memory. Beyond it, the least recently used ones are paged out to disk. */
export const SESSIONS_MAX = 20_000;
/** In-flight commands of one session. */
export const SESSION_IN_FLIGHT_MAX = 16_384;
/** A session that is idle for this long, on the cluster's clock, expires. */
export const SESSION_TTL_MS = 600_000;
/** The size of an HTTP response that an Idempotency-Key can store. */
export const STORED_RESPONSE_BYTES_MAX = 64 * 1024;
/** The disk space for one token's Idempotency-Keys and idle sessions. Beyond it, a new key gets KVD_OVERLOADED. */
export const STORED_RESULTS_BYTES_MAX = 4 * 1024 ** 3;
/** Idempotency-Keys that a cluster without capability `stored-idempotency-keys` keeps at once. */
export const IDEMPOTENCY_KEYS_MAX = 100_000;
/** A connection is closed if one WebSocket message contains more invalid requests than this. */
export const INVALID_REQUESTS_PER_FRAME_MAX = 256;
/** Conditions of a transaction, and operations of one branch. */
export const TXN_COMPARES_MAX = 1024;
export const TXN_OPERATIONS_MAX = 1024;
/**
 * Range deletions in one branch of a transaction, and range compares in the transaction. etcd's 128 operations and 128
 * compares translate to up to twice as many.
 */
export const TXN_RANGES_MAX = 256;
export const TXN_RANGE_COMPARES_MAX = 256;
/** The same two limits in clusters without capability `many-ranges`. */
export const FEW_TXN_RANGES_MAX = 4;
export const FEW_TXN_RANGE_COMPARES_MAX = 8;
/**
 * The maximum number of keys that one range compare may examine, and that all compares of a transaction may examine
 * together.
 */
export const RANGE_COMPARE_KEYS_MAX = 10_000;
export const TXN_COMPARED_KEYS_MAX = FEW_TXN_RANGE_COMPARES_MAX * RANGE_COMPARE_KEYS_MAX;
/** The most bytes that the gets of a transaction may return. */
export const TXN_RESULT_BYTES_MAX = 1024 * 1024;
/** The same limit for a transaction that changes something. It is lower because that result is stored for retries. */
export const TXN_STORED_RESULT_BYTES_MAX = 64 * 1024;
export const LEASES_MAX = 100_000;
/** Keys of one lease. */
export const LEASE_KEYS_MAX = 10_000;
export const LEASE_TTL_MS_MIN = 100;
export const LEASE_TTL_MS_MAX = 366 * 24 * 3_600_000;
/** The leader expires leases by proposing a command. This is the most leases in one such command. */
export const EXPIRE_LEASES_MAX = 256;
/** The longest time to live of a key, about a century. The shortest is 1 ms. */
export const KEY_TTL_MS_MAX = 100 * 366 * 24 * 3_600_000;
/** The latest expiry time that a put can name, in ms since 1970: the end of the year 9999. */
export const EXPIRES_MS_MAX = 253_402_300_799_999;
/** The leader deletes expired keys by proposing a command. This is the most keys in one such command. */
export const EXPIRE_KEYS_MAX = 512;
/** Leases in one page of a list. */
export const LEASE_PAGE_MAX = 1024;
/** Limits for the author and the reason of a change in the history. */
export const PRINCIPAL_BYTES_MAX = 256;
export const REASON_BYTES_MAX = 1024;
/** Auth tokens of a cluster; then the permissions ("grants") and the roles of one token. */
export const TOKENS_MAX = 10_000;
export const TOKEN_GRANTS_MAX = 64;
export const TOKEN_ROLES_MAX = 64;
export const ROLES_MAX = 1_000;
export const ROLE_GRANTS_MAX = 256;
export const PASSWORD_HASH_BYTES_MAX = 256;
/** The length of an Ed25519 public key. */
export const LOGIN_KEY_BYTES = 32;
/**
 * The public keys that a cluster keeps for verifying logins. A replica creates a key for signing them at the first
 * login after each start.
 */
export const LOGIN_KEYS_MAX = 32;
export const TOKEN_NAME_BYTES_MAX = 128;
/** The highest rate limit that can be set for a token, in requests per second. */
export const TOKEN_RATE_MAX = 1_000_000;
/** The maximum number of queues in use and journals with a retention policy in a cluster, together. */
export const JOURNALS_MAX = 100_000;
export const JOURNAL_NAME_BYTES_MAX = 256;
export const JOB_ID_BYTES_MAX = 1024;
/** A job's data is stored in one value together with its options, for which 128 bytes are reserved. */
export const JOB_DATA_BYTES_MAX = VALUE_BYTES_MAX - 128;
/** Limit for the delay of a job, and for its backoff. */
export const JOB_DELAY_MS_MAX = 366 * 24 * 3_600_000;
export const JOB_ATTEMPTS_MAX = 1_000_000;
/** The default number of attempts and the default backoff of a job. */
export const DEFAULT_JOB_ATTEMPTS = 3;
export const DEFAULT_JOB_BACKOFF_MS = 1_000;
/** The steps that one job can store. A step is a named, saved result of one part of the job's work. */
export const JOB_STEPS_MAX = 10_000;
/** The sleeps, waits for signals and child jobs of one job, together. */
export const JOB_WAITS_MAX = 10_000;
/** The signals that a job has been sent and has not received yet. */
export const JOB_SIGNALS_MAX = 10_000;
export const GROUP_NAME_BYTES_MAX = 256;
export const SIGNAL_NAME_BYTES_MAX = 256;
export const WAIT_NAME_BYTES_MAX = 512;
/** Steps, waits and signals that one command may delete together with their jobs. */
export const DELETED_STEPS_MAX = 100_000;
/** The most descendants that are erased together with a job. */
export const ERASED_DESCENDANTS_MAX = 10_000;
/** For the records that control a queue, such as a schedule or a worker. A larger one is malformed. */
export const QUEUE_RECORD_BYTES_MAX = 16 * 1024;
/** Levels of arrays and objects in the data, result, progress or step of a job. */
export const JSON_DEPTH_MAX = 1_000;
/**
 * The leader drives the timers of queues by proposing a command. This limits the queues in one such command, and also
 * the schedule times in it.
 */
export const QUEUE_TIMERS_PER_COMMAND_MAX = 256;
/**
 * Characters of a cron expression, and distinct items in one of its fields. They bound the leader's time for parsing.
 */
export const CRON_LENGTH_MAX = 16_000;
export const CRON_FIELD_ITEMS_MAX = 256;
/** Jobs in one page of a list. */
export const JOB_PAGE_MAX = 256;
/** Queues in one page of a list. */
export const QUEUE_PAGE_MAX = 1_024;
/** The maximum concurrency of a worker. */
export const WORKER_CONCURRENCY_MAX = 1_024;
/** Journals in one page of a list. */
export const JOURNAL_PAGE_MAX = 1024;
/**
 * The history retention of a new cluster: a revision is kept if it is among the last DEFAULT_KEEP_REVISIONS, or is
 * younger than DEFAULT_KEEP_MS. The time bound lets scans finish under load.
 */
export const DEFAULT_KEEP_REVISIONS = 100_000;
export const DEFAULT_KEEP_MS = 300_000;
/**
 * In clusters with capability `system-history`, a retention equal to the two defaults above means that no operator
 * has set one. The history is then kept for this long, as far as it fits into DEFAULT_HISTORY_BYTES.
 */
export const DEFAULT_HISTORY_MS = 7 * 86_400_000;
/** The keys under `kvd/` (queues, journals, locks) get this much history, and all other keys as much again. */
export const DEFAULT_HISTORY_BYTES = 512 * 1024 * 1024;
/** Watches of one connection, and of a replica. */
export const WATCHES_PER_CONNECTION_MAX = 20_000;
export const WATCHES_MAX = 100_000;
/**
 * The environment variables that a replica should start with, unless the user overrides them. Without them, malloc on
 * Linux retains several times the memory that is needed for values of 128 KiB and more. `bin/memory.cjs` sets them if
 * they are not set already.
 */
export const MEMORY_SETTINGS = { MALLOC_ARENA_MAX: '2', MALLOC_MMAP_THRESHOLD_: '131072' } as const;
/** The maximum number of erasures in one page of the list. */
export const ERASURES_PAGE_MAX = 256;
/** The maximum number of keys in one request `erased-keys`. */
export const ERASED_KEYS_MAX = 256;
/** The maximum size of all erasure records together, as erasureRecordBytes() counts it. */
export const ERASURE_RECORDS_BYTES_MAX = 64 * 1024 * 1024;
/** The maximum number of records that one command `forget-erasures` removes. */
export const FORGET_ERASURES_MAX = 10_000;
