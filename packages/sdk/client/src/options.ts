/** The options of the client's connect() and of its key-value operations, with units and defaults. */
import type { Bytes, Consistency, RangeOptions } from '@kvd/store-protocol';
import type { TlsOptions } from '@kvd/socket';
import type { Entry } from './entry.js';

export type { RangeOptions };

/** Options of connect(). */
export interface ConnectOptions {
  /**
   * HOST:PORT of one or more replicas; http://HOST:PORT/ also works. The client discovers the other replicas from them.
   * If any endpoint is https://HOST:PORT, it uses TLS for all replicas.
   */
  readonly endpoints: string | readonly string[];
  /**
   * Uses TLS for all replicas. `ca`, `cert` and `key` are PEM text or file paths; files are reloaded when they change.
   * Default: TLS only if an endpoint begins with https://, with the CAs that Node.js trusts.
   */
  readonly tls?: TlsOptions;
  /** The timeout of an operation in ms, including retries, unless the operation sets its own. Default: 5,000. */
  readonly timeoutMs?: number;
  /**
   * How long to wait for the first replica to respond, in ms. Default: timeoutMs, not counting time spent in slow DNS
   * lookups.
   */
  readonly connectTimeoutMs?: number;
  /**
   * Fail as soon as every endpoint has been tried once. Default: false, in which case they are retried until the
   * timeout, because applications often start at the same time as their replicas.
   */
  readonly failFast?: boolean;
  /**
   * Consistency of reads that do not set their own. With 'stale', watches and mirrors use the nearest replica too.
   * Default: 'stale' if `maxStalenessMs` is set, and otherwise 'linearizable'.
   *
   * With 'stale', events cross between two sites once, however many clients watch them. A mirror's sync() still asks
   * the leader. This option does not affect the correctness of writes, transactions, locks or job workers.
   */
  readonly consistency?: Consistency;
  /**
   * The staleness bound of stale reads that do not set their own, in ms; see ReadOptions. Default: none.
   *
   * With `consistency: 'linearizable'`, it applies only to reads that ask for 'stale'. It applies to a mirror's initial
   * load, but not to events.
   */
  readonly maxStalenessMs?: number;
  /**
   * The site at which this client runs, as in `kvd --site`. It is a hint: stale reads prefer the replicas there, unless
   * they are unavailable or another replica is measurably nearer. Default: none.
   *
   * A site that no member has is ignored. To spare the first stale read a search for the nearest replica, list a local
   * replica first in `endpoints`.
   */
  readonly site?: string;
  /** Name of this client in the replicas' logs. Default: 'kvd-client'. */
  readonly name?: string;
  /**
   * The author recorded with this client's changes, as `kv.history()` shows them; up to 256 bytes. It is not verified.
   * Default: none.
   */
  readonly principal?: string;
  /**
   * The authentication token, `kvd_…`, or a function that returns the current token for each new connection. Default:
   * none.
   */
  readonly token?: string | (() => string);
  /**
   * Sends the token to other machines even without TLS, so that anyone on the network can read it. Otherwise such
   * addresses are not dialed, and fail with KVD_BAD_REQUEST. It never turns off the verification of a certificate.
   * Default: false.
   */
  readonly insecure?: boolean;
  /**
   * @internal If the cluster stops accepting the token, the client stays disconnected until the function `token`
   * returns another one. After this many ms it closes, with KVD_UNAUTHENTICATED. Default: 0, which does not wait.
   */
  readonly tokenWaitMs?: number;
  /**
   * The maximum number of operations in flight. Further operations wait in the client's send queue. Default: 16,384.
   */
  readonly inFlightMax?: number;
  /** The in-flight limit in bytes of keys and values; see `inFlightMax`. Default: 32 MiB. */
  readonly inFlightBytesMax?: number;
  /**
   * The maximum number of operations queued for sending. Further operations are rejected with KVD_OVERLOADED. Default:
   * 65,536.
   */
  readonly queueMax?: number;
  /** The queue limit in bytes of keys and values; see `queueMax`. Default: 64 MiB. */
  readonly queueBytesMax?: number;
  /** Aborts connecting. */
  readonly signal?: AbortSignal;
}

