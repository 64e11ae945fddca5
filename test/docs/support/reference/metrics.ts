/** The tables of docs/reference/METRICS.md, from the metrics that a replica, `kvd/log` and `kvctl archive run` register. */
import { LogMetrics, type MetricDescription } from '@kvd/host';
import { metricsText } from '../../../../packages/tools/kvctl/src/archive/metrics-port.js';
import { Metrics, type MetricSources } from '../../../../packages/store/daemon/src/metrics/metrics.js';
import { RequestMeter } from '../../../../packages/store/daemon/src/metrics/request-meter.js';
import { FakeReplica } from '../../../../packages/store/daemon/test/fake-replica.js';
import { ClientMetrics } from '../../../../packages/log/library/src/clients/client-metrics.js';
import { MACHINE_METRICS } from '../../../../packages/log/library/src/machine-metrics.js';
import { type Reference, row, sentenceOf, table } from './markdown.js';

export function metricsReference(): Reference {
  const metrics = [
    ...replicaMetrics(),
    ...MACHINE_METRICS,
    ...new ClientMetrics().metrics,
    ...archiveMetrics(),
  ];
  return {
    entries: new Map(metrics.map((metric) => [metric.name, metricRow(metric)])),
    join: (rows) => table(['metric', 'type', 'labels', 'meaning'], rows),
  };
}

function metricRow({ name, type, labelNames, help }: MetricDescription): string {
  return row(`\`${name}\``, type, labelNames.map((label) => `\`${label}\``).join(', '), sentenceOf(help));
}

function replicaMetrics(): MetricDescription[] {
  const replica = new FakeReplica();
  const notScraped = (): never => {
    throw new Error('the metrics are only listed');
  };
  // Required, because an optional source decides whether its metrics are registered.
  const sources: Required<MetricSources> = {
    log: new LogMetrics({ peers: notScraped, slowMs: notScraped, diskSpace: notScraped, tls: notScraped }),
    status: () => replica.status(),
    chaosKills: notScraped,
    httpRequests: notScraped,
    clients: notScraped,
    recentLag: notScraped,
    keys: notScraped,
    purgeOutstandingMs: notScraped,
    queues: { scrape: notScraped },
    clockOffsetMs: notScraped,
    etcdBytes: notScraped,
    plainConnections: notScraped,
  };
  const metrics = new Metrics(1, '', new RequestMeter(replica), sources);
  return [...metrics.descriptions('own'), ...metrics.descriptions('etcd')];
}

function archiveMetrics(): MetricDescription[] {
  const text = metricsText({
    behindMs: 0,
    revision: 0,
    gaps: 0,
    damages: 0,
    baseMs: 0,
    isPurgeOutstanding: false,
    purgeOverdueMs: 0,
    purgedThrough: 0,
  });
  return [...text.matchAll(/^# HELP (\S+) (.*)\.\n# TYPE \S+ (\w+)$/gm)].map(
    ([, name = '', help = '', type = '']) => ({ name, type, labelNames: [], help }),
  );
}
