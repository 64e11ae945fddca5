/** StoreError: the disk fails. DirectoryError: a data directory must not be used. And those of backups and archives. */
import { KvdError } from '@kvd/protocol';

/**
 * `damaged`: the bytes read are not those written. `no-space`: the write may succeed once there is room,
 * quota or a file descriptor. `away`: the disk answers nothing, as one that is not connected. `locked`: another
 * process has it open. `closed`: used after close, or during a reload. `io`: any other failure of the disk.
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
 * `foreign`: it belongs to another replica or cluster. `locked`: another process has it open.
 * `founding-differs`: the founding members given are not those written in it. `founding-missing`: it is new,
 * and no founding members were given. `newer-format`: a later version of kvd wrote it. `older-format`: a
 * version before the first release wrote it. `removed`: its replica was removed from the cluster. `io`: the
 * file system refused.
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

/** An error whose kind tells callers what to do about it. */
class ErrorOfKind<Kind extends string> extends Error {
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

const NO_SPACE = /ENOSPC|EDQUOT|EMFILE|ENFILE|no space left|quota exceeded|too many open files/i;

/**
 * What file systems say whose disk is behind a network or a cable that is cut; and a pipe in the place of a file, as which
 * tests have a disk that waits.
 */
const AWAY =
  /ESPIPE|ESTALE|ETIMEDOUT|ENOTCONN|ENXIO|ENODEV|EHOSTDOWN|EREMOTEIO|system error -116|stale file handle|connection timed out|not connected|no such device|host is down|remote i\/o/i;

/** Turns any error into a StoreError of the fitting kind. */
export function asStoreError(error: unknown): StoreError {
  if (error instanceof StoreError) return error;
  const text = messageOf(error);
  if (NO_SPACE.test(text)) return new StoreError('no-space', text);
  if (AWAY.test(text)) return new StoreError('away', text);
  const code = codeOf(error);
  if (code === 'LEVEL_LOCKED') return new StoreError('locked', text);
  if (code === 'LEVEL_CORRUPTION') return damaged(text);
  return new StoreError('io', text);
}

/** The innermost message. LevelDB wraps the actual cause. */
function messageOf(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  return error.cause instanceof Error ? messageOf(error.cause) : error.message;
}

function codeOf(error: unknown): string {
  if (!(error instanceof Error)) return '';
  if (error.cause instanceof Error) return codeOf(error.cause);
  return 'code' in error && typeof error.code === 'string' ? error.code : '';
}

/**
 * `damaged`: not what was written, or cut short. `no-backup`: not a backup. `newer-format`: a later version
 * of kvd wrote it. `not-empty`: the target directory is not empty. `bad-request`: such a cluster is not
 * possible.
 */
type BackupErrorKind = 'damaged' | 'no-backup' | 'newer-format' | 'not-empty' | 'bad-request';

/** A backup that cannot be trusted, or a restore that cannot be done. */
export class BackupError extends ErrorOfKind<BackupErrorKind> {
  override name = 'BackupError';
}

/**
 * `damaged`: a file is not what was written. `no-archive`: the folder is not an archive. `newer-format`: a later version
 * of kvd wrote it. `locked`: another process writes to it. `other-cluster`: it is of another cluster. `out-of-range`:
 * the archive does not have this moment. `ambiguous`: it has several that may be meant. `differs`: the log makes another
 * state here than it made on the replicas. `apply-failed`: an entry before this moment cannot be applied.
 */
type ArchiveErrorKind =
  | 'damaged'
  | 'no-archive'
  | 'newer-format'
  | 'locked'
  | 'other-cluster'
  | 'out-of-range'
  | 'ambiguous'
  | 'differs'
  | 'apply-failed';

export class ArchiveError extends ErrorOfKind<ArchiveErrorKind> {
  override name = 'ArchiveError';
}
