/**
 * The catalog of user-visible errors. Each has a stable code, an outcome (whether anything was done), an HTTP status
 * and a kvctl exit code. Messages may change; codes do not.
 */
import { recognizeAcrossCopies } from './copies.js';

/** `not-done`: the request definitely had no effect. `unknown`: it may have been applied, or may still be. */
export type Outcome = 'not-done' | 'unknown';

/** What an error code implies. */
export interface ErrorMeaning {
  /** The status with which the HTTP API reports the error. */
  readonly httpStatus: number;
  /** The exit code with which kvctl reports the error. */
  readonly exitCode: number;
  /** The usual outcome of a request that fails with this code. The `outcome` of an error itself takes precedence. */
  readonly outcome: Outcome;
  /**
   * Whether the same request may be retried. After an unknown outcome, only if it carries a session or an idempotency
   * key.
   */
  readonly retry: boolean;
}

const meaning = (httpStatus: number, exitCode: number, outcome: Outcome, retry: boolean): ErrorMeaning => ({
  httpStatus,
  exitCode,
  outcome,
  retry,
});

/** All error codes, each with its HTTP status, exit code and outcome. See docs/reference/ERRORS.md for how to handle them. */
export const ERRORS = {
  /**
   * An argument or an option is invalid. For a JSON body, the message names the field, such as `then[0].put.value`. If
   * `connect()` is `refused by every endpoint`, the replicas require TLS: give the client the CA certificate, with
   * `tls: { ca }` or `--tls-ca`.
   */
  KVD_BAD_REQUEST: meaning(400, 4, 'not-done', false),
  /**
   * A message of the binary protocol is malformed. This concerns only programs that implement docs/internals/WIRE.md
   * themselves.
   */
  KVD_BAD_FRAME: meaning(400, 4, 'not-done', false),
  /** The client and the replica have no protocol version in common. Upgrade the older one. */
  KVD_PROTOCOL_VERSION: meaning(400, 4, 'not-done', false),
  /**
   * Another cluster has replaced the one that the client was connected to, as after a restore from a backup. Call
   * `connect()` again, and discard any data that you have cached. It also means that the endpoints belong to
   * different clusters: the list is wrong, or a replica has founded a second cluster. Then `connect()` fails, or the client
   * closes as soon as a late endpoint answers. In `replayLog()`, the backup and the
   * directory are of different histories.
   */
  KVD_WRONG_CLUSTER: meaning(400, 4, 'not-done', false),
  /**
   * The key, the job or the HTTP path does not exist. In TypeScript, `get()` returns `undefined` instead. From
   * `result()`, it can mean that the job's outcome is no longer retained: set `keepMs` to keep it longer. From
   * `retry()` or `drop()`, it can mean that the job has not failed or ended.
   */
  KVD_NOT_FOUND: meaning(404, 1, 'not-done', false),
  /** The path does not support this HTTP method. The `Allow` header lists those that it does. */
  KVD_METHOD_NOT_ALLOWED: meaning(405, 4, 'not-done', false),
  /**
   * The condition of a write did not hold. Read the key again, and retry. The code is also used if a lock is held and
   * you set `tryOnce`, and if a job is not in the state that an operation requires.
   */
  KVD_CONDITION_FALSE: meaning(409, 1, 'not-done', false),
  /** The `Idempotency-Key` or the `id` was already used for a different request. Give each request its own. */
  KVD_IDEMPOTENCY_CONFLICT: meaning(409, 4, 'not-done', false),
  /**
   * The revision is older than the retained history, or the journal entry has been trimmed. Typically, a consumer was
   * offline for a long time, or the cluster was restored. Read the current state, watch again from there, and consider
   * a longer retention. If this happens sooner than you expect, the range may include keys under `kvd/`, which have a
   * much shorter history. In `kvd/log`, this replica no longer has the command that `entries()` needs: read the state, or
   * raise `retainBytes`. The same holds for `storedEntries()` and `replayLog()`.
   */
  KVD_COMPACTED: meaning(410, 4, 'not-done', false),
  /**
   * The cluster no longer has the session that deduplicates this client's retries, so it cannot tell whether the write
   * was applied. Look for the write in the history before you repeat it.
   */
  KVD_SESSION_EXPIRED: meaning(410, 4, 'unknown', false),
  /**
   * A write was retried, and its result is no longer stored. Do not repeat it as a new write. This happens if a
   * transaction returned the value of a key that has since been erased. The message then gives the revision and the
   * branch that ran, `kv.outcome()` returns `answered`, and the etcd API reports `etcdserver: request timed out`. A
   * client of the binary protocol also gets this code if it resends a write whose result it has acknowledged.
   */
  KVD_SEQUENCE_FORGOTTEN: meaning(410, 4, 'unknown', false),
  /**
   * The request or its result exceeds a limit. Split the data, or store it elsewhere and keep a reference in kvd. If
   * `list()` finds too many keys, pass a `limit` or use `scan()`. See docs/reference/LIMITS.md, "Limits".
   */
  KVD_TOO_LARGE: meaning(413, 4, 'not-done', false),
  /**
   * A token has exceeded its rate limit, or there are too many requests, watches, leases or sessions. Share one client
   * within a process, and close the watches that you no longer need. If the message says `operations are waiting`, the
   * client's own queue is full: await some operations before you start more.
   */
  KVD_OVERLOADED: meaning(429, 3, 'not-done', true),
  /**
   * No leader with a majority of the replicas could be reached in time, or the replica is stopping. Run `kvctl status`
   * to see whether the cluster has no leader or is overloaded. A stale read works even without a majority. If
   * `connect()` reports that `no endpoint responded`, the message gives the reason for each address. See
   * docs/reference/ERRORS.md, "No endpoint responded".
   */
  KVD_UNAVAILABLE: meaning(503, 3, 'not-done', true),
  /**
   * The disk of this replica has failed. Another replica can answer. If every replica returns this code or
   * `KVD_STATE_DIVERGED`, see docs/guide/BACKUP.md, "A command cannot be applied".
   */
  KVD_STORAGE: meaning(503, 3, 'not-done', true),
  /**
   * The state of this replica differs from the majority's, and is being rebuilt. Another replica can answer. A
   * replicated object also uses this code when its copy differs from the others. See
   * docs/guide/OBJECTS.md, "When a copy stops".
   */
  KVD_STATE_DIVERGED: meaning(503, 3, 'not-done', true),
  /**
   * A read was not answered within `timeoutMs`, for the same reasons as with `KVD_UNAVAILABLE`. In a healthy cluster,
   * it means that a lock did not become free in time, that an attempt of a job exceeded `attemptTimeoutMs`, or that
   * `result()` stopped waiting. The last of these does not cancel the job.
   */
  KVD_TIMEOUT: meaning(503, 3, 'not-done', true),
  /**
   * A write was sent, and no response arrived in time. The causes are the same as with `KVD_UNAVAILABLE`. Pass the
   * error's `operationId` to `kv.outcome()` before you repeat the write.
   */
  KVD_OUTCOME_UNKNOWN: meaning(504, 5, 'unknown', true),
  /**
   * `close()` was called, or the operation's `signal` fired before the request was sent. Inside a job's handler, it
   * means that the worker has evicted the handler, and that the job continues by replay.
   */
  KVD_CLOSED: meaning(503, 3, 'not-done', false),
  /** kvd has hit a bug. Report it, with the message and the replica's log. */
  KVD_INTERNAL: meaning(500, 3, 'unknown', false),
  /** The cluster has not reached the requested revision. Check that the revision comes from this cluster. */
  KVD_FUTURE_REVISION: meaning(400, 4, 'not-done', false),
  /** The lease has expired, was revoked, or never existed. Grant a new one, and write its keys again. */
  KVD_LEASE_NOT_FOUND: meaning(404, 1, 'not-done', false),
  /** `add` found a value that is not a 64-bit decimal integer, or the sum would overflow. */
  KVD_NOT_AN_INTEGER: meaning(409, 4, 'not-done', false),
  /**
   * The write was canceled and will never be applied. Either a client asked for its outcome first and was told `never`,
   * or a recovery skipped it.
   */
  KVD_FENCED: meaning(409, 4, 'not-done', false),
  /**
   * This client no longer holds the lock, the leadership or its claim on a job. Stop the work that it protects, and
   * acquire it again. The message of `lock.signal.reason` gives the cause. If
   * `the event loop of this process was blocked`, move long synchronous work to a worker thread, or raise `ttlMs`. If
   * `the cluster confirmed no keep-alive`, no leader was reachable for the whole TTL: check the network, or raise
   * `ttlMs`. If `its key was deleted`, look up the change with `kvctl log`.
   */
  KVD_LOCK_LOST: meaning(409, 1, 'not-done', false),
  /**
   * The client did not read from its watch for a minute. The TypeScript client resumes the watch by itself. With other
   * clients, start a new watch after the last revision that you processed, and move slow work out of the loop that
   * reads the events.
   */
  KVD_WATCH_TOO_SLOW: meaning(410, 3, 'not-done', false),
  /**
   * The membership change would leave the cluster without a quorum, or must wait for another change to finish.
   * `kvctl member list` shows the state of each member.
   */
  KVD_MEMBERS_REFUSED: meaning(409, 4, 'not-done', false),
  /**
   * The cluster version is too low for this feature. `kvctl upgrade status` says whether a member still runs an older
   * release, or the upgrade has to be finalized. A replicated object also uses this code when your program is too old
   * for it, or has dropped rules that it needs.
   */
  KVD_LEVEL_TOO_LOW: meaning(501, 4, 'not-done', false),
  /**
   * The token lacks a permission. Locks and queues need write permission too: see docs/reference/PERMISSIONS.md. If the
   * message begins with `quota exceeded`, delete keys, or raise the quota with `kvctl token update`. If the origin or
   * the host name of a request is not allowed, the message names the flag that allows it.
   */
  KVD_FORBIDDEN: meaning(403, 4, 'not-done', false),
  /**
   * The client or the replica failed to authenticate. If the cluster `asks for a token`, the token is missing, expired,
   * revoked or rotated. If the replica is in `protected mode`, enable authentication (docs/guide/SECURITY.md).
   * If the replica `requires a client certificate`, give the client one from the cluster's CA. If
   * the client rejects the replica's certificate, inspect it with `kvctl cert show HOST:PORT`. It must be unexpired,
   * come from the CA that the client trusts, and name the host that the client connects to.
   */
  KVD_UNAUTHENTICATED: meaning(401, 4, 'not-done', false),
  /** A lease with the id that you chose already exists. Choose another id, or let the cluster choose. */
  KVD_LEASE_EXISTS: meaning(409, 1, 'not-done', false),
  /** The `apply()` of your own state machine or replicated object rejected the command. The message says why. */
  KVD_REJECTED: meaning(409, 1, 'not-done', false),
  /**
   * The last attempt of the job has failed, or the job was canceled. From `job.call()`, it can also mean that the
   * child's id was taken, or that its result could not be stored.
   */
  KVD_JOB_FAILED: meaning(409, 1, 'not-done', false),
  /**
   * Raised inside a handler: the job was asked to cancel, or `job.race()` or `job.all()` has canceled the branch. The
   * handler may catch the error and compensate.
   */
  KVD_JOB_CANCELED: meaning(409, 1, 'not-done', false),
  /**
   * A replay of the job's handler has made other calls than its history records, so the job is postponed. It continues
   * on a worker whose code fits. See docs/guide/WORKFLOWS.md.
   */
  KVD_NONDETERMINISTIC: meaning(409, 1, 'not-done', false),
  /**
   * The state machine given to `kvd/log` has thrown, or does not fit its log. The replica has stopped. `cause` has the
   * exception, and `index` identifies the command, or the first of those in an `aroundApply()`.
   * Correct the program, and open the log again.
   */
  KVD_MACHINE_FAILED: meaning(500, 3, 'unknown', false),
  /**
   * The work was done, but what it returned cannot be reported: the result of a job or of a replicated object's command is not JSON or is too large, or `kvd/log` has
   * passed a command to `apply()`, once, and does not have its result. Read the state instead of repeating the work.
   */
  KVD_RESULT_LOST: meaning(410, 4, 'unknown', false),
} as const satisfies Record<string, ErrorMeaning>;

