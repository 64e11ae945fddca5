/**
 * A lock that allows only one writer per archive (a directory of backups and log files for point-in-time recovery). It
 * is the file lock of an empty LevelDB, so the operating system releases it however the process exits.
 */
import { join } from 'node:path';
import { asPromise, asStoreError, LevelStore } from '@kvd/storage';
import { ArchiveError } from '../errors.js';

const OPTIONS = { createIfMissing: true, writeBufferBytes: 65_536, cacheBytes: 0, compression: false };

/**
 * Returns a function that releases the lock.
 * @throws ArchiveError locked, StoreError
 */
export async function lockArchive(path: string): Promise<() => Promise<void>> {
  try {
    const held = await LevelStore.open(join(path, 'lock'), OPTIONS);
    return () => asPromise<void>((done) => held.close(done));
  } catch (error) {
    const failure = asStoreError(error);
    if (failure.kind !== 'locked') throw failure;
    throw new ArchiveError('locked', `another process is writing to ${path}`);
  }
}
