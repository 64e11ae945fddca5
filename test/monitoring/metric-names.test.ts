/** Checks the metrics of real processes against Prometheus's conventions, with `promtool check metrics`. */
import { spawnSync } from 'node:child_process';
import { openLog } from '@kvd/log-library';
import { freePorts } from '@kvd/processes';
import { type Test, test } from 'tap';
import { metricsText } from '../../packages/tools/kvctl/src/archive/metrics-port.js';
import { kvctlBin, runProgram, startCluster } from '../support/cluster.js';

const skip = spawnSync('promtool', ['--version']).status === 0 ? false : 'promtool is not installed';

async function scrape(address: string): Promise<string> {
  return (await fetch(`http://${address}/metrics`)).text();
}

function check(page: string): { readonly status: number | null; readonly report: string } {
  const { status, stdout, stderr } = spawnSync('promtool', ['check', 'metrics'], {
    input: page,
    encoding: 'utf8',
  });
  return { status, report: stdout + stderr };
}

function assertConforms(t: Test, page: string, what: string): void {
  t.match(page, '# TYPE ', `${what} has metrics`);
  t.same(check(page), { status: 0, report: '' }, what);
}

test('promtool accepts every metric', { skip }, async (t) => {
  const [etcdPort = 0] = await freePorts(1);
  const etcd = `127.0.0.1:${etcdPort}`;
  const cluster = await startCluster({
    replicas: 2,
    flagsOf: (id) => ['--site', `site-${id}`, ...(id === 1 ? [] : ['--etcd', etcd])],
  });
  t.teardown(() => cluster.close());
  t.equal((await runProgram(kvctlBin, ['-e', cluster.address(1), 'queue', 'add', 'mails', '{}'])).code, 0);
  await cluster.waitSameState();
  assertConforms(t, await scrape(cluster.address(1)), 'a replica');
  assertConforms(t, await scrape(cluster.address(2)), 'a replica with the etcd API');
  assertConforms(t, await scrape(etcd), 'the port of the etcd API');
});

test('promtool accepts the metrics of kvd/log', { skip }, async (t) => {
  const machine = { apply: () => 1, snapshot: () => [], restore: () => undefined };
  const log = await openLog({ data: t.testdir(), machine });
  try {
    await log.submit(1);
    assertConforms(t, await log.metrics(), 'a replica of the log');
  } finally {
    await log.close();
  }
});

test('a purge is reported as outstanding while a member is down', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const ageSeconds = async (): Promise<number> =>
    Number(/^kvd_purge_outstanding_seconds\S* (\S+)$/m.exec(await scrape(cluster.address(1)))?.[1]);
  t.equal(await ageSeconds(), 0);
  await cluster.stop(3);
  await kv.erase({ key: 'a' });
  await cluster.waitFor('an outstanding purge', async () => (await ageSeconds()) > 0 || undefined);
  await cluster.restart(3);
  await cluster.waitFor('the end of the purge', async () => (await ageSeconds()) === 0 || undefined);
});

test("promtool accepts the archiver's metrics", { skip }, async (t) => {
  const metrics = {
    behindMs: 1,
    revision: 1,
    gaps: 0,
    damages: 0,
    baseMs: 1,
    isPurgeOutstanding: false,
    purgeOverdueMs: 0,
    purgedThrough: 0,
  };
  assertConforms(t, metricsText(metrics), 'the archiver');
});
