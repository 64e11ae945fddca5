/** Wires the Prometheus metrics to the components that own their values. */
import type { Replica } from '@kvd/store-service';
import type { KvState } from '@kvd/state';
import { asPromise } from '@kvd/storage';
import type { PeerMesh } from '@kvd/transport';
import type { Certificates, TlsStatus } from '@kvd/host';
import type { Chaos } from '../faults/chaos.js';
import type { HttpServer } from '../http/http-server.js';
import { Metrics, type MetricSources } from '../metrics/metrics.js';
import { QueueMetrics } from '../metrics/queue-metrics.js';
import type { DaemonContext, Later } from './context.js';
import type { Monitors, ReplicaMeters } from './create-monitors.js';
import type { WebSocketClients } from './create-websocket-clients.js';

interface MetricsDependencies {
  readonly replica: Replica;
  readonly mesh: PeerMesh;
  readonly meters: ReplicaMeters;
  readonly monitors: Monitors;
  readonly clients: WebSocketClients;
  readonly chaos: Chaos;
}

/** `later` gives the HTTP server, which is created after the metrics. Only callbacks may call it. */
export function createMetrics(
  { options, state, certificates, version, lifecycle }: DaemonContext,
  { replica, mesh, meters, monitors, clients, chaos }: MetricsDependencies,
  later: Later<{ readonly http: HttpServer }>,
): Metrics {
  const sources: MetricSources = {
    status: () => replica.status(),
    // The number of failures of Paxos roles that fault injection has caused.
    chaosKills: () => chaos.kills,
    httpRequests: () => later().http.activeRequests,
    clients: () => ({ connections: clients.listener.stats().connections, ...clients.bytes.totals() }),
    peers: () => mesh.stats(),
    etcdBytes: () => lifecycle.etcd()?.bytes.totals(),
    // The replica's slowness, from log write latency and event loop stalls.
    slowMs: () => replica.slowMs,
    recentLag: () => meters.loopLag.recent(),
    diskSpace: () => monitors.diskSpace.read(),
    clockOffsetMs: () => monitors.peerPoller.clocks.clockOffsetMs,
    ...(state !== null && {
      keys: () => state.keys,
      purgeOutstandingMs: () => purgeOutstandingMs(state),
      queues: createQueueMetrics(state, replica, monitors),
    }),
    ...(certificates !== null && { tls: () => tlsStatusOf(certificates, later().http) }),
  };
  return new Metrics(options.id, version, monitors.requestMeter, sources, {
    hideDeprecated: options.hideDeprecatedMetrics,
  });
}

function purgeOutstandingMs({ erasures }: KvState): number {
  const [oldest] = erasures.list(erasures.completedThrough, 1);
  return oldest === undefined ? 0 : Math.max(0, Date.now() - oldest.wallMs);
}

function createQueueMetrics(state: KvState, replica: Replica, monitors: Monitors): QueueMetrics {
  return new QueueMetrics({
    statistics: (nowMs) => state.queueStatistics(nowMs),
    revision: () => state.revision,
    timeOfRevision: (revision) => asPromise((done) => state.timeOfRevision(revision, done)),
    nowMs: () => monitors.logClock.peekMs(),
    isAllowed: (permission, token) => replica.refusalOf([permission], token) === null,
  });
}

export function tlsStatusOf(certificates: Certificates, http: HttpServer): TlsStatus {
  return { ...certificates.report(), plainConnections: http.plainConnections };
}
