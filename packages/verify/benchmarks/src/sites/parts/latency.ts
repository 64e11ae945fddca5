/** The median latency of each operation at each site, beside the minimum and the cluster's own prediction. */
import { median } from '../../harness/statistics.js';
import { formatNumber, markdownTable } from '../../harness/table.js';
import { OPERATIONS } from '../client-tasks.js';
import type { Deployment } from '../deployment.js';
import { MAIN_SITE, minimumLatencyMs } from '../layouts.js';

const WARM_UP_MS = 20_000;

/** Returns one row of latencyTable() for each site. */
export async function measureLatency(deployment: Deployment, samples: number): Promise<string[][]> {
  const { layout, cluster } = deployment;
  const leader = await deployment.leaderAtMainSite();
  await deployment.atEachSite((client) => client.run('warmUp', WARM_UP_MS));
  const results = await deployment.atEachSite((client) => client.run('measureOperations', samples));
  if ((await cluster.leader()) !== leader) throw new Error('the leader changed during the measurement');
  const { layout: report } = await deployment.membersReport();
  const prediction = report?.predictions.find(({ leaderSite }) => leaderSite === MAIN_SITE);
  return results.map(({ site, result }) => {
    const minimumMs = minimumLatencyMs(layout, site);
    const predictedMs = prediction?.putMs[site] ?? Number.NaN;
    const mediansMs = OPERATIONS.map((operation) => median(result[operation]));
    const isOnTarget = mediansMs.every((ms) => isClose(ms, minimumMs) && isClose(ms, predictedMs));
    const figures = [minimumMs, predictedMs, ...mediansMs].map(formatNumber);
    return [layout.title, site, ...figures, isOnTarget ? 'yes' : 'no'];
  });
}

export function latencyTable(rows: readonly (readonly string[])[]): string {
  const header = ['layout', 'client', 'minimum', 'predicted', ...OPERATIONS, 'within 15 % + 5 ms of both'];
  return `Median latency in ms, with the leader in ${MAIN_SITE}:\n\n${markdownTable(header, rows)}`;
}

function isClose(measuredMs: number, expectedMs: number): boolean {
  return Math.abs(measuredMs - expectedMs) <= 0.15 * expectedMs + 5;
}
