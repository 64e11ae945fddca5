/** The output that `kvctl snapshot restore` and `kvctl archive restore` share. */
import type { JsonFields } from '@kvd/protocol';
import type { BootstrappedCluster } from '@kvd/recovery';
import type { Context } from '../context.js';

/**
 * Prints a restored cluster and the commands that start its replicas. `fields` and `lines` describe what it was
 * restored from.
 */
export function printRestored(
  { out }: Context,
  cluster: BootstrappedCluster,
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
