/** Serves the Prometheus metrics of `kvctl archive run` at GET /metrics, on the address given with --metrics. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { ArchiverMetrics } from '@kvd/archive';
import type { PurgeMetrics } from '@kvd/recovery';
import { fsErrorReason, usage } from '../errors.js';

type ArchiveMetrics = ArchiverMetrics & PurgeMetrics;

export interface HostPort {
  readonly host: string;
  readonly port: number;
}

/**
 * Parses `HOST:PORT`, or `PORT` for the loopback interface.
 * @throws CliError usage
 */
export function parseMetricsAddress(text: string): HostPort {
  const [, host = '127.0.0.1', digits = ''] = /^(?:\[?([^\s/[\]]+)\]?:)?(\d{1,5})$/.exec(text) ?? [];
  const port = Number(digits);
  if (port >= 1 && port <= 65_535) return { host, port };
  throw usage(`--metrics: expected PORT or HOST:PORT, got '${text}'`);
}

/**
 * Returns a function that closes the listener.
 * @throws CliError usage if the port cannot be bound
 */
export async function serveMetrics(address: HostPort, read: () => ArchiveMetrics): Promise<() => void> {
  const server = createServer((request, response) => {
    request.resume();
    const isMetricsPath = request.url?.split('?', 1)[0] === '/metrics';
    response.writeHead(isMetricsPath ? 200 : 404, {
      'Content-Type': 'text/plain; version=0.0.4; charset=utf-8',
    });
    response.end(isMetricsPath ? metricsText(read()) : 'metrics are at /metrics\n');
  });
  try {
    server.listen(address);
    await once(server, 'listening');
  } catch (error) {
    throw usage(`--metrics: cannot listen on ${address.host}:${address.port}: ${fsErrorReason(error)}`);
  }
  return () => {
    server.close();
    server.closeAllConnections();
  };
}

export function metricsText(metrics: ArchiveMetrics): string {
  const { behindMs, revision, gaps, baseMs, isPurgeOutstanding, purgeOverdueMs, purgedThrough } = metrics;
  const lines = [
    ['behind_seconds', 'gauge', 'Age of the latest point in time that can be restored', behindMs / 1_000],
    [
      'revision',
      'gauge',
      'The last revision that can be restored, or the last index of kvd/log, as far as the archiver has checked its files',
      revision,
    ],
    ['gaps_total', 'counter', 'Gaps in the archived log since this process started', gaps],
    [
      'damages_total',
      'counter',
      'Files that were found damaged or missing since this process started',
      metrics.damages,
    ],
    [
      'base_timestamp_seconds',
      'gauge',
      'Unix time at which the last base snapshot was taken',
      baseMs / 1_000,
    ],
    [
      'purge_outstanding',
      'gauge',
      '1 while the archive may contain erased values',
      Number(isPurgeOutstanding),
    ],
    [
      'purge_overdue_seconds',
      'gauge',
      'How long a purge has been outstanding beyond --purge-within, or 0',
      purgeOverdueMs / 1_000,
    ],
    ['purged_erasure', 'gauge', 'The last erasure whose values were purged from the archive', purgedThrough],
  ] as const;
  return lines
    .map(([name, type, help, value]) => {
      const full = `kvd_archive_${name}`;
      return `# HELP ${full} ${help}.\n# TYPE ${full} ${type}\n${full} ${value}\n`;
    })
    .join('');
}
