/**
 * Helpers shared by the backup, archive and recovery commands: loading the store package and printing a restored
 * cluster.
 */
import type { JsonFields } from '@kvd/protocol';
import type * as StoreModule from '@kvd/recovery';
import type { SeededCluster } from '@kvd/recovery';
import type { Context } from '../context.js';
import { CliError, EXIT } from '../errors.js';

export type Store = typeof StoreModule;

/**
 * Loads the store package lazily, because it pulls in LevelDB. Its errors are converted to refusals (exit code 4).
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

/**
 * Prints a restored cluster and the commands that start its replicas. `fields` and `lines` describe what it was
 * restored from.
 */
export function printRestored(
  { out }: Context,
  cluster: SeededCluster,
  fields: JsonFields,
  lines: readonly string[],
): Promise<void> {
  const { clusterId, slot, revision, compactRevision, keys, stateHash, contentHash } = cluster;
  const directories = cluster.directories.map(({ replicaId, incarnation, path }) => ({
    id: replicaId,
    incarnation,
    path,
  }));
  return out.result(
    { clusterId, slot, revision, compactRevision, keys, stateHash, contentHash, directories, ...fields },
    [...lines, ...directories.map(({ id, path }) => `kvd --id ${id} --data ${path}`)].join('\n'),
  );
}
