/**
 * Creates the peer mesh (the connections to the other replicas), and routes its events to this replica. The mesh stays
 * disabled until daemon.ts has bound the port. `later` gives components that are created after the mesh.
 */
import { Socket } from 'node:net';
import { INTERNAL_TOKEN } from '@kvd/protocol';
import type { Replica } from '@kvd/store-service';
import type { TransportHandler } from '@kvd/log-core';
import type { ConnectionGate, PeerMesh } from '@kvd/transport';
import { createIsolatedMesh } from '@kvd/host';
import { withLinkDelays } from '../faults/link-delays.js';
import type { AccessControl } from './create-access-control.js';
import type { DaemonContext, Later } from './context.js';

export function createPeerMesh(
  { options, directory, certificates, trace, log, localCluster, lifecycle }: DaemonContext,
  gate: ConnectionGate,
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
  return createIsolatedMesh(options, directory, {
    asker: { service: 'kvd', certificates },
    trace,
    gate,
    handler: withLinkDelays(handler, localCluster, options.id, log),
    holdsUpgrade: options.holdUpgrade,
    status: () => later().replica.status(),
    yieldToCluster: (cluster) => lifecycle.yieldToCluster(cluster),
    // Keeps the connection limiter from evicting a peer's connection as unauthenticated.
    onAuthenticated: (socket) => {
      if (socket instanceof Socket) later().access.connections.markAuthenticated(socket, INTERNAL_TOKEN);
    },
  });
}
