/** A manually stepped cluster of three, with its replicas named by role: the leader and two followers. */
import type { KvdOptions } from '@kvd/kvd';
import type { ReplicaId } from '@kvd/paxos';
import { defaultOptions } from './default-options.js';
import { HandCluster } from './hand-cluster.js';

export interface Cast {
  readonly cluster: HandCluster;
  readonly leader: ReplicaId;
  readonly follower: ReplicaId;
  readonly third: ReplicaId;
}

/** `change` overrides kvd's default options. */
export async function startCast(change: Partial<KvdOptions> = {}): Promise<Cast> {
  const cluster = await HandCluster.start({ ...(await defaultOptions()), ...change });
  const [leader] = cluster.leaders() as [ReplicaId];
  const [follower, third] = cluster.others(leader) as [ReplicaId, ReplicaId];
  return { cluster, leader, follower, third };
}
