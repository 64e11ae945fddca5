/** The output that `kvctl snapshot restore` and `kvctl archive restore` share. */
import type { JsonFields } from '@kvd/store-protocol';
import type { BootstrappedCluster } from '@kvd/recovery';
import type { Context } from '../context.js';

/** A restore cannot know what has happened to the tokens since its source was written. */
export const RESTORED_TOKENS_WARNING =
  'kvctl: warning: tokens, passwords and permissions are as they were at the restored point. A token that was revoked ' +
  'since then is valid again: check kvctl token list, and revoke it again before clients can reach this cluster';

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
  if (cluster.hasTokens) out.log(RESTORED_TOKENS_WARNING);
  return out.result(
    { clusterId, slot, revision, compactRevision, keys, stateHash, contentHash, directories, ...fields },
    [...lines, ...directories.map(({ id, path }) => `kvd --id ${id} --data ${path}`)].join('\n'),
  );
}