/** The `code` of a KvdError: one of the keys of ERRORS. */
export type ErrorCode = keyof typeof ERRORS;

/** The index of a code is its number on the wire. Add new codes at the end only. */
export const ERROR_CODES = Object.keys(ERRORS) as ErrorCode[];

/**
 * The error with which kvd's operations fail. Test its `code`, which is stable, and not its message. `outcome` says
 * whether anything may have been done. See docs/reference/ERRORS.md for how to handle each code.
 */
export class KvdError extends Error {
  static {
    recognizeAcrossCopies(this, 'KvdError');
  }

  /** What went wrong, such as KVD_TIMEOUT. */
  readonly code: ErrorCode;
  /**
   * 'not-done' if the operation definitely had no effect, and 'unknown' if it may have been applied or may still be.
   */
  readonly outcome: Outcome;
  /** The id of an operation whose outcome is unknown. Pass it to `kv.outcome()` to find out what happened. */
  declare operationId?: string;
  /** For a watch that ended with KVD_COMPACTED: the history up to this revision has been compacted. */
  declare compactRevision?: number;
  /** For a watch that ended: the first revision from which a new watch can start. */
  declare resumeRevision?: number;
  /** For an erasure that was applied, but whose wait for the purge failed: its id, for `kv.waitForPurge()`. */
  declare erasureId?: number;
  /** For KVD_MACHINE_FAILED: the index of the command that could not be applied, if that is what failed. */
  declare index?: number;
  /** For a reader of `kvd/log` that has met a hole (KVD_STORAGE): the index of the next command that can be read. */
  declare nextIndex?: number;

