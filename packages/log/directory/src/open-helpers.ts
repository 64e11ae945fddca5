/** Opens the databases of a data directory, and distinguishes corruption from other failures. */
import { DirectoryError, StoreError } from '@kvd/storage';
import type { DirectoryDisk } from './directory-disk.js';

/** Runs `open`, which opens a database. @throws DirectoryError locked; StoreError */
export async function openDatabase<T>(disk: DirectoryDisk, open: () => Promise<T>): Promise<T> {
  try {
    return await withReserveFallback(disk, open);
  } catch (error) {
    if (error instanceof StoreError && error.kind === 'locked') {
      throw new DirectoryError('locked', `${disk.name} is in use by another process`);
    }
    throw error;
  }
}

/**
 * Returns the message of a `damaged` error.
 * @throws any other error
 */
export function damageReasonOf(error: unknown): string {
  if (error instanceof StoreError && error.kind === 'damaged') return error.message;
  throw error;
}

/** Runs `task`. If the disk is full, deletes the reserve (a ballast file) to free space, and retries. */
export async function withReserveFallback<T>(disk: DirectoryDisk, task: () => Promise<T>): Promise<T> {
  try {
    return await task();
  } catch (error) {
    if (!(error instanceof StoreError) || error.kind !== 'no-space') throw error;
    disk.setReserve(false);
    return task();
  }
}

/**
 * Returns the text of a marker file that an earlier run left, or null if there is none. `removed` says that the replica
 * was removed from the cluster. A `-condemned` file marks the log or the state as corrupt. An unreadable file counts as
 * present, and the read error is returned as its text.
 */
export function readMarkerFile(
  disk: DirectoryDisk,
  part: 'removed' | 'log-condemned' | 'state-condemned',
): string | null {
  try {
    return disk.readText(part);
  } catch (error) {
    return damageReasonOf(error);
  }
}
