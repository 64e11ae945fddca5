/**
 * Creates the components of a daemon (the server around one replica), in dependency order: the replica's dependencies,
 * the replica, its monitors, then the entry points. Each create-*.ts file wires up one group.
 */
import type { Replica } from '@kvd/store-service';
import type { PeerMesh } from '@kvd/transport';
import type { StorageGuard } from '@kvd/host';
import type { Chaos } from '../faults/chaos.js';
import type { HttpServer } from '../http/http-server.js';
import type { LocalRoutes } from '../http/routes/console/local-routes.js';
import type { Metrics } from '../metrics/metrics.js';
import type { StateMarkers } from '../storage/state-markers.js';
import type { TableScrubber } from '../storage/table-scrubber.js';
import { type AccessControl, createAccessControl } from './create-access-control.js';
import { type Archive, createArchive } from './create-archive.js';
import type { DaemonContext } from './context.js';
import { createChaos, createLinkFaults, createLocalRoutes, createSlowLog } from './create-fault-injection.js';
import { createHttpServer } from './create-http-server.js';
import { createMetrics } from './create-metrics.js';
import { createMonitors, createReplicaMeters, type Monitors, type ReplicaMeters } from './create-monitors.js';
import { createPeerMesh } from './create-peer-mesh.js';
import { createReplica } from './create-replica.js';
import { createMarkers, createStorageGuard, createTableScrubber } from './create-storage-guards.js';
import { createWebSocketClients, type WebSocketClients } from './create-websocket-clients.js';

export interface Components {
  /** Writes files that tell the next start about the cluster id, corruption, or this replica's removal. */
  readonly markers: StateMarkers;
  /** The connections to the other replicas. */
  readonly mesh: PeerMesh;
  readonly meters: ReplicaMeters;
  readonly replica: Replica;
  /** Retains the log for `kvctl archive run`, which copies it to a backup. */
  readonly archive: Archive;
  readonly monitors: Monitors;
  readonly access: AccessControl;
  readonly clients: WebSocketClients;
  /** Injects failures of Paxos roles. Off by default. */
  readonly chaos: Chaos;
  /** Handles a full or failing disk. */
  readonly guard: StorageGuard;
  /** Verifies the checksums of the LevelDB tables. Null for a witness, which votes but keeps no state. */
  readonly tableScrubber: TableScrubber | null;
  readonly metrics: Metrics;
  /** /v1/local, which injects disk and network faults. Null unless kvctl runs this replica in a local cluster. */
  readonly localRoutes: LocalRoutes | null;
  readonly http: HttpServer;
}

/** Neither starts the replica nor binds a port. */
export function createComponents(context: DaemonContext): Components {
  // Resolves circular dependencies: a component's callbacks use it to reach components that are created after it.
  const later = (): Components => components;

  const markers = createMarkers(context, later);
  const linkFaults = createLinkFaults(later);
  const mesh = createPeerMesh(context, linkFaults, later);
  // A wrapper of the log that can simulate a slow disk.
  const slowLog = createSlowLog(context);
  const meters = createReplicaMeters(context, later);
  const replica = createReplica(context, { markers, mesh, slowLog, meters }, later);

  const archive = createArchive(context, replica);
  const monitors = createMonitors(context, { replica, mesh, meters, archive });

  const access = createAccessControl(context, replica, monitors.requestMeter);
  const clients = createWebSocketClients(context, { replica, monitors, access });
  const chaos = createChaos(context, replica);
  const guard = createStorageGuard(context, { replica, markers, diskSpace: monitors.diskSpace });
  const tableScrubber = createTableScrubber(context, markers);
  const metrics = createMetrics(context, { replica, mesh, meters, monitors, clients, chaos }, later);
  const localRoutes = createLocalRoutes(context, { linkFaults, slowLog, chaos });

  const backends = { mesh, meters, replica, archive, monitors, access, clients, chaos, metrics, localRoutes };
  const http = createHttpServer(context, backends);
  const components: Components = { ...backends, markers, guard, tableScrubber, http };
  return components;
}
