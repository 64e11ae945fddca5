/**
 * Builds the welcome message, which gives a client the members and the leader. It is sent when a client connects, and
 * whenever it changes.
 */
import { PROTOCOL_VERSION, type Welcome } from '@kvd/store-protocol';
import type { ReplicaStatus } from '@kvd/store-service';
import type { PeerAddress } from '@kvd/host';

/** `seedPeers` are listed until the members are known. */
export function welcomeOf(status: ReplicaStatus, seedPeers: readonly PeerAddress[]): Welcome {
  const { clusterId, leader, members } = status;
  const known =
    members.length > 0
      ? members.map(({ id, address, role, site = '' }) => ({ id, address, role, site }))
      : seedPeers.map(({ id, address }) => ({ id, address }));
  return {
    type: 'welcome',
    protocolVersion: PROTOCOL_VERSION,
    clusterId,
    replicaId: status.id,
    leaderId: leader,
    members: known,
    isCatchingUp: status.catchingUp !== undefined,
  };
}
