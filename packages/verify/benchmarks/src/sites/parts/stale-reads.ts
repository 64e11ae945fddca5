/** The latency of stale reads, and the traffic between the sites while they run, beside that of an idle cluster. */
import { setTimeout as sleep } from 'node:timers/promises';
import { median, quantile } from '../../harness/statistics.js';
import { formatNumber, markdownTable } from '../../harness/table.js';
import type { Deployment } from '../deployment.js';
import { SITES } from '../layouts.js';

const MAX_STALENESS_MS = 500;
const WARM_UP_MS = 1_000;

export async function measureStaleReads(deployment: Deployment, durationMs: number): Promise<string> {
  const readFor = async (ms: number, maxStalenessMs?: number): Promise<number[][]> => {
    const results = await deployment.atEachSite((client) =>
      client.run('measureStaleReads', ms, maxStalenessMs),
    );
    return results.map(({ result }) => result);
  };
  await readFor(WARM_UP_MS);
  const idle = await measureRow(deployment, 'idle', () => sleep(durationMs, []));
  const stale = await measureRow(deployment, 'stale get', () => readFor(durationMs));
  await readFor(WARM_UP_MS, MAX_STALENESS_MS);
  const bounded = await measureRow(deployment, `get, at most ${MAX_STALENESS_MS} ms stale`, () =>
    readFor(durationMs, MAX_STALENESS_MS),
  );
  const header = ['load', 'gets', ...SITES, 'cross-site B/s of clients', 'cross-site B/s of replicas'];
  return `Stale reads, with the median (99th percentile) in ms:\n\n${markdownTable(header, [idle, stale, bounded])}`;
}

/** `load` returns the latencies at each site. */
async function measureRow(
  { network }: Deployment,
  title: string,
  load: () => Promise<readonly (readonly number[])[]>,
): Promise<string[]> {
  const before = { ...network.crossSiteBytes };
  const startMs = performance.now();
  const samplesBySite = await load();
  const seconds = (performance.now() - startMs) / 1000;
  const latencies = SITES.map((_, index) => {
    const samples = samplesBySite[index];
    return samples === undefined
      ? ''
      : `${formatNumber(median(samples))} (${formatNumber(quantile(samples, 0.99))})`;
  });
  const rates = (['client', 'replica'] as const).map((dialer) =>
    formatNumber((network.crossSiteBytes[dialer] - before[dialer]) / seconds),
  );
  return [title, formatNumber(samplesBySite.flat().length), ...latencies, ...rates];
}
