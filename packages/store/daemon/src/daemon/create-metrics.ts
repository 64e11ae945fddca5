/** Wires the Prometheus metrics to the components that own their values. */
import type { Replica } from '@kvd/store-service';
import type { KvState } from '@kvd/state';
import { asPromise } from '@kvd/storage';
import type { ReplicaHost } from '@kvd/host';
import type { Chaos } from '../faults/chaos.js';
import type { HttpServer } from '../http/http-server.js';
import { Metrics, type MetricSources } from '../metrics/metrics.js';
import { QueueMetrics } from '../metrics/queue-metrics.js';
import type { DaemonContext, Later } from './context.js';
import type { Monitors, ReplicaMeters } from './create-monitors.js';
import type { WebSocketClients } from './create-websocket-clients.js';

interface MetricsDependencies {
  readonly replica: Replica;
  readonly host: ReplicaHost;
  readonly meters: ReplicaMeters;
  readonly monitors: Monitors;
  readonly clients: WebSocketClients;
  readonly chaos: Chaos;
}

/** `later` gives the HTTP server, which is created after the metrics. Only callbacks may call it. */
export function createMetrics(
  { options, state, certificates, version, lifecycle }: DaemonContext,
  { replica, host, meters, monitors, clients, chaos }: MetricsDependencies,
  later: Later<{ readonly http: HttpServer }>,
): Metrics {
  const sources: MetricSources = {
    log: host.metrics,
    status: () => replica.status(),
    // The number of failures of Paxos roles that fault injection has caused.
    chaosKills: () => chaos.kills,
    httpRequests: () => later().http.activeRequests,
    clients: () => ({ connections: clients.listener.stats().connections, ...clients.bytes.totals() }),
    etcdBytes: () => lifecycle.etcd()?.bytes.totals(),
    recentLag: () => meters.loopLag.recent(),
    clockOffsetMs: () => monitors.peerPoller.clocks.clockOffsetMs,
    ...(state !== null && {
      keys: () => state.keys,
      purgeOutstandingMs: () => purgeOutstandingMs(state),
      queues: createQueueMetrics(state, replica, monitors),
    }),
    ...(certificates !== null && { plainConnections: () => later().http.plainConnections }),
  };
  return new Metrics(options.id, version, monitors.requestMeter, sources);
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
