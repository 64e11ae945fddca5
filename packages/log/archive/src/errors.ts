/** The errors of archives. The "recovery target" is the point to restore. */
import { ErrorOfKind } from '@kvd/storage';

/** kvctl makes an error code of each kind, and docs/reference/ERRORS.md shows its docstring. */
type ArchiveErrorKind =
  /** A file of the archive is corrupt. */
  | 'damaged'
  /** The directory is not an archive. */
  | 'no-archive'
  /** A later release of kvd wrote the archive. Use that release. */
  | 'newer-format'
  /** Another process is writing to the archive. */
  | 'locked'
  /** The archive belongs to another cluster. */
  | 'other-cluster'
  /** The archive does not cover the recovery target. */
  | 'out-of-range'
  /** Several points in the archive match the recovery target. */
  | 'ambiguous'
  /** Replaying the log produces a different state than it did on the replicas. */
  | 'differs'
  /** An entry before the recovery target cannot be applied. See docs/guide/BACKUP.md, "A command cannot be applied". */
  | 'apply-failed';

export class ArchiveError extends ErrorOfKind<ArchiveErrorKind> {
  override name = 'ArchiveError';
}

/** Tells a damaged file from a failing disk or a newer format, which are no reason to give the file up. */
export function isArchiveDamage(error: unknown): error is ArchiveError {
  return error instanceof ArchiveError && error.kind !== 'newer-format';
}