/** Options of every operation. */
export interface OperationOptions {
  /** The timeout in ms, including retries. Default: the client's timeoutMs. */
  readonly timeoutMs?: number;
  /** Aborts the wait. A mutation that was already sent may still be applied: it rejects with KVD_OUTCOME_UNKNOWN. */
  readonly signal?: AbortSignal;
}

/** Options of closing a client, a worker or a replicated object, and of stopping a replica. */
export interface CloseOptions {
  /** How long to wait for work in progress, in ms. Each method documents what happens after that. */
  readonly timeoutMs?: number | undefined;
}

/** Options of every mutation. */
export interface MutationOptions extends OperationOptions {
  /** The author of the change, for the history; up to 256 bytes. Default: the client's principal. */
  readonly principal?: string;
  /** Why the change is made, for the history; up to 1 KiB. Default: none. */
  readonly reason?: string;
}

/** Conditions on one key (compare-and-swap). If one does not hold, the call throws KVD_CONDITION_FALSE. */
export interface Conditions {
  /**
   * The key must be unchanged since get() returned this entry. get() returns undefined for an absent key, so an
   * explicit `ifUnchanged: undefined` requires that the key is still absent.
   */
  readonly ifUnchanged?: Entry | undefined;
  /** The key must be absent. */
  readonly ifAbsent?: boolean;
  /**
   * The key's modRevision must equal this. 0 requires that the key is absent, and so does an explicit undefined, as from
   * `entry?.modRevision`.
   */
  readonly ifRevision?: number | undefined;
}

/** Options of `kv.put()`. */
export interface PutOptions extends MutationOptions, Conditions {
  /**
   * The id of the lease to attach the key to. The key is deleted when the lease expires or is revoked. Default: none,
   * even if the key had a lease before.
   */
  readonly lease?: number;
  /**
   * Keeps the key's current lease or expiry time, if it has one. Default: false.
   *
   * It does not renew the lease. An absent or expired key is created without a TTL, so add `ifRevision` to update a key
   * only while it exists.
   */
  readonly keepLease?: boolean;
  /**
   * The key's time to live (TTL), from 1 ms to 100 years. No read returns the key after that time. Default: none, even
   * if the key had a TTL before. It cannot be combined with `lease`, `keepLease` or `expiresMs`, nor be used below
   * `kvd/`.
   *
   * The leader deletes expired keys in batches, and quotas count them until then. The history keeps
   * the value, and records the deletion with the reason `expired`.
   */
  readonly ttlMs?: number;
  /**
   * Like `ttlMs`, but the time at which the key expires, in ms since 1970. Undefined sets none, so an entry's
   * `expiresMs` can be passed to copy a key. If the time has passed, the key expires at once.
   */
  readonly expiresMs?: number | undefined;
}

/** Options of deleting a range. */
export interface DeleteRangeOptions extends MutationOptions {
  /**
   * Deletes a range of any size. A range with more than 100,000 keys or 64 MiB is deleted in batches; each batch is a
   * separate revision and gets the full timeout. Default: false, in which case such a range is rejected with
   * KVD_TOO_LARGE.
   */
  readonly inParts?: boolean;
  /** Called after each batch with the number of keys deleted so far. Not called if everything is deleted at once. */
  readonly onPart?: (soFar: { readonly revision: number; readonly deleted: number }) => void;
}

/** Options of `kv.delete()`. The conditions are for a single key, and `inParts` is for a prefix. */
export interface DeleteOptions extends DeleteRangeOptions, Omit<Conditions, 'ifAbsent'> {}

