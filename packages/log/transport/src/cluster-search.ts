/**
 * Decides whom a replica accepts while it belongs to no cluster. It has no cluster id to compare yet, and the members of
 * another cluster may keep dialing its address, where one of them used to run.
 *
 * Rule: it accepts a peer only at the address that it was given for that id, or one that it has reached by dialing, or a
 *   replica of the same cluster as those.
 * Why safe: it dials only the addresses in its options, and those of peers that it has accepted. So all that it learns
 *   about a cluster goes back to its own options.
 */
import type { ClusterId, Incarnation } from '@kvd/paxos';
import type { PeerAddresses } from '@kvd/log-core';
import { CLOSE } from '@kvd/socket';
import type { HandshakeRefusal, PeerHandshake } from './peer-handshake.js';

export class ClusterSearch {
  readonly #incarnations = new Set<Incarnation>();
  readonly #clusterIds = new Set<ClusterId>();

  /** Records a replica that has answered at an address that this one has dialed, or that it has accepted. */
  onFound({ incarnation, clusterId }: PeerHandshake): void {
    this.#incarnations.add(incarnation);
    if (clusterId !== '') this.#clusterIds.add(clusterId);
  }

  /** Returns why a replica that has dialed this one is refused, or null. `peers` are those that this one dials. */
  refusalOf(theirs: PeerHandshake, peers: readonly PeerAddresses[]): HandshakeRefusal | null {
    const { replicaId, address, incarnation, clusterId } = theirs;
    const isListed = peers.some(
      (peer) => peer.id === replicaId && [peer.address, ...(peer.fallbacks ?? [])].includes(address),
    );
    if (isListed || this.#incarnations.has(incarnation) || this.#clusterIds.has(clusterId)) return null;
    return {
      code: CLOSE.initialClusterMismatch,
      reason: `the new replica was not given replica ${replicaId} at ${address} as a peer`,
    };
  }
}
