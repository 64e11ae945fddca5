/**
 * Creates the peer mesh (the connections to the other replicas), and routes its events to this replica. The mesh stays
 * disabled (`isIsolated`) until daemon.ts has bound the port. `later` gives components that are created after the mesh.
 * A *duplicate* is a second process that runs on a copy of a replica's data directory.
 */
import { Socket } from 'node:net';
import { INTERNAL_TOKEN } from '@kvd/protocol';
import type { Replica } from '@kvd/replica';
import type { TransportHandler } from '@kvd/log';
import { DEFAULT_PEER_LIMITS, PeerMesh } from '@kvd/transport';
import { withLinkDelays } from '../faults/link-delays.js';
import { RivalClusterDetector } from '../network/rival-cluster-detector.js';
import type { AccessControl } from './create-access-control.js';
import { type DaemonContext, type Later, startupPeersOf } from './context.js';

export function createPeerMesh(
  { options, directory, certificates, trace, log, localCluster, lifecycle }: DaemonContext,
  later: Later<{ readonly replica: Replica; readonly access: AccessControl }>,
): PeerMesh {
  const handler: TransportHandler = {
    onPeerFrame: (from, bytes) => later().replica.onPeerFrame(from, bytes),
    onPeerConnected: (from, address, clusterId, supportedVersion, holdsUpgrade) =>
      later().replica.onPeerConnected(from, address, clusterId, supportedVersion, holdsUpgrade),
    onPeerDisconnected: (from) => later().replica.onPeerDisconnected(from),
    isLeading: () => later().replica.isLeading(),
    onDuplicateGone: (from) => later().replica.onDuplicateGone(from),
  };
  // Detects that this replica bootstrapped a new cluster by mistake, although it is a member of another one.
  const rivalDetector = new RivalClusterDetector({
    status: () => later().replica.status(),
    certificates,
    yieldToCluster: (cluster) => lifecycle.yieldToCluster(cluster),
  });
  const { identity, clusterId, initialCluster } = directory.opened;
  const mesh = new PeerMesh({
    identity,
    address: directory.address,
    clusterId,
    initialCluster,
    holdsUpgrade: options.holdUpgrade,
    handler: withLinkDelays(handler, localCluster, options.id, log),
    trace,
    tls: certificates,
    limits: {
      // After a duplicate, the remaining process is accepted again once it has been alone for this long.
      duplicateAloneMs: Math.max(DEFAULT_PEER_LIMITS.duplicateAloneMs, 3 * options.electionTimeoutMs),
    },
    // Keeps the connection limiter from evicting a peer's connection as unauthenticated.
    onAuthenticated: (socket) => {
      if (socket instanceof Socket) later().access.connections.markAuthenticated(socket, INTERNAL_TOKEN);
    },
    onForeignCluster: (handshake) => void rivalDetector.onRivalConnected(handshake),
  });
  mesh.isIsolated = true;
  // These addresses are used until the replica learns a configuration.
  mesh.setPeers(
    startupPeersOf(directory).map((peer) => options.dialOverrides.find(({ id }) => id === peer.id) ?? peer),
  );
  return mesh;
}
