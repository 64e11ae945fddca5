/**
 * Tracks the peers that a process dials, and the candidate addresses of each. A process can send only to peers that it
 * dials. As in kvd, a peer's address is the one at which a replica with its id responds.
 */
import type { ReplicaId } from '@kvd/paxos';
import type { PeerAddresses } from '@kvd/log-core';
import type { NetworkNode } from './network-node.js';

export class Dialer {
  private peers: ReadonlyMap<ReplicaId, readonly string[]> = new Map();

  constructor(private readonly nodes: () => readonly NetworkNode[]) {}

  /** Returns false when the peers are the same as before. */
  set(peers: readonly PeerAddresses[]): boolean {
    const before = this.peers;
    this.peers = new Map(peers.map(({ id, address, fallbacks = [] }) => [id, [address, ...fallbacks]]));
    return (
      before.size !== peers.length ||
      peers.some(({ id }) => before.get(id)?.join() !== this.peers.get(id)?.join())
    );
  }

  dials(node: NetworkNode): boolean {
    return this.nodeOf(node.id) === node;
  }

  nodeOf(id: ReplicaId): NetworkNode | undefined {
    const addresses = this.peers.get(id) ?? [];
    const candidates = this.nodes().filter((node) => node.id === id && addresses.includes(node.address));
    if (candidates.length < 2) return candidates[0];
    return candidates.sort((a, b) => addresses.indexOf(a.address) - addresses.indexOf(b.address))[0];
  }
}
