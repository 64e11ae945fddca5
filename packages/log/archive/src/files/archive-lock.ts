/**
 * A lock that allows only one writer per archive. The operating system releases it however the process exits.
 *
 * It has two parts. The lock on the directory itself holds even if all files are deleted. The file lock of an empty LevelDB
 * also works on Windows and among the hosts of a network file system, and is the one that release 0.10.0 takes.
 */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { lockDirectory } from '@kvd/log-directory';
import { asPromise, asStoreError, DirectoryError, LevelStore } from '@kvd/storage';
import { ArchiveError } from '../errors.js';

const OPTIONS = { createIfMissing: true, writeBufferBytes: 65_536, cacheBytes: 0, compression: false };

/**
 * Returns a function that releases the lock.
 * @throws ArchiveError locked, StoreError
 */
export async function lockArchive(path: string): Promise<() => Promise<void>> {
  let directoryLock: { release(): void } | undefined;
  try {
    if (process.platform !== 'win32') directoryLock = await lockDirectory(path);
    const held = await openLevel(join(path, 'lock'));
    return () => asPromise<void>((done) => held.close(done)).finally(() => directoryLock?.release());
  } catch (error) {
    directoryLock?.release();
    if (isLocked(error)) throw new ArchiveError('locked', `another process is writing to ${path}`);
    throw asStoreError(error);
  }
}

/** LevelDB takes its lock before it reads a file. So after any other error, nobody holds it, and the files can go. */
async function openLevel(path: string): Promise<LevelStore> {
  try {
    return await LevelStore.open(path, OPTIONS);
  } catch (error) {
    if (isLocked(error)) throw error;
    await rm(path, { recursive: true, force: true });
    return LevelStore.open(path, OPTIONS);
  }
}

function isLocked(error: unknown): boolean {
  return (error instanceof DirectoryError ? error : asStoreError(error)).kind === 'locked';
}
