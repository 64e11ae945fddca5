/** Lazy loading of @kvd/recovery for the backup, archive and recovery commands. */
import type * as Recovery from '@kvd/recovery';
import { CliError, EXIT } from '../errors.js';

export type RecoveryModule = typeof Recovery;

/**
 * Loads @kvd/recovery lazily, because it pulls in LevelDB. Its errors are converted to refusals (exit code 4).
 *
 * @param errorCategory the middle word of the error code, as BACKUP in KVCTL_BACKUP_…. Defaults to the kind of file
 * that the error concerns.
 */
export async function withRecoveryModule<T>(
  work: (recovery: RecoveryModule) => Promise<T>,
  errorCategory?: string,
): Promise<T> {
  const recovery = await import('@kvd/recovery');
  try {
    return await work(recovery);
  } catch (error) {
    const isArchive = error instanceof (await import('@kvd/archive')).ArchiveError;
    if (!(isArchive || error instanceof recovery.BackupError || error instanceof recovery.RecoverError))
      throw error;
    const kind = error.kind.toUpperCase().replaceAll('-', '_');
    throw new CliError(
      EXIT.refused,
      `KVCTL_${errorCategory ?? (isArchive ? 'ARCHIVE' : 'BACKUP')}_${kind}`,
      error.message,
    );
  }
}
