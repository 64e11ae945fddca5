/** The errors of backups, and of new clusters made from them. */
import { ErrorOfKind } from '../../errors.js';

/**
 * `damaged`: not what was written, or cut short. `no-backup`: not a backup. `newer-format`: a later version
 * of kvd wrote it. `not-empty`: the target directory is not empty. `bad-request`: such a cluster is not
 * possible.
 */
export type BackupErrorKind = 'damaged' | 'no-backup' | 'newer-format' | 'not-empty' | 'bad-request';

/** A backup that cannot be trusted, or a restore that cannot be done. */
export class BackupError extends ErrorOfKind<BackupErrorKind> {
  override name = 'BackupError';
}
