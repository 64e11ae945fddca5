/** A manually stepped cluster of three, with its replicas named by role: the leader and two followers. */
import type { KvdOptions } from '@kvd/daemon';
import type { ReplicaId } from '@kvd/paxos';
import type { Command } from '@kvd/store-protocol';
import { defaultOptions } from './default-options.js';
import { ManualCluster } from './manual-cluster.js';

export interface ClusterRoles {
  readonly cluster: ManualCluster;
  readonly leader: ReplicaId;
  readonly follower: ReplicaId;
  readonly third: ReplicaId;
}

/** Parsed once, because parsing takes longer than some tests. */
const defaults = await defaultOptions();

/** `change` overrides kvd's default options. */
export async function startWithRoles(change: Partial<KvdOptions> = {}): Promise<ClusterRoles> {
  const cluster = await ManualCluster.start({ ...defaults, ...change });
  const [leader] = cluster.leaders() as [ReplicaId];
  const [follower, third] = cluster.others(leader) as [ReplicaId, ReplicaId];
  return { cluster, leader, follower, third };
}

/** Commits a command. Time advances, for the replicas `ids`, only if the response needs it: a cheap way to fill a log. */
export function commit(
  cluster: ManualCluster,
  at: ReplicaId,
  command: Command,
  ids?: readonly ReplicaId[],
): void {
  const answer = cluster.mutate(at, command);
  cluster.settle();
  cluster.resultOf(answer, ids);
}
