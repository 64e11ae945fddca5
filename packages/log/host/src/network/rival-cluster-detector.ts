/**
 * Detects that this replica has bootstrapped a new cluster by mistake, although it is a member of another one. That
 * happens when a single replica bootstraps a cluster, the cluster grows, and that first replica then loses its disk. If
 * it is restarted with its original --peers, which lists only itself, while the others are down, it cannot know about
 * them. They later connect to it, expecting their member at that id and address. second-cluster.ts prevents most such
 * options, but cannot keep an operator from going back to them.
 *
 * Rule: it yields (shuts down, until the operator has decided) only if it is the sole member of its cluster, and the other
 *   cluster has a leader and is missing this member.
 * Why only then: a forgotten replica of an old cluster, or another cluster at an old address, must not be able to stop
 *   a replica.
 */
import type { LogStatus } from '@kvd/log-core';
import type { PeerHandshake } from '@kvd/transport';
import { type Asker, type DiscoveredCluster, queryCluster } from './discovery.js';

export interface RivalClusterDetectorPorts {
  status(): Pick<LogStatus, 'id' | 'members'>;
  readonly asker: Asker;
  /** Called when this replica has to yield to the other cluster. */
  yieldToCluster(cluster: DiscoveredCluster): void;
}

export class RivalClusterDetector {
  #isQuerying = false;

  constructor(private readonly ports: RivalClusterDetectorPorts) {}

  /** Called when a replica of another cluster has connected, expecting this replica to be a member of that cluster. */
  async onRivalConnected({ address, clusterId }: PeerHandshake): Promise<void> {
    const { id, members } = this.ports.status();
    if (this.#isQuerying || members.length !== 1) return;
    this.#isQuerying = true;
    const cluster = await queryCluster(address, this.ports.asker).catch(() => null);
    this.#isQuerying = false;
    const member = cluster?.members.find((each) => each.id === id);
    if (cluster?.ready === true && cluster.clusterId === clusterId && member?.connected === false)
      this.ports.yieldToCluster(cluster);
  }
}
