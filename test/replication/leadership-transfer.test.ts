/**
 * Leadership transfer to a replica that does not take over: through every API, and when the leader stops or is removed.
 */
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { kvctlBin, type RunResult, runProgram, startCluster, type TestCluster } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';

const ELECTION_MS = 500;
const TIMEOUT = { 'Kvd-Timeout-Ms': '30000' };

const kvctl = (cluster: TestCluster, id: number, ...words: string[]): Promise<RunResult> =>
  runProgram(kvctlBin, ['-e', cluster.address(id), '--timeout', '30000', ...words]);
const count = (cluster: TestCluster, text: string): number =>
  cluster.ids.reduce((sum, id) => sum + cluster.log(id).split(text).length - 1, 0);

/**
 * For `downMs` the replica ignores requests to take over. It still votes and reports its status, so it appears eligible
 * to lead.
 */
async function stopProposer(cluster: TestCluster, id: number, downMs: number): Promise<void> {
  const chaos = (settings: object): Promise<Response> =>
    fetch(`http://${cluster.address(id)}/v1/chaos`, { method: 'PUT', body: JSON.stringify(settings) });
  const before = count(cluster, '"event":"chaos-kill"');
  await chaos({ failRate: 1, intervalMs: 10, downMs, roles: ['proposer'] });
  await until(() => count(cluster, '"event":"chaos-kill"') > before, 'the proposer to fail');
  await chaos({ failRate: 0 });
}

/** The leader, and the two other replicas. */
async function rolesOf(cluster: TestCluster): Promise<[leader: number, target: number, third: number]> {
  const leader = await cluster.leader();
  const [target = 0, third = 0] = cluster.ids.filter((id) => id !== leader);
  return [leader, target, third];
}

test('a failed leadership transfer is retried, and the response reports the current leader', async (t) => {
  const etcdPorts = await freePorts(3);
  const cluster = await startCluster({
    replicas: 3,
    flags: ['--election-timeout-ms', String(ELECTION_MS), '--slow-leader-ms', '0'],
    flagsOf: (id) => ['--etcd', `127.0.0.1:${etcdPorts[id - 1]}`],
  });
  t.teardown(() => cluster.close());

  await t.test('over HTTP, at a follower', async (t) => {
    const [, target, third] = await rolesOf(cluster);
    await stopProposer(cluster, target, ELECTION_MS);
    const body = JSON.stringify({ change: { type: 'move-leader', id: target } });
    const answer = await fetch(`http://${cluster.address(third)}/v1/members`, {
      method: 'POST',
      headers: TIMEOUT,
      body,
    });
    t.match(await answer.json(), { leader: target });
    t.equal((await cluster.status(target))?.leader, target);
  });

  await t.test('through the etcd API', async (t) => {
    const [leader, target] = await rolesOf(cluster);
    await stopProposer(cluster, target, ELECTION_MS);
    const url = `http://127.0.0.1:${etcdPorts[leader - 1]}/v3/maintenance/transfer-leadership`;
    const answer = await fetch(url, { method: 'POST', body: JSON.stringify({ targetID: target }) });
    t.equal(answer.status, 200, await answer.text());
    t.equal((await cluster.status(target))?.leader, target);
  });

  await t.test('kvctl reports a replica that never takes over, long before --wait expires', async (t) => {
    const [, target, third] = await rolesOf(cluster);
    await stopProposer(cluster, target, 600_000);
    const failed = '"event":"leader-hand-over-failed"';
    const before = count(cluster, failed);
    t.match(await kvctl(cluster, third, 'member', 'move-leader', String(target)), {
      code: 4,
      stderr: new RegExp(`KVD_MEMBERS_REFUSED.*replica ${target} was asked 2 times`),
    });
    const failures = (): number => count(cluster, failed) - before;
    await until(() => failures() >= 2, 'both failures in the logs');
    t.ok(failures() <= 4, `${failures()} hand-overs failed`);
  });
});

for (const end of ['stops', 'is removed'])
  test(`another replica leads when the leader ${end} and its successor does not take over`, async (t) => {
    const cluster = await startCluster({ replicas: 3 });
    t.teardown(() => cluster.close());
    // Of two followers with equal progress, the first is the successor.
    const [leader, successor, third] = await rolesOf(cluster);
    await stopProposer(cluster, successor, 600_000);
    if (end === 'stops') t.match(await cluster.stop(leader), { code: 0 });
    else t.match(await kvctl(cluster, third, 'member', 'remove', String(leader)), { code: 0 });
    t.match(await kvctl(cluster, successor, 'put', 'key', 'value'), { code: 0 });
    t.equal((await cluster.status(third))?.leader, third);
  });
