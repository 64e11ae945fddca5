/** A manually stepped cluster of three, with its replicas named by role: the leader and two followers. */
import type { KvdOptions } from '@kvd/kvd';
import type { ReplicaId } from '@kvd/paxos';
import { defaultOptions } from './default-options.js';
import { ManualCluster } from './manual-cluster.js';

export interface ClusterRoles {
  readonly cluster: ManualCluster;
  readonly leader: ReplicaId;
  readonly follower: ReplicaId;
  readonly third: ReplicaId;
}

/** `change` overrides kvd's default options. */
export async function startWithRoles(change: Partial<KvdOptions> = {}): Promise<ClusterRoles> {
  const cluster = await ManualCluster.start({ ...(await defaultOptions()), ...change });
  const [leader] = cluster.leaders() as [ReplicaId];
  const [follower, third] = cluster.others(leader) as [ReplicaId, ReplicaId];
  return { cluster, leader, follower, third };
}
