/**
 * Opens the state in the scratch copy that a disaster recovery makes of a data directory (private-copy.ts).
 * The boolean argument of FileDisk's `openState()` means: create the database.
 */
import { loadFrom, writeAll } from '@kvd/storage';
import { FileDisk } from '@kvd/data-directory';
import { initialStateOps, KvState, type KvStateOptions, loadState } from '@kvd/state';

export async function openState(copy: string, options?: KvStateOptions): Promise<KvState> {
  const store = await new FileDisk(copy).openState(false);
  return new KvState(store, await loadFrom(store, loadState), options);
}

/** Creates an empty state in `directory`. */
export async function createState(directory: string, options?: KvStateOptions): Promise<KvState> {
  const store = await new FileDisk(directory).openState(true);
  await writeAll(store, initialStateOps());
  return new KvState(store, await loadFrom(store, loadState), options);
}
