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
  /** An argument or an option is invalid. */
  KVD_BAD_REQUEST: meaning(400, 4, 'not-done', false),
  /** A message of the binary protocol could not be decoded. */
  KVD_BAD_FRAME: meaning(400, 4, 'not-done', false),
  /** The client and the replica have no protocol version in common. */
  KVD_PROTOCOL_VERSION: meaning(400, 4, 'not-done', false),
  /** The replica belongs to a different cluster, as after a restore from a backup. */
  KVD_WRONG_CLUSTER: meaning(400, 4, 'not-done', false),
  /** The key, job or other resource does not exist. */
  KVD_NOT_FOUND: meaning(404, 1, 'not-done', false),
  /** The HTTP route does not support this method. */
  KVD_METHOD_NOT_ALLOWED: meaning(405, 4, 'not-done', false),
  /** A condition of the write does not hold. */
  KVD_CONDITION_FALSE: meaning(409, 1, 'not-done', false),
  /** The idempotency key was already used for a different request. */
  KVD_IDEMPOTENCY_CONFLICT: meaning(409, 4, 'not-done', false),
  /** The requested revision is no longer in the history. */
  KVD_COMPACTED: meaning(410, 4, 'not-done', false),
  /** The client's session, which deduplicates its retries, is gone. An earlier attempt may have been applied. */
  KVD_SESSION_EXPIRED: meaning(410, 4, 'unknown', false),
  /** A write was retried after the client had acknowledged its result, so the cluster has discarded that result. */
  KVD_SEQUENCE_FORGOTTEN: meaning(410, 4, 'unknown', false),
  /** A key, a value, a transaction or a result exceeds its limit. */
  KVD_TOO_LARGE: meaning(413, 4, 'not-done', false),
  /** Too many requests are pending, or a rate limit was exceeded. */
  KVD_OVERLOADED: meaning(429, 3, 'not-done', true),
  /** There is no leader or no quorum, or the replica is stopping. Nothing was done. */
  KVD_UNAVAILABLE: meaning(503, 3, 'not-done', true),
  /** The log or state of this replica failed. */
  KVD_STORAGE: meaning(503, 3, 'not-done', true),
  /** This replica's state contradicts the majority's (safety rule S12 in PROTOCOL.md). */
  KVD_STATE_DIVERGED: meaning(503, 3, 'not-done', true),
  /** A read timed out. */
  KVD_TIMEOUT: meaning(503, 3, 'not-done', true),
  /** A mutation was sent and no response arrived in time, or its slot in the log was lost. */
  KVD_OUTCOME_UNKNOWN: meaning(504, 5, 'unknown', true),
  /** The client was closed, or its AbortSignal fired, before the request was sent. */
  KVD_CLOSED: meaning(503, 3, 'not-done', false),
  /** An unexpected error, which indicates a bug in kvd. */
  KVD_INTERNAL: meaning(500, 3, 'unknown', false),
  /** The cluster has not reached the revision. */
  KVD_FUTURE_REVISION: meaning(400, 4, 'not-done', false),
  /** The lease expired, was revoked, or never existed. */
  KVD_LEASE_NOT_FOUND: meaning(404, 1, 'not-done', false),
  /** The value to add to is not a 64-bit decimal integer, or the sum would overflow. */
  KVD_NOT_AN_INTEGER: meaning(409, 4, 'not-done', false),
  /**
   * A client asked for the outcome of this write before it was applied. The cluster answered "never", and keeps that
   * promise by rejecting the write.
   */
  KVD_FENCED: meaning(409, 4, 'not-done', false),
  /** The writer no longer holds the lock or the leadership. */
  KVD_LOCK_LOST: meaning(409, 1, 'not-done', false),
  /** The client did not read the events of its watch for too long. */
  KVD_WATCH_TOO_SLOW: meaning(410, 3, 'not-done', false),
  /** The membership change would lose the quorum, or another change must finish first. */
  KVD_MEMBERS_REFUSED: meaning(409, 4, 'not-done', false),
  /** The cluster version ("level") is too low: a member running an older release would not support the request. */
  KVD_LEVEL_TOO_LOW: meaning(501, 4, 'not-done', false),
  /** The caller lacks the permission for this request. */
  KVD_FORBIDDEN: meaning(403, 4, 'not-done', false),
  /** The client or the replica failed to authenticate. */
  KVD_UNAUTHENTICATED: meaning(401, 4, 'not-done', false),
  /** The client chose the id of an existing lease. */
  KVD_LEASE_EXISTS: meaning(409, 1, 'not-done', false),
  /** The apply() function of an application's own state machine or replicated object rejected the command. */
  KVD_REJECTED: meaning(409, 1, 'not-done', false),
  /** The last attempt of the job has failed, or it was canceled. */
  KVD_JOB_FAILED: meaning(409, 1, 'not-done', false),
  /** The cancellation of the job was requested. A handler receives this once, and may then compensate. */
  KVD_JOB_CANCELED: meaning(409, 1, 'not-done', false),
  /** A replay of the job's handler made other calls than its history records. */
  KVD_NONDETERMINISTIC: meaning(409, 1, 'not-done', false),
  /** The state machine given to `kvd/log` has thrown, or does not fit its log. The replica has stopped. */
  KVD_MACHINE_FAILED: meaning(500, 3, 'unknown', false),
  /** `kvd/log` has passed the command to apply(), once, but cannot report what that returned. */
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
