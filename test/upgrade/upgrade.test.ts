/** Real processes of this release beside those of the previous one, and of releases that it refuses. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { CLUSTER_VERSION, CLUSTER_VERSION_MIN } from '@kvd/store-protocol';
import { type Test, test } from 'tap';
import { kvctlBin, kvdBin, runProgram, startCluster, type TestCluster } from '../support/cluster.js';
import { type Release, releasedClient, releasedProgram } from '../support/released.js';
import { assertNothingLost, Writers } from '../support/writers.js';

const HOLD = ['--hold-upgrade'];
const TOO_OLD =
  /runs a release before 0\.11\.0: upgrade through 0\.11\.0, or stop all replicas and upgrade them together/;

/** Starts three replicas of a release. A replica's next start runs the program that `programs` then has for it. */
async function clusterOf(t: Test, release: Release) {
  const { kvd } = releasedProgram(release);
  const programs = new Map<number, string>();
  const cluster = await startCluster({ replicas: 3, programOf: (id) => programs.get(id) ?? kvd });
  t.teardown(() => cluster.close());
  return { cluster, programs };
}

function untilVersion(cluster: TestCluster, version: number, ids = cluster.ids): Promise<boolean> {
  return cluster.waitFor(`cluster version ${version}`, async () => {
    const statuses = await Promise.all(ids.map((id) => cluster.status(id)));
    return statuses.every((status) => status?.level === version) || undefined;
  });
}

async function putWith(release: Release, cluster: TestCluster, key: string, value: string): Promise<void> {
  const { connect } = await releasedClient(release);
  const kv = await connect({ endpoints: cluster.endpoints, timeoutMs: 60_000 });
  await kv.put(key, value);
  await kv.close();
}

test('0.11.0 and current replicas serve together, and the version rises when all are upgraded', async (t) => {
  const { cluster, programs } = await clusterOf(t, '0.11.0');
  await untilVersion(cluster, 13);
  const writers = new Writers(cluster, 4, 5);
  for (const id of cluster.ids) {
    t.equal((await cluster.status(id))?.level, 13);
    await cluster.stop(id);
    programs.set(id, kvdBin);
    await cluster.restart(id);
    await putWith('0.11.0', cluster, 'upgraded', `${id}`);
    t.match(await cluster.waitSameState(), /^[0-9a-f]{16}$/, 'old and new replicas have the same state');
  }
  await untilVersion(cluster, CLUSTER_VERSION);
  await assertNothingLost(t, cluster, writers);
  t.same(writers.errors, [], 'no writer saw an error');

  await cluster.stop(3);
  const identity = JSON.parse(readFileSync(path.join(cluster.dataDir(3), 'identity.json'), 'utf8')) as object;
  t.match(identity, { format: 7, level: CLUSTER_VERSION });
  programs.delete(3);
  await cluster.start(3);
  t.equal((await cluster.ended(3)).code, 3, 'the older program refuses the directory');
  programs.set(3, kvdBin);
  await cluster.restart(3);
  t.match(await cluster.waitSameState(), /^[0-9a-f]{16}$/, 'the older program left the directory as it was');
});

test('a 0.11.0 replica cannot join a cluster with a newer cluster version', async (t) => {
  let program = kvdBin;
  const cluster = await startCluster({ replicas: 1, programOf: () => program });
  t.teardown(() => cluster.close());
  t.match(
    await cluster.status(1),
    { level: CLUSTER_VERSION },
    'a new cluster has the newest version at once',
  );
  program = releasedProgram('0.11.0').kvd;
  const id = await cluster.join();
  await cluster.waitLogged(id, /is too old: it supports cluster version 13, but the cluster is at version/);
  t.match(await cluster.status(id), { appliedThrough: 0 }, 'it learns nothing');
});

test('replicas of 0.10.0 are refused, and a quorum of this release raises the version without them', async (t) => {
  const { cluster, programs } = await clusterOf(t, '0.10.0');
  await untilVersion(cluster, 12);
  await putWith('0.10.0', cluster, 'before', 'kept');
  await cluster.waitSameState();

  await cluster.stop(1);
  programs.set(1, kvdBin);
  await cluster.start(1, HOLD);
  await Promise.all([cluster.waitLogged(1, TOO_OLD), cluster.waitLogged(2, TOO_OLD)]);
  await cluster.waitFor(
    'the reason',
    async () => TOO_OLD.test(JSON.stringify(await cluster.status(1))) || undefined,
  );
  const alone = `http://${cluster.address(1)}/v1/kv/before`;
  t.equal(await (await fetch(`${alone}?consistency=stale`)).text(), 'kept', 'a lone replica can be read');
  t.match(await cluster.status(1), { level: 12 });

  await cluster.stop(2);
  programs.set(2, kvdBin);
  await cluster.start(2, HOLD);
  const kv = await cluster.connect([cluster.address(1), cluster.address(2)]);
  t.teardown(() => kv.close());
  await kv.put('after', 'written', { ttlMs: 600_000 });
  await untilVersion(cluster, CLUSTER_VERSION_MIN, [1, 2]);

  await cluster.kill(3);
  const remove = ['member', 'remove', '3', '-e', cluster.address(1), '--timeout', '60000'];
  t.match(await runProgram(kvctlBin, remove), { code: 0 }, 'the dead member can be removed');
  t.equal((await kv.get('before'))?.text(), 'kept');
});

test('beside 0.11.0 replicas that hold an earlier upgrade, a replica takes no writes until it leads', async (t) => {
  const { cluster, programs } = await clusterOf(t, '0.10.0');
  await untilVersion(cluster, 12);
  await Promise.all(cluster.ids.map((id) => cluster.stop(id)));
  for (const id of [2, 3]) programs.set(id, releasedProgram('0.11.0').kvd);
  await Promise.all([2, 3].map((id) => cluster.restart(id, HOLD)));
  programs.set(1, kvdBin);
  await cluster.start(1, HOLD);
  const reason = /the cluster version has yet to rise from 12 to 13; .* move the leadership/;
  await cluster.waitFor(
    'the reason',
    async () => reason.test(JSON.stringify(await cluster.status(1))) || undefined,
  );
  t.match(await (await fetch(`http://${cluster.address(1)}/readyz`)).text(), reason);
  const put = (timeoutMs: number) =>
    fetch(`http://${cluster.address(1)}/v1/kv/a`, {
      method: 'PUT',
      body: '1',
      headers: { 'Kvd-Timeout-Ms': `${timeoutMs}` },
    });
  t.match(await (await put(300)).json(), { code: 'KVD_UNAVAILABLE', message: /nothing was done/ });

  const waiting = put(60_000);
  const move = ['member', 'move-leader', '1', '-e', cluster.address(1), '--timeout', '60000'];
  t.match(await runProgram(kvctlBin, move), { code: 0 });
  t.equal((await waiting).status, 200);
  await untilVersion(cluster, CLUSTER_VERSION_MIN);
});

test('a client of 0.4.0 is refused, and so is a replica of 0.4.0 by the current client', async (t) => {
  const current = await startCluster({ replicas: 1 });
  t.teardown(() => current.close());
  await t.rejects(putWith('0.4.0', current, 'a', '1'), {
    code: 'KVD_PROTOCOL_VERSION',
    message: /this client is too old: upgrade it to release 0\.11\.0 or later/,
  });
  const old = await startCluster({ replicas: 1, programOf: () => releasedProgram('0.4.0').kvd });
  t.teardown(() => old.close());
  await t.rejects(old.connect(), { code: 'KVD_PROTOCOL_VERSION', message: /upgrade it/ });
});
