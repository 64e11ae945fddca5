/** What the commands for backups, archives and recovery share: the store, and telling of a new cluster. */
import type { JsonFields } from '@kvd/protocol';
import type * as StoreModule from '@kvd/store';
import type { SeededCluster } from '@kvd/store';
import type { Context } from '../context.js';
import { CliError, EXIT } from '../errors.js';

export type Store = typeof StoreModule;

/**
 * Loads the store only now, because it brings LevelDB along. Its errors become refusals, exit 4.
 *
 * @param about the word in their codes. Default: what kind of file the error is about.
 */
export async function withStore<T>(work: (store: Store) => Promise<T>, about?: string): Promise<T> {
  const store = await import('@kvd/store');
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

/** Prints a cluster that was restored, and how its replicas are started. `fields` and `lines` say from what. */
export function tellRestored(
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
