/**
 * Keeps a second writer away from an archive. The lock is that of an empty LevelDB: the system releases it when the process
 * ends, however that happens.
 */
import { join } from 'node:path';
import { asPromise } from '../../as-promise.js';
import { asStoreError } from '../../errors.js';
import { LevelStore } from '../../leveldb/index.js';
import { ArchiveError } from './archive-error.js';

const OPTIONS = { createIfMissing: true, writeBufferBytes: 65_536, cacheBytes: 0, compression: false };

/** Returns what releases the lock. @throws ArchiveError locked, StoreError */
export async function lockArchive(path: string): Promise<() => Promise<void>> {
  try {
    const held = await LevelStore.open(join(path, 'lock'), OPTIONS);
    return () => asPromise<void>((done) => held.close(done));
  } catch (error) {
    const failure = asStoreError(error);
    if (failure.kind !== 'locked') throw failure;
    throw new ArchiveError('locked', `another process writes to ${path}`);
  }
}
