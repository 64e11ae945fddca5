/**
 * The size and count limits of the replicated log. A command is one write in the log, and a batch is the commands of one
 * Paxos slot. "The cluster's clock" is a time in the log that only the leader advances.
 */

export const PROTOCOL_VERSION = 1;
export const VALUE_BYTES_MAX = 1024 * 1024;
/** Limit for one encoded command. */
export const REQUEST_BYTES_MAX = 1536 * 1024;
/** Limit for the total size of a batch. The largest command fits. */
export const BATCH_BYTES_MAX = 2 * 1024 * 1024;
export const BATCH_COMMANDS_MAX = 8192;
/** Limit for a WebSocket message between replicas. A batch always fits. */
export const PEER_FRAME_BYTES_MAX = 4 * 1024 * 1024;
/** Limit for a page of a Paxos promise, of catch-up, of a scan or of a snapshot. One entry always fits. */
export const PAGE_BYTES_MAX = 1024 * 1024;
/** Limit for a message that replicas relay between their hosts. A host is the code that runs a replica. */
export const HOST_MESSAGE_BYTES_MAX = 1024 * 1024;
export const PAGE_ENTRIES_MAX = 4096;
/** Limit for alpha: the number of slots after which a chosen configuration takes effect. */
export const ALPHA_MAX = 4096;
export const MEMBERS_MAX = 64;
export const REPLICA_ID_MAX = 2 ** 31 - 1;
/** Limit for a membership request, and for its response. */
export const MEMBERS_JSON_BYTES_MAX = 128 * 1024;
export const ADDRESS_BYTES_MAX = 256;
export const IDEMPOTENCY_KEY_BYTES_MAX = 256;
export const MESSAGE_TEXT_BYTES_MAX = 1024;
/** How long the result under an Idempotency-Key is kept, on the cluster's clock. */
export const IDEMPOTENCY_TTL_MS = 3_600_000;
export const TIMEOUT_MS_MAX = 3_600_000;
/** Limit for the list of initial members with which a cluster is bootstrapped: `ID=HOST:PORT/witness,…`. */
export const INITIAL_CLUSTER_BYTES_MAX = MEMBERS_MAX * (ADDRESS_BYTES_MAX + 20);
/** Limit for the records in one chunk of a snapshot: a full page, plus the record that overflows the page. */
export const SNAPSHOT_RECORDS_BYTES_MAX = PAGE_BYTES_MAX + REQUEST_BYTES_MAX;
/**
 * Limit for a WebSocket message between a client and a replica, which may contain many requests or responses. An event
 * with the largest key, value and previous value always fits.
 */
export const CLIENT_FRAME_BYTES_MAX = 2560 * 1024;
/** Limit for the name that a client gives when it connects. */
export const CLIENT_NAME_BYTES_MAX = 256;