/** Options of every read. */
export interface ReadOptions extends OperationOptions {
  /**
   * 'linearizable' sees every write that was acknowledged before the read began. 'stale' sees what the nearest
   * replica has applied, which may be behind, but is never older than what this client has written or read. Default:
   * 'stale' if this call sets `maxStalenessMs`, and otherwise the client's `consistency`.
   *
   * This read-your-writes guarantee belongs to one client object, and covers the changes that create a revision.
   * Granting a lease, for example, creates none.
   */
  readonly consistency?: Consistency;
  /**
   * Bounded staleness: the read sees every write that was acknowledged more than this many ms before it began. If the
   * nearest replica cannot prove that, the read becomes linearizable. A read with `consistency: 'linearizable'` meets
   * every bound, and stays linearizable. Infinity means no bound. Default: the client's `maxStalenessMs`.
   *
   * To keep reads local, choose a bound above three heartbeat intervals plus the latency of a linearizable read at that
   * replica. The bound of a list(), scan() or count() applies to its first page, which determines the revision of all
   * pages. Watches and mirrors reject the option.
   */
  readonly maxStalenessMs?: number;
}

/** Options of `kv.get()`, and of other reads that can see a past revision. */
export interface GetOptions extends ReadOptions {
  /**
   * Read the state as it was after this revision, which must not be compacted. Default: the current state. Revision 0 is that of
   * an empty store, so a read at 0 is refused if its keys exist by now.
   *
   * A stale read at a revision returns the same result as a linearizable one. If its replica has not reached the
   * revision, it fails with KVD_FUTURE_REVISION, unless this client has already seen that revision.
   */
  readonly revision?: number;
  /**
   * Read the state as it was at this time: a Date, or ms since 1970. Before the cluster's first write, nothing is found.
   * Keys that had expired by then are omitted. It cannot be combined with `revision`, and has the errors of
   * `kv.revisionAt()`.
   */
  readonly at?: Date | number;
}

/** Options of `kv.scan()` and `kv.list()`. Without `prefix`, `from` and `to`, they read every key. */
export interface ScanOptions extends RangeOptions, GetOptions {
  /** The maximum number of entries. Default: all. */
  readonly limit?: number;
  /** Omit the values. Default: false. */
  readonly keysOnly?: boolean;
  /** Begin with the last key. Default: false. */
  readonly reverse?: boolean;
}

/** Options of `kv.count()`. Without `prefix`, `from` and `to`, it counts every key. */
export interface CountOptions extends RangeOptions, GetOptions {}

/** A single key, or a range. */
export interface KeysOptions extends RangeOptions {
  /** A single key. It cannot be combined with `prefix`, `from` or `to`. */
  readonly key?: Bytes;
}

/** Options of `kv.history()`. */
export interface HistoryOptions extends KeysOptions, ReadOptions {
  /** The oldest revision to read, also with `reverse`. Default: the oldest that is kept. */
  readonly fromRevision?: number;
  /** Begin with the newest revision. The events within a revision keep their order. Default: false. */
  readonly reverse?: boolean;
  /** The maximum number of revisions. Default: all. */
  readonly limit?: number;
}

/** Options of `kv.watch()`. Give either `key` or a range; `{ prefix: '' }` watches every key. */
export interface WatchOptions extends KeysOptions {
  /**
   * First revision to report. It may be in the past, unless it is compacted, or in the future. If it is omitted,
   * the watch reports the changes after the current revision of the replica that serves it; `watch.started` resolves
   * with that current revision. 0 is refused, because it could mean either the beginning or the present.
   */
  readonly fromRevision?: number;
  /** Include the key's previous entry in each event. Default: false. */
  readonly previous?: boolean;
  /** Ends the watch without an error. A signal of AbortSignal.timeout() ends it with KVD_CLOSED. */
  readonly signal?: AbortSignal;
  /**
   * The maximum number of buffered events. Beyond it the client applies backpressure: it stops fetching until the
   * application has caught up. The buffer is also full at 8 MiB. Default: 4,096.
   */
  readonly buffer?: number;
  /**
   * Enables progress notifications: while nothing changes, batches() yields empty batches that report the revision up
   * to which all events have been delivered. Default: false.
   */
  readonly progress?: boolean;
}
