/**
 * Maps the client's errors to codes that begin with LEVEL_, as users of Level expect. `cause` is the
 * KvdError, with its exact code and outcome.
 */
import { ERRORS, KvdError } from '@kvd/client';
import { recognizeAcrossCopies } from '@kvd/store-protocol';

/** The `code` of a LevelError. */
export type LevelErrorCode =
  /** The key is empty and the database has no prefix, or key and prefix exceed the size limit for a key. */
  | 'LEVEL_INVALID_KEY'
  /** The value exceeds the size limit. */
  | 'LEVEL_INVALID_VALUE'
  /** The batch does not fit one transaction. Nothing was done. */
  | 'LEVEL_BATCH_TOO_LARGE'
  /** The history of the requested revision is no longer kept. */
  | 'LEVEL_SNAPSHOT_COMPACTED'
  /** No quorum was reached in time, or too many requests are in flight. Nothing was done. */
  | 'LEVEL_UNAVAILABLE'
  /**
   * A write was sent and no response arrived in time. It was applied once, was not applied, or may still be applied
   * once.
   */
  | 'LEVEL_OUTCOME_UNKNOWN'
  /** The operation's AbortSignal fired. */
  | 'LEVEL_ABORTED'
  /** The database is closed, or could not connect. `await db.open()` tries again. */
  | 'LEVEL_DATABASE_NOT_OPEN'
  /** An option is not supported, a snapshot belongs to another database, or `clear()` has neither a prefix nor a range. */
  | 'LEVEL_NOT_SUPPORTED'
  /** Any other refusal; `cause` has the reason. */
  | 'LEVEL_REMOTE_ERROR';

/** An error as abstract-level throws them: with a stable `code`, and a `cause` if another error led to it. */
export class LevelError extends Error {
  static {
    recognizeAcrossCopies(this, 'LevelError');
  }

  /** What went wrong. */
  readonly code: LevelErrorCode;

  /** Creates an error. `cause` is the error that led to it, if any. */
  constructor(code: LevelErrorCode, message: string, cause?: unknown) {
    super(message, cause === undefined ? undefined : { cause });
    this.name = code === 'LEVEL_ABORTED' ? 'AbortError' : 'LevelError';
    this.code = code;
  }
}

/** Converts an error thrown by the client. Anything other than a KvdError indicates a bug and is returned unchanged. */
export function toLevelError(error: unknown, signal?: AbortSignal): unknown {
  if (!(error instanceof KvdError)) return error;
  if (signal?.aborted === true) return new LevelError('LEVEL_ABORTED', 'Operation has been aborted', error);
  return new LevelError(codeOf(error), error.message, error);
}

function codeOf({ code, outcome }: KvdError): LevelErrorCode {
  if (outcome === 'unknown') return 'LEVEL_OUTCOME_UNKNOWN';
  if (code === 'KVD_COMPACTED') return 'LEVEL_SNAPSHOT_COMPACTED';
  if (code === 'KVD_CLOSED') return 'LEVEL_DATABASE_NOT_OPEN';
  return ERRORS[code].retry ? 'LEVEL_UNAVAILABLE' : 'LEVEL_REMOTE_ERROR';
}
