/** Opens, writes and loads the databases of a data directory, and tells damage from other failures. */
import type { CompactableStore, OrderedStore, StoreOp } from '../../database/ordered-store.js';
import { DirectoryError, StoreError } from '../../errors.js';
import { asPromise } from '../../as-promise.js';
import type { DirectoryDisk, StorePart } from './directory-disk.js';

export function openStore(
  disk: DirectoryDisk,
  part: 'log',
  createIfMissing: boolean,
): Promise<CompactableStore>;
export function openStore(
  disk: DirectoryDisk,
  part: StorePart,
  createIfMissing: boolean,
): Promise<OrderedStore>;
export async function openStore(
  disk: DirectoryDisk,
  part: StorePart,
  createIfMissing: boolean,
): Promise<OrderedStore> {
  try {
    return await withRoom(disk, () => disk.openStore(part, createIfMissing));
  } catch (error) {
    if (error instanceof StoreError && error.kind === 'locked') {
      throw new DirectoryError('locked', `${disk.name} is in use by another process`);
    }
    throw error;
  }
}

export function writeAll(store: OrderedStore, ops: readonly StoreOp[]): Promise<void> {
  return asPromise<void>((done) => store.batch(ops, done));
}

/** The result of `load`, or the damage that it found. */
export async function unlessDamaged<T>(load: () => Promise<T | null>): Promise<readonly [string, T | null]> {
  try {
    const loaded = await load();
    return [loaded === null ? 'it could not be loaded' : '', loaded];
  } catch (error) {
    if (error instanceof StoreError && error.kind === 'damaged') return [error.message, null];
    throw error;
  }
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
    if (error instanceof StoreError && error.kind === 'damaged') return error.message;
    throw error;
  }
}
