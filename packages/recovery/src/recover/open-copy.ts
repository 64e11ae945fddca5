/**
 * Opens the log and the state in the scratch copy that a disaster recovery makes of a data directory (private-copy.ts).
 * The boolean argument of FileDisk's `openLog()` and `openState()` means: create the database.
 */
import { loadFrom, loadLog, OrderedLogStore, writeAll } from '@kvd/storage';
import { FileDisk } from '@kvd/data-directory';
import { initialStateOps, KvState, type KvStateOptions, loadState } from '@kvd/state';

/** The log must have been verified, which also replayed its WAL into its database. */
export async function openLog(copy: string): Promise<OrderedLogStore> {
  const disk = new FileDisk(copy);
  const store = await disk.openLog(false);
  const loaded = await loadFrom(store, loadLog);
  // `verify` is called only after a failed write. This log is only read, so a stub is enough.
  return new OrderedLogStore(
    { store, ackFile: disk.openAckFile(), verify: (done) => done(null, undefined) },
    loaded,
  );
}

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
