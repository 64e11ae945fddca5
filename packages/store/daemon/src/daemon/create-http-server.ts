/** Wires the HTTP server on the replica's port to the components that its routes and WebSocket upgrades use. */
import { ADMIN, BACKUP, INTERNAL_TOKEN, type Refusal, type TokenId } from '@kvd/store-protocol';
import type { Replica } from '@kvd/store-service';
import type { ReplicaHost } from '@kvd/host';
import type { Chaos } from '../faults/chaos.js';
import { DEFAULT_HTTP_LIMITS } from '../http/http-limits.js';
import { HttpServer, type HttpServerPorts, type UpgradeHandler } from '../http/http-server.js';
import { LogStreams } from '../http/routes/backup/log-routes.js';
import { SnapshotStreams } from '../http/routes/backup/snapshot-routes.js';
import { LiveStreams } from '../http/routes/console/live-routes.js';
import type { LocalRoutes } from '../http/routes/console/local-routes.js';
import { SlotRoutes } from '../http/routes/console/slot-routes.js';
import { WatchStreams } from '../http/routes/kv/watch-routes.js';
import { SlotReader } from '../live/slot-reader.js';
import type { Metrics } from '../metrics/metrics.js';
import type { AccessControl } from './create-access-control.js';
import type { Archive } from './create-archive.js';
import type { DaemonContext } from './context.js';
import type { Monitors, ReplicaMeters } from './create-monitors.js';
import type { WebSocketClients } from './create-websocket-clients.js';

interface HttpDependencies {
  readonly host: ReplicaHost;
  readonly meters: ReplicaMeters;
  readonly replica: Replica;
  readonly archive: Archive;
  readonly monitors: Monitors;
  readonly access: AccessControl;
  readonly clients: WebSocketClients;
  readonly chaos: Chaos;
  readonly metrics: Metrics;
  readonly localRoutes: LocalRoutes | null;
}

export function createHttpServer(context: DaemonContext, dependencies: HttpDependencies): HttpServer {
  const { certificates, log } = context;
  const { replica, host, clients, access } = dependencies;
  const ports: HttpServerPorts = {
    targets: createRouteTargets(context, dependencies),
    upgrades: new Map<string, UpgradeHandler>([
      ['/peer', (request, socket, head) => host.mesh.handleUpgrade(request, socket, head)],
      ['/client', clients.accept],
    ]),
    originRules: access.originRules,
    certificates,
    connections: access.connections,
    nameOf: (token) => replica.requests.nameOf(token),
    log,
  };
  return new HttpServer(ports, { ...DEFAULT_HTTP_LIMITS, connections: access.connections.acceptedMax });
}

/** Collects the objects that the route handlers call. */
function createRouteTargets(
  { options, state, version, certificates, protectedMode, lifecycle }: DaemonContext,
  { meters, replica, archive, monitors, access, chaos, metrics, localRoutes }: HttpDependencies,
): HttpServerPorts['targets'] {
  const { requesters, authorizer, auditLog } = access;
  const { times } = meters.recorder;
  // The live view (GET /v1/live) streams replica activity to the web console. It is authorized from the local state,
  // because the authorizer's query to the leader would itself show up in the view. Only a witness, which has no state,
  // uses the authorizer.
  const authorizeLiveView = (token: TokenId): Refusal | null | Promise<Refusal | null> =>
    (state === null ? authorizer : replica).refusalOf(ADMIN, token);
  return {
    replica,
    requesters,
    authorizer,
    protectedMode,
    certificates,
    auditLog,
    transfers: access.transfers,
    watches: new WatchStreams(replica),
    snapshots: new SnapshotStreams({
      state,
      version,
      status: () => replica.status(),
      // The agreed time, so that one wrong clock does not misdate a backup or an archive.
      wallMs: () => monitors.logClock.peekMs(),
      comparisons: replica,
    }),
    // GET /v1/log streams the Paxos log to archivers. INTERNAL_TOKEN has the replica's own permissions.
    log: new LogStreams({
      state,
      source: archive.source,
      spool: archive.spool,
      readers: archive.readers,
      request: (request) => requesters.forToken(INTERNAL_TOKEN).request(request),
      refusalOf: (token) => replica.refusalOf(BACKUP, token),
    }),
    // GET /v1/slots shows log slots, and when each reached each stage of the protocol.
    slots: new SlotRoutes({
      status: () => replica.status(),
      times,
      collector: monitors.slotTimes,
      reader: new SlotReader(replica.log.handle.slots, times),
    }),
    // GET /v1/hour: the statistics of the last hour.
    hourStats: monitors.hourStats,
    // /v1/local: fault injection in a local development cluster.
    local: localRoutes,
    live: new LiveStreams(monitors.live, options.id, authorizeLiveView),
    chaos,
    metrics,
    daemonInfo: () => lifecycle.info(),
  };
}
