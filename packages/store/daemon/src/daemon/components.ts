/**
 * Creates the components of a daemon (the server around one replica), in dependency order: the replica's dependencies,
 * the replica, its monitors, then the entry points. Each create-*.ts file wires up one group.
 */
import type { Replica } from '@kvd/store-service';
import type { ReplicaHost } from '@kvd/host';
import type { Chaos } from '../faults/chaos.js';
import type { HttpServer } from '../http/http-server.js';
import type { LocalRoutes } from '../http/routes/console/local-routes.js';
import type { Metrics } from '../metrics/metrics.js';
import type { StateScrubber } from '../storage/state-scrubber.js';
import type { TableScrubber } from '../storage/table-scrubber.js';
import { type AccessControl, createAccessControl } from './create-access-control.js';
import { type Archive, createArchive } from './create-archive.js';
import type { DaemonContext } from './context.js';
import { createChaos, createLinkFaults, createLocalRoutes, createSlowLog } from './create-fault-injection.js';
import { createHost, createStateScrubber, createTableScrubber } from './create-host.js';
import { createHttpServer } from './create-http-server.js';
import { createMetrics } from './create-metrics.js';
import { createMonitors, createReplicaMeters, type Monitors, type ReplicaMeters } from './create-monitors.js';
import { createReplica } from './create-replica.js';
import { createWebSocketClients, type WebSocketClients } from './create-websocket-clients.js';

export interface Components {
  /** The connections to the other replicas, the ticks, and the handling of a full or failing disk. */
  readonly host: ReplicaHost;
  readonly meters: ReplicaMeters;
  readonly replica: Replica;
  /** Retains the log for `kvctl archive run`, which copies it to a backup. */
  readonly archive: Archive;
  readonly monitors: Monitors;
  readonly access: AccessControl;
  readonly clients: WebSocketClients;
  /** Injects failures of Paxos roles. Off by default. */
  readonly chaos: Chaos;
  readonly stateScrubber: StateScrubber;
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

  const linkFaults = createLinkFaults(later);
  // A wrapper of the log that can simulate a slow disk.
  const slowLog = createSlowLog(context);
  const meters = createReplicaMeters(context, later);
  const host = createHost(context, { gate: linkFaults, meters }, later);
  const replica = createReplica(context, { host, slowLog, meters }, later);

  const archive = createArchive(context, replica);
  const monitors = createMonitors(context, { replica, host, meters, archive });

  const access = createAccessControl(context, replica, monitors.requestMeter);
  const clients = createWebSocketClients(context, { replica, monitors, access });
  const chaos = createChaos(context, replica);
  const stateScrubber = createStateScrubber(context, host, replica);
  const tableScrubber = createTableScrubber(context, stateScrubber);
  const metrics = createMetrics(context, { replica, host, meters, monitors, clients, chaos }, later);
  const localRoutes = createLocalRoutes(context, { linkFaults, slowLog, chaos });

  const backends = { host, meters, replica, archive, monitors, access, clients, chaos, metrics, localRoutes };
  const http = createHttpServer(context, backends);
  const components: Components = { ...backends, stateScrubber, tableScrubber, http };
  return components;
}
