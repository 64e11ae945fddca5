/** Gives one log at a time the use of a directory, from before it is formatted or verified until it is closed. */
import { realpathSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { asStoreError, closeStore, DirectoryError, LevelStore } from '@kvd/storage';

/** The lock is that of an empty LevelDB, which the operating system releases however the process exits. */
const LOCK_OPTIONS = { createIfMissing: true, writeBufferBytes: 65_536, cacheBytes: 0, compression: false };

/**
 * The directories that this process has locked. LevelDB would refuse a second attempt too, but it would close the lock
 * file, and POSIX then releases the first lock. Another thread does not see this set. After its attempt, the directory
 * is still protected by the lock of the log's database, which is only ever tested from a child process.
 */
const lockedHere = new Set<string>();

/** Returns the function that unlocks. @throws DirectoryError locked; StoreError */
export async function lockDirectory(directory: string): Promise<() => Promise<void>> {
  const path = realpathSync(directory);
  if (lockedHere.has(path))
    throw new DirectoryError('locked', `${directory} is in use by another log in this process`);
  lockedHere.add(path);
  try {
    const lock = await openLock(join(path, '.lock'));
    return () => closeStore(lock).finally(() => lockedHere.delete(path));
  } catch (error) {
    lockedHere.delete(path);
    if (asStoreError(error).kind !== 'locked') throw error;
    throw new DirectoryError('locked', `${directory} is in use by another process`);
  }
}

async function openLock(path: string): Promise<LevelStore> {
  try {
    return await LevelStore.open(path, LOCK_OPTIONS);
  } catch (error) {
    if (asStoreError(error).kind === 'locked') throw error;
    // The database holds no data, so damage to it must not keep the replica from starting. Without this file, LevelDB
    // creates it anew.
    rmSync(join(path, 'CURRENT'), { force: true });
    return LevelStore.open(path, LOCK_OPTIONS);
  }
}
