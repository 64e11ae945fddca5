/**
 * The errors of kvd's storage layer: StoreError (disk failure), and DirectoryError (a replica's data directory must not be
 * used). Each error has a `kind`.
 */
import { constants } from 'node:os';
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

/** Each error of the system by its name, with the texts of strerror() for it in glibc, musl and macOS. */
type SystemErrors = Readonly<Record<string, readonly string[]>>;

const isOutOfSpace = systemErrorTest({
  ENOSPC: ['no space left'],
  EDQUOT: ['disk quota exceeded', 'disc quota exceeded', 'quota exceeded'],
  EMFILE: ['too many open files', 'no file descriptors available'],
  ENFILE: ['too many open files'],
});

/**
 * Errors that file systems report when the network or cable to the disk is disconnected. ESPIPE is included for tests,
 * which simulate a hanging disk by putting a pipe in place of a file.
 */
const isDiskUnreachable = systemErrorTest({
  ESPIPE: [],
  ESTALE: ['stale file handle', 'stale NFS file handle'],
  ETIMEDOUT: ['connection timed out', 'operation timed out'],
  ENOTCONN: ['transport endpoint is not connected', 'socket not connected', 'socket is not connected'],
  ENXIO: ['no such device', 'device not configured'],
  ENODEV: ['no such device'],
  EHOSTDOWN: ['host is down'],
  EREMOTEIO: ['remote I/O error'],
});

/**
 * True for the errors that file systems report for unreadable sectors or metadata. Errors about limits, permissions or
 * space (EMFILE, EACCES, ENOSPC) do not indicate damaged data.
 */
export const isUnreadable = systemErrorTest({
  EIO: ['input/output error', 'I/O error'],
  EBADMSG: ['bad message'],
  EUCLEAN: ['structure needs cleaning', 'data consistency error'],
});

/**
 * `errno` decides. Only an error without one is known by its text: that of LevelDB or rmSync(), or one that another process
 * has reported. There the system's words follow a colon, which tells them from those in a path.
 */
function systemErrorTest(errors: SystemErrors): (error: unknown) => boolean {
  const names = new RegExp(`(?<![\\w/])(${Object.keys(errors).join('|')})(?![\\w/])`);
  const words = new RegExp(`(^|: )(${Object.values(errors).flat().join('|')})(?![\\w/])`, 'i');
  return (error) => {
    const name = systemErrorNameOf(error);
    if (name !== null) return Object.hasOwn(errors, name);
    return error instanceof Error && (names.test(error.message) || words.test(error.message));
  };
}

/** libuv's UV_UNKNOWN. rmSync() reports all but a few errors under it, with the system's words in the message. */
const UNKNOWN_ERRNO = -4094;

/** The names of error numbers. Node.js lacks that of EUCLEAN, which only Linux has. */
const ERRNO_NAMES: ReadonlyMap<number, string> = new Map([
  [117, 'EUCLEAN'],
  ...Object.entries(constants.errno).map(([name, errno]) => [errno, name] as const),
]);

/**
 * Null unless the error has the number from a system call. libuv has no name for some, such as EDQUOT and ESTALE. Their `code` is
 * then "UNKNOWN" or "Unknown system error -122", and only `errno`, which libuv negates, tells what they are.
 */
function systemErrorNameOf(error: unknown): string | null {
  const { errno, code = '' } = Object(error) as NodeJS.ErrnoException;
  if (typeof errno !== 'number' || errno === UNKNOWN_ERRNO) return null;
  return /^E[A-Z\d]+$/.test(code) ? code : (ERRNO_NAMES.get(-errno) ?? code);
}

/** Converts any error to a StoreError of the matching kind. */
export function asStoreError(error: unknown): StoreError {
  if (error instanceof StoreError) return error;
  const cause = innermostCause(error);
  const text = diskErrorMessage(cause);
  if (isOutOfSpace(cause)) return new StoreError('no-space', text);
  if (isDiskUnreachable(cause)) return new StoreError('away', text);
  const { code } = cause as NodeJS.ErrnoException;
  if (code === 'LEVEL_LOCKED') return new StoreError('locked', text);
  if (code === 'LEVEL_CORRUPTION') return damaged(text);
  return new StoreError('io', text);
}

/** The message, in which the error of a system call always has its name. */
export function diskErrorMessage(error: Error): string {
  const name = systemErrorNameOf(error);
  return name === null || error.message.includes(name) ? error.message : `${name}: ${error.message}`;
}

/** LevelDB wraps the actual cause. */
function innermostCause(error: unknown): Error {
  if (!(error instanceof Error)) return new Error(String(error));
  return error.cause instanceof Error ? innermostCause(error.cause) : error;
}
