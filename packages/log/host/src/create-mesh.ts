/**
 * Creates the connections to the other replicas. A *duplicate* is a second process that runs on a copy of a replica's
 * data directory.
 */
import type { ReplicatedLog, TransportHandler } from '@kvd/log-core';
import { DEFAULT_PEER_LIMITS, PeerMesh, type PeerMeshOptions } from '@kvd/transport';
import { startupPeersOf, type ReplicaDirectory } from './storage/replica-directory.js';
import type { HostOptions } from './options/host-options.js';
import { type DuplicateIdDetectorPorts, watchForDuplicateId } from './network/duplicate-id-detector.js';
import { RivalClusterDetector, type RivalClusterDetectorPorts } from './network/rival-cluster-detector.js';
import { SERVICE_PATHS } from './network/services.js';

export interface MeshPorts
  extends Omit<RivalClusterDetectorPorts, 'status'>,
    Pick<PeerMeshOptions, 'trace' | 'holdsUpgrade' | 'onAuthenticated' | 'gate'> {
  /** Not called before the mesh is started. */
  replica(): TransportHandler &
    Pick<DuplicateIdDetectorPorts, 'status'> &
    Pick<ReplicatedLog, 'memberAddresses'>;
  /** Puts something between the mesh and the replica. */
  readonly wrapHandler?: (handler: TransportHandler) => TransportHandler;
}

/**
 * The host starts the mesh once it has bound its port. A clone of a machine that cannot bind the address must not
 * vote in place of the original.
 */
export function createMesh(options: HostOptions, directory: ReplicaDirectory, ports: MeshPorts): PeerMesh {
  // The host's own signal cancels only the startup.
  const closed = new AbortController();
  const detectorPorts = {
    ...ports,
    asker: { ...ports.asker, signal: closed.signal },
    status: () => ports.replica().status(),
  };
  const handler: TransportHandler = {
    onPeerFrame: (from, bytes) => ports.replica().onPeerFrame(from, bytes),
    onPeerConnected: (...peer) => ports.replica().onPeerConnected(...peer),
    onPeerDisconnected: (from) => ports.replica().onPeerDisconnected(from),
    isLeading: () => ports.replica().isLeading(),
    onDuplicateGone: (from) => ports.replica().onDuplicateGone(from),
  };
  // Detects that this replica bootstrapped a new cluster by mistake, although it is a member of another one.
  const rivalDetector = new RivalClusterDetector(detectorPorts);
  const { identity, clusterId, initialCluster } = directory.opened;
  const mesh = new PeerMesh({
    ...ports,
    handler: ports.wrapHandler?.(handler) ?? handler,
    identity,
    address: directory.address,
    clusterId,
    initialCluster,
    path: SERVICE_PATHS[ports.asker.service].peer,
    tls: ports.asker.certificates,
    limits: {
      // After a duplicate, the remaining process is accepted again once it has been alone for this long.
      duplicateAloneMs: Math.max(DEFAULT_PEER_LIMITS.duplicateAloneMs, 3 * options.electionTimeoutMs),
    },
    onForeignCluster: (handshake) => void rivalDetector.onRivalConnected(handshake),
    onClosed: () => closed.abort(),
  });
  const storedMembers = directory.opened.log.recovered.configurations.at(-1)?.configuration.members ?? [];
  const startupAddresses = [...storedMembers, ...directory.seedPeers].map(({ address }) => address);
  ports.asker.certificates?.followMembers(() => [
    directory.address,
    ...(mesh.isStarted ? ports.replica().memberAddresses() : startupAddresses),
  ]);
  watchForDuplicateId(mesh, options.join ?? [], detectorPorts);
  // These addresses are used until the replica learns a configuration.
  mesh.setPeers(
    startupPeersOf(directory).map((peer) => options.dialOverrides.find(({ id }) => id === peer.id) ?? peer),
  );
  return mesh;
}
