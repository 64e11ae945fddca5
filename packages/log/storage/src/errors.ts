/**
 * The errors of kvd's storage layer: StoreError (disk failure), and DirectoryError (a replica's data directory must not be
 * used). Each error has a `kind`.
 */
import { KvdError } from '@kvd/protocol';

/**
 * - `damaged`: the bytes read differ from those written.
 * - `no-space`: the write may succeed once disk space, quota or a file descriptor is available.
 * - `away`: the disk is unreachable, for example because it is disconnected.
 * - `locked`: another process has the database open.
 * - `closed`: the store was used after close, or while it was being closed and reopened (a reload).
 * - `io`: any other disk failure.
 */
export type StoreErrorKind = 'damaged' | 'no-space' | 'away' | 'io' | 'locked' | 'closed';

export class StoreError extends KvdError {
  readonly kind: StoreErrorKind;

  constructor(kind: StoreErrorKind, message: string) {
    super('KVD_STORAGE', message);
    this.name = 'StoreError';
    this.kind = kind;
  }
}

/**
 * - `foreign`: the directory belongs to another replica or cluster.
 * - `locked`: another process has it open.
 * - `founding-differs`: the initial members given for bootstrapping differ from those recorded in the directory.
 * - `founding-missing`: the directory is new, and no initial members were given.
 * - `newer-format`: a later version of kvd wrote it.
 * - `older-format`: a version before the first release wrote it.
 * - `removed`: its replica was removed from the cluster.
 * - `io`: a file system operation failed.
 */
export type DirectoryErrorKind =
  | 'foreign'
  | 'locked'
  | 'founding-differs'
  | 'founding-missing'
  | 'newer-format'
  | 'older-format'
  | 'removed'
  | 'io';

/** An error with a `kind` that callers use to decide how to handle it. */
export class ErrorOfKind<Kind extends string> extends Error {
  constructor(
    readonly kind: Kind,
    message: string,
  ) {
    super(message);
  }
}

/** A data directory that cannot be used. Nothing in it was changed. */
export class DirectoryError extends ErrorOfKind<DirectoryErrorKind> {
  override name = 'DirectoryError';
}

export function damaged(message: string): StoreError {
  return new StoreError('damaged', message);
}

export function isDamage(error: unknown): error is StoreError {
  return error instanceof StoreError && error.kind === 'damaged';
}

const NO_SPACE = /ENOSPC|EDQUOT|EMFILE|ENFILE|no space left|quota exceeded|too many open files/i;

/**
 * Errors that file systems report when the network or cable to the disk is disconnected. ESPIPE is included for tests,
 * which simulate a hanging disk by putting a pipe in place of a file.
 */
const DISK_UNREACHABLE =
  /ESPIPE|ESTALE|ETIMEDOUT|ENOTCONN|ENXIO|ENODEV|EHOSTDOWN|EREMOTEIO|system error -116|stale file handle|connection timed out|not connected|no such device|host is down|remote i\/o/i;

/** Converts any error to a StoreError of the matching kind. */
export function asStoreError(error: unknown): StoreError {
  if (error instanceof StoreError) return error;
  const text = innermostMessage(error);
  if (NO_SPACE.test(text)) return new StoreError('no-space', text);
  if (DISK_UNREACHABLE.test(text)) return new StoreError('away', text);
  const code = codeOf(error);
  if (code === 'LEVEL_LOCKED') return new StoreError('locked', text);
  if (code === 'LEVEL_CORRUPTION') return damaged(text);
  return new StoreError('io', text);
}

/** LevelDB wraps the actual cause. */
function innermostMessage(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  return error.cause instanceof Error ? innermostMessage(error.cause) : error.message;
}

function codeOf(error: unknown): string {
  if (!(error instanceof Error)) return '';
  if (error.cause instanceof Error) return codeOf(error.cause);
  return 'code' in error && typeof error.code === 'string' ? error.code : '';
}
