/** Makes the leader's site a black hole under load. Measures the pauses at the other sites, and checks the data. */
import { setTimeout as sleep } from 'node:timers/promises';
import { formatNumber, markdownTable } from '../../harness/table.js';
import type { Deployment } from '../deployment.js';
import { MAIN_SITE } from '../layouts.js';

/** How long the load runs before the loss, and after leadership has returned. */
const MARGIN_MS = 1_500;

/** @throws Error if an acknowledged write is missing, or a stale read went back in time */
export async function measureSiteLoss(deployment: Deployment, durationMs: number): Promise<string> {
  const { network, cluster } = deployment;
  await deployment.leaderAtMainSite();
  await deployment.atEachSite((client) => client.run('startProbes'));
  await sleep(MARGIN_MS);
  const lostMs = Date.now();
  network.setLostSite(MAIN_SITE);
  await sleep(durationMs);
  const successor = await cluster.leader(
    cluster.members.filter((member) => deployment.siteOf(member) !== MAIN_SITE),
  );
  const restoredMs = Date.now();
  network.setLostSite(null);
  await deployment.leaderAtMainSite();
  const returnMs = Date.now() - restoredMs;
  await sleep(MARGIN_MS);
  const endMs = Date.now();
  const probes = await deployment.atEachSite((client) => client.run('stopProbes'));

  const keys = probes.flatMap(({ result }) => result.acknowledgedKeys);
  const scans = await deployment.atEachSite((client) => client.run('findMissing', keys));
  const missing = new Set(scans.flatMap(({ result }) => result));
  if (missing.size > 0) throw new Error(`acknowledged writes are missing: ${[...missing].join(', ')}`);
  for (const { site, result } of probes)
    if (result.regressions > 0)
      throw new Error(`${result.regressions} stale reads in ${site} went back in time`);

  const rows = probes
    .filter(({ site }) => site !== MAIN_SITE)
    .map(({ site, result: { writeTimesMs, staleReadTimesMs } }) => [
      site,
      formatNumber(longestPauseMs(writeTimesMs, lostMs, restoredMs)),
      formatNumber(longestPauseMs(staleReadTimesMs, lostMs, restoredMs)),
      formatNumber(longestPauseMs(writeTimesMs, restoredMs, endMs)),
      formatNumber(longestPauseMs(staleReadTimesMs, restoredMs, endMs)),
    ]);
  return [
    `The longest pause in ms, while ${MAIN_SITE} is lost for ${formatNumber(durationMs / 1000)} s and after it is back:`,
    markdownTable(['client', 'writes, lost', 'stale reads, lost', 'writes, back', 'stale reads, back'], rows),
    `Replica ${successor.id} in ${deployment.siteOf(successor)} led meanwhile, and leadership returned ` +
      `${formatNumber(returnMs)} ms after the site. All ${formatNumber(keys.length)} acknowledged writes are there, ` +
      'and no stale read went back in time.',
  ].join('\n\n');
}

/** The longest interval without a success between two times. */
function longestPauseMs(successesMs: readonly number[], fromMs: number, toMs: number): number {
  const times = [fromMs, ...successesMs.filter((ms) => ms > fromMs && ms < toMs), toMs];
  return Math.max(...times.map((ms, index) => ms - (times[index - 1] ?? ms)));
}
