/** Lazy loading of @kvd/recovery for the backup, archive and recovery commands. */
import type * as StoreModule from '@kvd/recovery';
import { CliError, EXIT } from '../errors.js';

export type Store = typeof StoreModule;

/**
 * Loads @kvd/recovery lazily, because it pulls in LevelDB. Its errors are converted to refusals (exit code 4).
 *
 * @param about the middle word of the error codes. Defaults to the kind of file that the error concerns.
 */
export async function withStore<T>(work: (store: Store) => Promise<T>, about?: string): Promise<T> {
  const store = await import('@kvd/recovery');
  try {
    return await work(store);
  } catch (error) {
    const isArchive = error instanceof store.ArchiveError;
    if (!(isArchive || error instanceof store.BackupError || error instanceof store.RecoverError))
      throw error;
    const kind = error.kind.toUpperCase().replaceAll('-', '_');
    throw new CliError(
      EXIT.refused,
      `KVCTL_${about ?? (isArchive ? 'ARCHIVE' : 'BACKUP')}_${kind}`,
      error.message,
    );
  }
}
