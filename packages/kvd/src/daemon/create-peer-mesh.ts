/** Wires the connections to other replicas to the replica. They stay disabled until the port is bound. */
import { Socket } from 'node:net';
import { INTERNAL_TOKEN } from '@kvd/protocol';
import type { Replica, TransportHandler } from '@kvd/replica';
import { DEFAULT_PEER_LIMITS, PeerMesh } from '@kvd/transport';
import { RivalClusterDetector } from '../network/rival-cluster-detector.js';
import type { AccessControl } from './create-access-control.js';
import { type DaemonContext, type Later, seedPeersOf } from './context.js';

export function createPeerMesh(
  { options, directory, certificates, trace, lifecycle }: DaemonContext,
  later: Later<{ readonly replica: Replica; readonly access: AccessControl }>,
): PeerMesh {
  const handler: TransportHandler = {
    onPeerFrame: (from, bytes) => later().replica.onPeerFrame(from, bytes),
    onPeerConnected: (from, address, clusterId, clusterVersion) =>
      later().replica.onPeerConnected(from, address, clusterId, clusterVersion),
    onPeerDisconnected: (from) => later().replica.onPeerDisconnected(from),
    isLeading: () => later().replica.isLeading(),
    onDuplicateGone: (from) => later().replica.onDuplicateGone(from),
  };
  const rivalDetector = new RivalClusterDetector({
    status: () => later().replica.status(),
    certificates,
    yieldToCluster: (cluster) => lifecycle.yieldToCluster(cluster),
  });
  const { identity, clusterId, foundingList: founding } = directory.opened;
  const mesh = new PeerMesh({
    identity,
    address: directory.address,
    clusterId,
    founding,
    handler,
    trace,
    tls: certificates,
    limits: {
      duplicateAloneMs: Math.max(DEFAULT_PEER_LIMITS.duplicateAloneMs, 3 * options.electionTimeoutMs),
    },
    onAuthenticated: (socket) => {
      if (socket instanceof Socket) later().access.connections.markAuthenticated(socket, INTERNAL_TOKEN);
    },
    onForeignCluster: (handshake) => void rivalDetector.onRivalConnected(handshake),
  });
  mesh.isIsolated = true;
  // These addresses are used until the replica learns a configuration.
  mesh.setPeers(
    seedPeersOf(directory).map((peer) => options.dialOverrides.find(({ id }) => id === peer.id) ?? peer),
  );
  return mesh;
}