  /** Creates an error. `outcome` defaults to the usual outcome of `code`, as listed in ERRORS. */
  constructor(code: ErrorCode, message: string, outcome: Outcome = ERRORS[code].outcome) {
    super(message);
    this.name = 'KvdError';
    this.code = code;
    this.outcome = outcome;
  }
}

/** Sets the error's cause. */
export function withCause(error: KvdError, cause: unknown): KvdError {
  error.cause = cause;
  return error;
}

/**
 * The state machine returns these errors for every attempt (the first send and each retry) of a command, so they prove
 * that no attempt was applied.
 */
const FINAL_FOR_ALL_ATTEMPTS: ReadonlySet<ErrorCode> = new Set(['KVD_FENCED', 'KVD_IDEMPOTENCY_CONFLICT']);

/**
 * Returns the outcome of a mutation whose last attempt ended with `code`. `mayBeApplied`: another attempt may have been
 * applied, or may still be.
 *
 * Rule: "nothing was done" applies to one attempt only, unless the state machine records the error. An earlier attempt
 *   may still take effect, and the outcome is then indeterminate ('unknown'). Replicas and clients both decide this
 *   here, each for its own attempts. (PROTOCOL, "Exactly once")
 */
export function outcomeOf(code: ErrorCode, mayBeApplied: boolean): Outcome {
  const { outcome } = ERRORS[code];
  return outcome === 'not-done' && mayBeApplied && !FINAL_FOR_ALL_ATTEMPTS.has(code) ? 'unknown' : outcome;
}

/** The code with which HTTP reports the error of a write. A caller must not take an unknown outcome for a refusal. */
export function writeErrorCodeOf({ code, outcome }: Pick<KvdError, 'code' | 'outcome'>): ErrorCode {
  return outcome === 'unknown' && ERRORS[code].httpStatus === 503 ? 'KVD_OUTCOME_UNKNOWN' : code;
}
