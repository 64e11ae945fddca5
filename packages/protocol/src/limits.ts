/** Bounds of everything that a user or a peer can choose. */

export const PROTOCOL_VERSION = 1;

export const KEY_BYTES_MAX = 4 * 1024;
/** For the exclusive end of a range. The range of one longest key ends with that key and a zero byte. */
export const RANGE_END_BYTES_MAX = KEY_BYTES_MAX + 1;
export const VALUE_BYTES_MAX = 1024 * 1024;
/** Limit for one encoded command. */
export const REQUEST_BYTES_MAX = 1536 * 1024;
/** Limit for the commands of a batch. One command always fits. */
export const BATCH_BYTES_MAX = 2 * 1024 * 1024;
export const BATCH_COMMANDS_MAX = 8192;
/**
 * Limit for a ws message between a client and a replica. It may hold many requests or answers. An event with the
 * largest key, value and previous value always fits.
 */
export const CLIENT_FRAME_BYTES_MAX = 2560 * 1024;
/** Limit for a ws message between replicas. A batch always fits. */
export const PEER_FRAME_BYTES_MAX = 4 * 1024 * 1024;
/** Limit for a page of a promise, of catch-up, of a scan or of a snapshot. One entry always fits. */
export const PAGE_BYTES_MAX = 1024 * 1024;
/** A message from the owner of one replica to that of another. */
export const OWNER_MESSAGE_BYTES_MAX = 1024 * 1024;
export const PAGE_ENTRIES_MAX = 4096;
export const ALPHA_MAX = 4096;
export const MEMBERS_MAX = 64;
export const REPLICA_ID_MAX = 2 ** 31 - 1;
/** Limit for a request about members, and for its answer. */
export const MEMBERS_JSON_BYTES_MAX = 128 * 1024;
export const ADDRESS_BYTES_MAX = 256;
export const IDEMPOTENCY_KEY_BYTES_MAX = 256;
export const MESSAGE_TEXT_BYTES_MAX = 1024;
/** Sessions that a cluster keeps at once. Opening one more is refused with KVD_OVERLOADED. */
export const SESSIONS_MAX = 20_000;
/** Unanswered commands of one session. */
export const SESSION_IN_FLIGHT_MAX = 16_384;
/** A session that is idle for this long, on the cluster's clock, expires. */
export const SESSION_TTL_MS = 600_000;
/** How long the result under an Idempotency-Key is kept, on the cluster's clock. */
export const IDEMPOTENCY_TTL_MS = 3_600_000;
/** Idempotency-Keys that a cluster keeps at once. One more is refused with KVD_OVERLOADED. */
export const IDEMPOTENCY_KEYS_MAX = 100_000;
export const TIMEOUT_MS_MAX = 3_600_000;
/** The name in a client's hello. */
export const CLIENT_NAME_BYTES_MAX = 256;
/** A connection is closed when one ws message holds more invalid requests than this. */
export const INVALID_REQUESTS_PER_FRAME_MAX = 256;
/** The founding list, `ID=HOST:PORT/witness,…`. */
export const FOUNDING_BYTES_MAX = MEMBERS_MAX * (ADDRESS_BYTES_MAX + 20);
/** The records of a snapshot chunk: a page, and one record that exceeds it. */
export const SNAPSHOT_RECORDS_BYTES_MAX = PAGE_BYTES_MAX + REQUEST_BYTES_MAX;
/** Conditions of a transaction, and operations of one branch. */
export const TXN_COMPARES_MAX = 1024;
export const TXN_OPERATIONS_MAX = 1024;
/**
 * Deletions of ranges in one branch of a transaction, and its compares of ranges. etcd's 128 operations and 128
 * compares become up to twice as many.
 */
export const TXN_RANGES_MAX = 256;
export const TXN_RANGE_COMPARES_MAX = 256;
/** The limits that members below MANY_RANGES_LEVEL know. */
export const FEW_TXN_RANGES_MAX = 4;
export const FEW_TXN_RANGE_COMPARES_MAX = 8;
/** The most keys that a compare of a range may look at, and all compares of a transaction together. */
export const RANGE_COMPARE_KEYS_MAX = 10_000;
export const TXN_COMPARED_KEYS_MAX = FEW_TXN_RANGE_COMPARES_MAX * RANGE_COMPARE_KEYS_MAX;
/**
 * The most bytes that the gets of a transaction may return. The second bound is for transactions that change
 * something, because their results are kept for retries.
 */
