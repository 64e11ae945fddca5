/**
 * The errors of backups and archives. An archive is a directory of backups and log entries for point-in-time recovery; the
 * "recovery target" is the point to restore.
 */
import { ErrorOfKind } from '@kvd/storage';

/** kvctl makes an error code of each kind, and docs/reference/ERRORS.md shows its docstring. */
type BackupErrorKind =
  /** The backup is corrupt or truncated. */
  | 'damaged'
  /** The input is not a backup. */
  | 'no-backup'
  /** A later release of kvd wrote the backup. Use that release. */
  | 'newer-format'
  /** The target directory is not empty. */
  | 'not-empty'
  /** The options of the restore, such as the members of the new cluster, are invalid. */
  | 'bad-request';

/** A backup that cannot be trusted, or a restore that cannot be done. */
export class BackupError extends ErrorOfKind<BackupErrorKind> {
  override name = 'BackupError';
}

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
