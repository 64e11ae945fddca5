/** The errors of backups. */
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
