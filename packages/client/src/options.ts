/** The options of connect() and of every operation, with units and defaults. */
import type { Bytes, Consistency, RangeOptions } from '@kvd/protocol';
import type { TlsOptions } from '@kvd/socket';
import type { Entry } from './entry.js';

export type { RangeOptions };

/** Options of connect(). */
export interface ConnectOptions {
  /**
   * HOST:PORT of one or more replicas; http://HOST:PORT/ works, too. The client learns the addresses of the
   * others from them. With one https://HOST:PORT it reaches all replicas by TLS.
   */
  readonly endpoints: string | readonly string[];
  /**
   * Reaches all replicas by TLS. `ca`, `cert` and `key` are PEM, or the paths of files, which are read again
   * when they have changed. Default: TLS only if an endpoint begins with https://, with the CAs that Node.js
   * trusts.
   */
  readonly tls?: TlsOptions;
  /** Time for an operation in ms, retries included, unless the operation sets its own. Default: 5,000. */
  readonly timeoutMs?: number;
  /**
   * Time in ms for the first replica to answer. Default: timeoutMs, not counting the time that a slow name
   * service takes.
   */
  readonly connectTimeoutMs?: number;
  /**
   * Fail as soon as every endpoint was tried. Default: false, and they are tried again until the time is over, since
   * programs start beside their replicas.
   */
  readonly failFast?: boolean;
  /** Consistency of reads that do not set their own. Default: 'linearizable'. */
  readonly consistency?: Consistency;
  /** Name of this client in the replicas' logs. Default: 'kvd-client'. */
  readonly name?: string;
  /**
   * The author of this client's changes, for the history; up to 256 bytes. Nothing checks it. Default: nobody is
   * named.
   */
  readonly principal?: string;
  /**
   * Token of this client, `kvd_…`, or a function that returns the present one for each new connection.
   * Default: none.
   */
  readonly token?: string | (() => string);
  /** Highest number of operations that are sent and not answered. More wait in the queue. Default: 16,384. */
  readonly inFlightMax?: number;
  /** The bound of `inFlightMax` in bytes of keys and values. Default: 32 MiB. */
  readonly inFlightBytesMax?: number;
  /**
   * Highest number of operations that wait to be sent. One more is refused with KVD_OVERLOADED. Default:
   * 65,536.
   */
  readonly queueMax?: number;
  /** The bound of `queueMax` in bytes of keys and values. Default: 64 MiB. */
  readonly queueBytesMax?: number;
  /** Aborts connecting. */
  readonly signal?: AbortSignal;
}

/** Options of every operation. */
export interface OperationOptions {
  /** Time for the operation in ms, retries included. Default: the client's timeoutMs. */
  readonly timeoutMs?: number;
  /**
   * Stops waiting. A mutation that was already sent may still be done: it rejects with KVD_OUTCOME_UNKNOWN.
   */
  readonly signal?: AbortSignal;
}

/** Options of closing a client, a worker or a replicated object, and of stopping a replica. */
export interface CloseOptions {
  /** Time in ms after which it waits no longer for what is under way. Each method says what happens then. */
  readonly timeoutMs?: number | undefined;
}

/** Options of every mutation. */
export interface MutationOptions extends OperationOptions {
  /** The author of the change, for the history; up to 256 bytes. Default: the client's principal. */
  readonly principal?: string;
  /** Why the change is made, for the history; up to 1 KiB. */
  readonly reason?: string;
}

/** Conditions on one key. One that does not hold throws KVD_CONDITION_FALSE. */
export interface Conditions {
  /**
   * What get() returned for this key: it must still be so. Undefined: the key must still be absent. So the presence of
   * this option counts, not its value.
   */
  readonly ifUnchanged?: Entry | undefined;
  /** The key must be absent. */
  readonly ifAbsent?: boolean;
  /** This must be the key's modRevision; 0: the key must be absent. Undefined is no condition. */
  readonly ifRevision?: number;
}

export interface PutOptions extends MutationOptions, Conditions {
  /**
   * Id of the lease that the key belongs to from now on. The key is deleted when the lease ends. Default:
   * none, even if the key had one before.
   */
  readonly lease?: number;
  /**
   * Leaves the key with the lease that it has, if any. Refused with KVD_LEVEL_TOO_LOW while a member of the
   * cluster runs release 0.1.0. Default: false.
   */
  readonly keepLease?: boolean;
}

/** Options of deleting a range. */
export interface DeleteRangeOptions extends MutationOptions {
  /**
   * Deletes a range of any size. One with more than 100,000 keys or 64 MiB is deleted in parts; each part is
   * a revision of its own and has the whole timeout. Default: false, and such a range is refused with
   * KVD_TOO_LARGE.
   */
  readonly inParts?: boolean;
  /**
   * Called after each part with the number of keys deleted so far. Not called when everything is deleted at
   * once.
   */
  readonly onPart?: (soFar: { readonly revision: number; readonly deleted: number }) => void;
}

export interface DeleteOptions extends DeleteRangeOptions, Omit<Conditions, 'ifAbsent'> {}

/** Options of every read. */
export interface ReadOptions extends OperationOptions {
  /**
   * 'linearizable' sees every write that was acknowledged before the read began. 'stale' sees what one
   * replica has applied, which may be behind; it needs no quorum.
   */
  readonly consistency?: Consistency;
}

export interface GetOptions extends ReadOptions {
  /**
   * Read the state as it was after this revision, which must not be compacted. Default, and 0: the current
   * state.
   */
  readonly revision?: number;
}

export interface ScanOptions extends RangeOptions, GetOptions {
  /** Highest number of entries. Default: all. */
  readonly limit?: number;
  /** Leave the values out. Default: false. */
  readonly keysOnly?: boolean;
  /** Begin with the last key. Default: false. */
  readonly reverse?: boolean;
}

export interface CountOptions extends RangeOptions, GetOptions {}

/** A single key, or a range. */
export interface KeysOptions extends RangeOptions {
  readonly key?: Bytes;
}

export interface HistoryOptions extends KeysOptions, ReadOptions {
  /** First revision to read. Default: the oldest that is kept. */
  readonly fromRevision?: number;
  /** Highest number of revisions. Default: all. */
  readonly limit?: number;
}

export interface WatchOptions extends KeysOptions {
  /**
   * First revision to report. It may be in the past, unless it is compacted, or in the future. Default, and
   * 0: the one after the current revision of the replica that serves the watch; `watch.started` resolves with
   * that revision.
   */
  readonly fromRevision?: number;
  /** Report with each event what the key held before. Default: false. */
  readonly previous?: boolean;
  /** Ends the watch without an error. A signal of AbortSignal.timeout() ends it with KVD_CLOSED. */
  readonly signal?: AbortSignal;
  /**
   * Highest number of events that wait to be read. Beyond it the client stops fetching until the program has
   * caught up. Default: 4,096.
   */
  readonly buffer?: number;
  /**
   * True: while nothing happens, batches() gives groups without events, which tell how far everything is known.
   * Default: false.
   */
  readonly progress?: boolean;
}
