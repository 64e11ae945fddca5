/**
 * Tracks the peers that a process dials, and the candidate addresses of each. A process can send only to peers that it
 * dials. As in kvd, a peer's address is the one at which a replica with its id responds.
 */
import type { ReplicaId } from '@kvd/paxos';
import type { PeerAddresses } from '@kvd/replica';
import type { NetworkNode } from './network-node.js';

export class Dialler {
  private peers: ReadonlyMap<ReplicaId, readonly string[]> = new Map();

  constructor(private readonly stations: () => readonly NetworkNode[]) {}

  /** Returns false when the peers are the same as before. */
  set(peers: readonly PeerAddresses[]): boolean {
    const before = this.peers;
    this.peers = new Map(peers.map(({ id, address, others = [] }) => [id, [address, ...others]]));
    return (
      before.size !== peers.length ||
      peers.some(({ id }) => before.get(id)?.join() !== this.peers.get(id)?.join())
    );
  }

  dials(station: NetworkNode): boolean {
    return this.stationOf(station.id) === station;
  }

  stationOf(id: ReplicaId): NetworkNode | undefined {
    const places = this.peers.get(id) ?? [];
    const answering = this.stations().filter(
      (station) => station.id === id && places.includes(station.address),
    );
    if (answering.length < 2) return answering[0];
    return answering.sort((a, b) => places.indexOf(a.address) - places.indexOf(b.address))[0];
  }
}
