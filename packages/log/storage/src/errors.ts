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

/** Each error of the system by its name, with the words of strerror() for it. */
type SystemErrors = Readonly<Record<string, string>>;

const isOutOfSpace = systemErrorTest({
  ENOSPC: 'no space left',
  EDQUOT: 'quota exceeded',
  EMFILE: 'too many open files',
  ENFILE: 'too many open files',
});

/**
 * Errors that file systems report when the network or cable to the disk is disconnected. ESPIPE is included for tests,
 * which simulate a hanging disk by putting a pipe in place of a file.
 */
const isDiskUnreachable = systemErrorTest({
  ESPIPE: 'ESPIPE',
  ESTALE: 'stale file handle',
  ETIMEDOUT: 'connection timed out',
  ENOTCONN: 'not connected',
  ENXIO: 'no such device',
  ENODEV: 'no such device',
  EHOSTDOWN: 'host is down',
  EREMOTEIO: 'remote i/o',
});

/**
 * True for the errors that file systems report for unreadable sectors or metadata. Errors about limits, permissions or
 * space (EMFILE, EACCES, ENOSPC) do not indicate damaged data.
 */
export const isUnreadable = systemErrorTest({
  EIO: 'input/output error',
  EBADMSG: 'EBADMSG',
  EUCLEAN: 'EUCLEAN',
});

/** `errno` decides. Only an error without one is known by its text: LevelDB's, or one that another process has reported. */
function systemErrorTest(errors: SystemErrors): (error: unknown) => boolean {
  const words = new RegExp(`\\b(${Object.entries(errors).flat().join('|')})\\b`, 'i');
  return (error) => {
    const name = systemErrorNameOf(error);
    return name === null ? error instanceof Error && words.test(error.message) : Object.hasOwn(errors, name);
  };
}

/** The names of error numbers. Node.js lacks that of EUCLEAN, which only Linux has. */
const ERRNO_NAMES: ReadonlyMap<number, string> = new Map([
  [117, 'EUCLEAN'],
  ...Object.entries(constants.errno).map(([name, errno]) => [errno, name] as const),
]);

/**
 * Null unless the error comes from a system call. libuv has no name for some, such as EDQUOT and ESTALE. Their `code` is
 * then "UNKNOWN" or "Unknown system error -122", and only `errno`, which libuv negates, tells what they are.
 */
function systemErrorNameOf(error: unknown): string | null {
  const { errno, code = '' } = Object(error) as NodeJS.ErrnoException;
  if (typeof errno !== 'number') return null;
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
