/** What `kvctl status`, the console and the metrics report to operators, on real processes. */
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'tap';
import { NO_BROWSER } from '../console/support/browser.js';
import {
  jsonLines,
  kvctlBin,
  type RunResult,
  runProgram,
  startCluster,
  type TestCluster,
} from '../support/cluster.js';
import { openBrowser, openConsole } from '../console/support/console.js';
import { until } from '../support/kvd-process.js';

const kvctl = (cluster: TestCluster, id: number, ...words: string[]): Promise<RunResult> =>
  runProgram(kvctlBin, ['-e', cluster.address(id), ...words]);

async function metric(cluster: TestCluster, id: number, start: string): Promise<number> {
  const page = await (await fetch(`http://${cluster.address(id)}/metrics`)).text();
  return Number(
    page
      .split('\n')
      .find((line) => line.startsWith(start))
      ?.split(' ')[1],
  );
}

test('a state that was rebuilt while its replica ran is reported until the repairs file is deleted', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const value = randomBytes(20_000);
  await fetch(`http://${cluster.address(1)}/v1/kv/large`, { method: 'PUT', body: value });
  await cluster.waitSameState();
  // After a restart the value is in a table file on disk, and not in memory.
  await cluster.stop(3);
  await cluster.restart(3);
  await until(() => cluster.log(3).includes('state-scrubbed'), 'the check after the start');
  const pid = cluster.pid(3);
  const values = path.join(cluster.dataDir(3), 'values');
  for (const name of readdirSync(values).filter((each) => each.endsWith('.ldb'))) {
    const bytes = readFileSync(path.join(values, name));
    const at = bytes.indexOf(value.subarray(10_000, 10_016));
    if (at >= 0) writeFileSync(path.join(values, name), bytes.fill(0, at, at + 16), { flag: 'r+' });
  }

  const repaired = (): Promise<number> => metric(cluster, 3, 'kvd_damage_repaired{part="state"');
  const read = (): Promise<Response> => fetch(`http://${cluster.address(3)}/v1/kv/large?consistency=stale`);
  await until(
    async () => (await (await read()).arrayBuffer()) && (await repaired()) === 1,
    'the repair',
    () => cluster.log(3),
  );
  t.ok(cluster.isRunning(3) && cluster.pid(3) === pid, 'the process is the same');
  const TOLD = /Replica 3 found its state corrupted on .* delete the file repairs/;
  t.match((await kvctl(cluster, 1, 'status')).stdout, TOLD);
  t.match(jsonLines(await kvctl(cluster, 1, '-o', 'json', 'status'))[2], {
    id: 3,
    repairs: [{ part: 'state' }],
  });
  await t.test('the console of another replica reports the repair', { skip: NO_BROWSER }, async (t) => {
    const page = await openConsole(await openBrowser(t), Number(cluster.address(1).split(':')[1]));
    await page.getByText(TOLD).waitFor();
    t.pass('it is shown');
  });

  await cluster.stop(3);
  await cluster.restart(3);
  // The restart may find the corrupted table again, and add another repair record.
  t.match(
    jsonLines(await kvctl(cluster, 1, '-o', 'json', 'status'))[2],
    { repairs: [{ reason: /^the state failed/ }] },
    'a restart does not end it',
  );
  rmSync(path.join(cluster.dataDir(3), 'repairs'));
  t.equal(await repaired(), 0);
  t.notMatch((await kvctl(cluster, 1, 'status')).stdout, TOLD);
});

test('leadership is transferred only to a replica that has caught up, and transfers are not counted as elections', async (t) => {
  // A long election timeout, so that a busy machine does not cause a leader change.
  const cluster = await startCluster({ replicas: 3, flags: ['--election-timeout-ms', '3000'] });
  t.teardown(() => cluster.close());
  const won = async (ids: readonly number[]): Promise<number> =>
    (await Promise.all(ids.map((id) => metric(cluster, id, 'kvd_elections_won_total')))).reduce(
      (a, b) => a + b,
    );
  const first = await cluster.leader();
  const [second = 0, third = 0] = cluster.ids.filter((id) => id !== first);
  const before = await won([second, third]);
  t.match(await kvctl(cluster, third, 'member', 'move-leader', String(second)), { code: 0 });
  t.equal(await won([second, third]), before);

  const chaos = (settings: object): Promise<Response> =>
    fetch(`http://${cluster.address(first)}/v1/chaos`, { method: 'PUT', body: JSON.stringify(settings) });
  await chaos({ failRate: 1, intervalMs: 10, downMs: 60_000, roles: ['learner'] });
  await until(
    async () => (await metric(cluster, first, 'kvd_chaos_down{role="learner"')) === 1,
    'it to stop learning',
  );
  await until(async () => {
    await fetch(`http://${cluster.address(second)}/v1/kv/a`, { method: 'PUT', body: '1' });
    return /not caught up/.test(
      (await kvctl(cluster, third, 'member', 'plan', 'move-leader', String(first))).stderr,
    );
  }, 'it to be behind');
  t.match(await kvctl(cluster, third, 'member', 'move-leader', String(first)), {
    stderr: /KVD_MEMBERS_REFUSED.*has not caught up/,
  });

  await cluster.kill(first);
  await cluster.restart(first);
  const others = await won([first, third]);
  await cluster.kill(second);
  await until(async () => (await won([first, third])) > others, 'a leader that was lost to be counted');
});

test('leadership cannot be transferred in a cluster of one', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  t.match(await kvctl(cluster, 1, 'member', 'move-leader'), {
    stderr: /KVD_MEMBERS_REFUSED.*no other voter/,
  });
});
