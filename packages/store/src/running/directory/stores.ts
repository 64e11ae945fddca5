/** Opens the databases of a data directory, and tells damage from other failures. */
import { DirectoryError, StoreError } from '../../errors.js';
import type { DirectoryDisk } from './directory-disk.js';

/** Runs `open`, which opens a database. @throws DirectoryError locked; StoreError */
export async function opening<T>(disk: DirectoryDisk, open: () => Promise<T>): Promise<T> {
  try {
    return await withRoom(disk, open);
  } catch (error) {
    if (error instanceof StoreError && error.kind === 'locked') {
      throw new DirectoryError('locked', `${disk.name} is in use by another process`);
    }
    throw error;
  }
}

/** The reason of an error that is damage. @throws any other error */
export function damageIn(error: unknown): string {
  if (error instanceof StoreError && error.kind === 'damaged') return error.message;
  throw error;
}

/** Runs `task`. If the disk is full, gives the reserve back and tries again. */
export async function withRoom<T>(disk: DirectoryDisk, task: () => Promise<T>): Promise<T> {
  try {
    return await task();
  } catch (error) {
    if (!(error instanceof StoreError) || error.kind !== 'no-space') throw error;
    disk.setReserve(false);
    return task();
  }
}

/** The text of a note for this start. A note that cannot be read still counts. */
export function noteIn(
  disk: DirectoryDisk,
  part: 'removed' | 'log-condemned' | 'state-condemned',
): string | null {
  try {
    return disk.readText(part);
  } catch (error) {
    return damageIn(error);
  }
}