export const TXN_RESULT_BYTES_MAX = 1024 * 1024;
export const TXN_KEPT_RESULT_BYTES_MAX = 64 * 1024;
export const LEASES_MAX = 100_000;
/** Keys of one lease. */
export const LEASE_KEYS_MAX = 10_000;
export const LEASE_TTL_MS_MIN = 100;
export const LEASE_TTL_MS_MAX = 366 * 24 * 3_600_000;
/** Leases that one command of the leader ends. */
export const EXPIRE_LEASES_MAX = 256;
/** Leases in one page of a list. */
export const LEASE_PAGE_MAX = 1024;
/** Limits for the author and the reason of a change in the history. */
export const PRINCIPAL_BYTES_MAX = 256;
export const REASON_BYTES_MAX = 1024;
/** Tokens of a cluster, and the prefixes of one. */
export const TOKENS_MAX = 10_000;
export const TOKEN_GRANTS_MAX = 64;
export const TOKEN_ROLES_MAX = 64;
export const ROLES_MAX = 1_000;
export const ROLE_GRANTS_MAX = 256;
export const PASSWORD_HASH_BYTES_MAX = 256;
/** Of a public key of Ed25519. */
export const LOGIN_KEY_BYTES = 32;
/** Each start of a replica makes one, once somebody logs in there. */
export const LOGIN_KEYS_MAX = 32;
export const TOKEN_NAME_BYTES_MAX = 128;
/** Requests a second that a token can be limited to. */
export const TOKEN_RATE_MAX = 1_000_000;
/**
 * The most journals of a cluster; the orders of its queues count, too. Each keeps its last number for good.
 */
export const JOURNALS_MAX = 100_000;
export const JOURNAL_NAME_BYTES_MAX = 256;
export const JOB_ID_BYTES_MAX = 1024;
/** A job is stored as one value, with its other fields. */
export const JOB_DATA_BYTES_MAX = VALUE_BYTES_MAX - 128;
/** For the delay of a job, and for its back-off. */
export const JOB_DELAY_MS_MAX = 366 * 24 * 3_600_000;
export const JOB_ATTEMPTS_MAX = 1_000_000;
/** The attempts and the back-off of a job that names none. */
export const JOB_ATTEMPTS = 3;
export const JOB_BACKOFF_MS = 1_000;
/** Steps that one job can store. */
export const JOB_STEPS_MAX = 10_000;
/** Steps that one command may delete together with their jobs. */
export const DELETED_STEPS_MAX = 100_000;
/** For the records that control a queue, such as a schedule or a worker. A larger one is malformed. */
export const QUEUE_RECORD_BYTES_MAX = 16 * 1024;
/** Levels of arrays and objects in the data, result, progress or step of a job. */
export const JSON_DEPTH_MAX = 1_000;
/** Queues, and times of schedules, in one command of the leader. */
export const TENDED_MAX = 256;
/** Characters of a cron expression, and distinct items in one of its fields. They bound the leader's time for parsing. */
export const CRON_LENGTH_MAX = 16_000;
export const CRON_FIELD_ITEMS_MAX = 256;
/** Jobs in one page of a list. */
export const JOB_PAGE_MAX = 256;
/** Jobs that a worker does at a time. */
export const JOB_ROOM_MAX = 1_024;
/** Journals in one page of a list. */
export const JOURNAL_PAGE_MAX = 1024;
/**
 * How much history a new cluster keeps: what either bound covers. The time lets scans finish under load. From HISTORY_LEVEL
 * on these two numbers say that nobody has set anything: then more is kept, for the time and within the size below.
 */
export const DEFAULT_KEEP_REVISIONS = 100_000;
export const DEFAULT_KEEP_MS = 300_000;
export const DEFAULT_HISTORY_MS = 7 * 86_400_000;
/** For the keys of programs, and again for all others. */
export const DEFAULT_HISTORY_BYTES = 512 * 1024 * 1024;
/** Watches of one connection, and of a replica. */
export const WATCHES_PER_CONNECTION_MAX = 20_000;
export const WATCHES_MAX = 100_000;

/**
 * The environment that a replica should start with, below what the user sets. Without it the C library of Linux keeps several
 * times the memory that values of 128 KiB and more need. `bin/memory.cjs` sees to it where nobody else has.
 */
export const MEMORY_SETTINGS = { MALLOC_ARENA_MAX: '2', MALLOC_MMAP_THRESHOLD_: '131072' } as const;
