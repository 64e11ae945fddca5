/** Kills the leader repeatedly, and measures how long it takes until the leader is at the preferred site again. */
import { setTimeout as sleep } from 'node:timers/promises';
import { killAndWait } from '@kvd/processes';
import { median } from '../../harness/statistics.js';
import { formatNumber, markdownTable } from '../../harness/table.js';
import type { Deployment } from '../deployment.js';
import { MAIN_SITE } from '../layouts.js';

/** The time for a restarted replica to reconnect to all its peers, before the next crash. */
const SETTLE_MS = 1_000;

export async function measureLeaderCrashes(deployment: Deployment, kills: number): Promise<string> {
  const { cluster } = deployment;
  const rows: string[][] = [];
  const returnsMs: number[] = [];
  for (let kill = 1; kill <= kills; kill++) {
    const victim = await deployment.leaderAtMainSite();
    const killedMs = performance.now();
    await killAndWait(cluster.processOf(victim));
    const successor = await cluster.leader(cluster.members.filter((member) => member !== victim));
    const electionMs = performance.now() - killedMs;
    const [returnMs] = await Promise.all([
      deployment.siteOf(successor) === MAIN_SITE
        ? electionMs
        : deployment.leaderAtMainSite().then(() => performance.now() - killedMs),
      cluster.start([victim]),
    ]);
    returnsMs.push(returnMs);
    const successorText = `${successor.id} in ${deployment.siteOf(successor)}`;
    rows.push([String(victim.id), successorText, formatNumber(electionMs), formatNumber(returnMs)]);
    await sleep(SETTLE_MS);
  }
  return [
    'The leader is killed with SIGKILL, and restarted once it has a successor:',
    markdownTable(['killed', 'successor', 'ms until a leader', `ms until a leader in ${MAIN_SITE}`], rows),
    `A leader in ${MAIN_SITE} after ${formatNumber(median(returnsMs))} ms (median), ` +
      `and ${formatNumber(Math.max(...returnsMs))} ms at most.`,
  ].join('\n\n');
}
