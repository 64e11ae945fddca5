/**
 * A planted bug makes apply throw on real replicas. They must report it, and the procedure of docs/guide/BACKUP.md must
 * recover the cluster with everything except the failing command.
 */
import { connect } from '@kvd/client';
import type { ReplicaStatus } from '@kvd/store-service';
import { spawn } from 'node:child_process';
import { readFileSync, renameSync } from 'node:fs';
import path from 'node:path';
import { test } from 'tap';
import {
  jsonLines,
  kvctlBin,
  kvdBin,
  root,
  runProgram,
  startCluster,
  type TestCluster,
} from '../support/cluster.js';
import { compilePlant } from '../support/plant.js';

const PLANTED = { NODE_OPTIONS: (await compilePlant('apply-throws', ['kvd', 'kvctl'])).nodeOption };
const SECRET_VALUE = 'hunter2';

function request(
  cluster: TestCluster,
  id: number,
  route: string,
  token = '',
  init: RequestInit = {},
): Promise<Response> {
  const headers = { ...(token !== '' && { authorization: `Bearer ${token}` }), ...(init.headers as object) };
  return fetch(`http://${cluster.address(id)}${route}`, { ...init, headers });
}

async function statusOf(cluster: TestCluster, id: number, token = ''): Promise<Partial<ReplicaStatus>> {
  const response = await request(cluster, id, '/v1/status', token).catch(() => null);
  return response?.ok ? ((await response.json()) as ReplicaStatus) : {};
}

function untilStuck(
  cluster: TestCluster,
  id: number,
  token = '',
): Promise<NonNullable<ReplicaStatus['applyFailure']>> {
  return cluster.waitFor(
    `replica ${id} to be stuck`,
    async () => (await statusOf(cluster, id, token)).applyFailure,
  );
}

/** The commands of the procedure in the manual, with the paths, addresses and slot of this cluster. */
function procedureFor(cluster: TestCluster, failing: string): string[][] {
  const page = readFileSync(path.join(root, 'docs/guide/BACKUP.md'), 'utf8');
  const [, section = ''] = page.split('\n## A command cannot be applied');
  const lines = section.replaceAll(/\\\n */g, '');
  return [...lines.matchAll(/^((?:kvctl|kvd) .*)$/gm)].map(([, line = '']) =>
    line
      .replaceAll('17:2', failing)
      .replaceAll('/srv/new', path.join(cluster.dir, 'new'))
      .replaceAll(/\/srv\/old\/(\d)/g, (_, id: string) => cluster.dataDir(Number(id)))
      .replaceAll(/10\.0\.0\.(\d):15000/g, (_, id: string) => cluster.address(Number(id)))
      .split(' '),
  );
}

test('three replicas report a failing command, and the procedure of the manual loses only that command', async (t) => {
  const cluster = await startCluster({ replicas: 3, env: PLANTED });
  t.teardown(() => cluster.close());
  const kvctl = (words: readonly string[], token = '') =>
    runProgram(kvctlBin, words, { env: { ...PLANTED, ...(token !== '' && { KVCTL_TOKEN: token }) } });
  const endpoints = ['-e', cluster.endpoints.join()];
  const secretOf = async (words: readonly string[]): Promise<string> =>
    /kvd_[\w-]+/.exec((await kvctl([...endpoints, ...words])).stdout)?.[0] ?? '';
  const leader = await cluster.leader();
  const follower = (leader % 3) + 1;
  const shop = await secretOf(['token', 'create', 'shop', '--write', 'shop/', '--write', 'poison/']);
  const admin = await secretOf(['auth', 'enable']);
  const kv = await connect({ endpoints: cluster.address(leader), token: shop, timeoutMs: 60_000 });
  t.teardown(() => kv.close());
  await kv.put('shop/acknowledged', '1');
  await kv.put('shop/unwanted', '1');

  // Requests of one event loop iteration share a slot. None of them gets a response.
  const sent = [kv.put('shop/before', '2'), kv.put('poison/cart', SECRET_VALUE), kv.put('shop/after', '3')];
  const outcomes = Promise.allSettled(sent);
  const failures = await Promise.all(cluster.ids.map((id) => untilStuck(cluster, id, admin)));
  await kv.close();
  t.same(
    (await outcomes).map(({ status }) => status),
    ['rejected', 'rejected', 'rejected'],
  );
  const { slot, details } = await untilStuck(cluster, leader, admin);
  const brief = { slot, index: 1, type: 'put', error: 'TypeError' };
  const command = { type: 'put', key: 'poison/cart', token: 'shop', operation: /^\d+\.4$/ };
  for (const failure of failures)
    t.match(failure, {
      ...brief,
      details: { command, message: 'the planted bug chokes on "…"', stack: [/plant-.*bug\.mjs/] },
    });

  t.comment('a restart replays the log, and reports the same');
  t.same(await cluster.stop(follower), { code: 0, signal: null });
  await cluster.start(follower);
  t.match(await untilStuck(cluster, follower, admin), brief);
  t.equal((await request(cluster, follower, '/livez')).status, 200);
  t.equal((await request(cluster, follower, '/readyz')).status, 503);

  t.comment('only an admin learns keys and authors');
  const limited = await statusOf(cluster, follower, shop);
  t.same(limited.applyFailure, brief);
  t.notMatch(JSON.stringify(limited), /poison|chokes/);
  t.notOk('applyFailure' in (await statusOf(cluster, follower)));
  const refused = await request(cluster, follower, '/v1/kv/shop/acknowledged?consistency=stale', shop);
  t.match(await refused.text(), `applying command ${slot}:1 (put) threw TypeError`);
  const metrics = await (await request(cluster, follower, '/metrics', shop)).text();
  t.match(metrics, `kvd_apply_failed_slot{index="1",type="put",replica="${follower}"} ${slot}\n`);
  t.match(metrics, /^kvd_storage_failures_total\{part="state".* 0$/m, 'it is no disk failure');
  for (const id of cluster.ids) {
    await cluster.waitLogged(id, new RegExp(`"event":"apply-failed".*"slot":${slot},.*"key":"poison/cart"`));
    for (const secret of [SECRET_VALUE, shop]) t.notOk(cluster.log(id).includes(secret));
  }
  t.match(
    jsonLines(await kvctl([...endpoints, 'status', '-o', 'json'], shop)),
    cluster.ids.map(() => ({ applyFailure: brief, ready: false })),
  );

  t.comment('the procedure');
  const [status = [], plan = [], apply = [], ...daemons] = procedureFor(cluster, `${slot}:1`).map((words) =>
    words.slice(1),
  );
  const shown = await kvctl(status, admin);
  t.equal(shown.code, 3);
  t.match(
    shown.stdout,
    `alarm: A bug in kvd, not a disk failure, stops replicas 1, 2 and 3 at slot ${slot}: command ${slot}:1 (put "poison/cart", token "shop", operation `,
  );
  t.match(shown.stdout, 'docs/guide/BACKUP.md');
  t.notMatch(shown.stdout, /hunter2|cannot reach each other|damaged/);
  await Promise.all(cluster.ids.map((id) => cluster.stop(id)));

  const planned = await kvctl(plan);
  t.equal(planned.code, 1, planned.stderr);
  t.match(planned.stdout, `CANNOT BE APPLIED: ${slot}:1 (put "poison/cart", token "shop"`);
  t.match(planned.stdout, ` --skip ${slot}:1 --accept-loss`);
  t.match(
    planned.stdout,
    new RegExp(`recovered: the state of .* at slot ${slot - 1},`),
    'all before it was flushed',
  );
  t.notMatch(planned.stdout, /hunter2|MAY BE LOST/);
  t.match(await kvctl([...plan, '--skip', String(slot)]), { code: 2, stderr: /expected SLOT:INDEX/ });
  t.match(await kvctl(apply.filter((word) => word !== '--accept-loss')), {
    code: 4,
    stderr: /SKIPPED.*--accept-loss/,
  });
  const applied = await kvctl([...apply, '--delete-key', 'shop/unwanted']);
  t.equal(applied.code, 0, applied.stderr);
  t.match(applied.stdout, `SKIPPED: ${slot}:1 (put "poison/cart"`);

  // The new replicas still have the bug.
  t.equal(daemons.length, 3);
  for (const words of daemons) {
    const child = spawn(process.execPath, [kvdBin, ...words], {
      env: { ...process.env, ...PLANTED },
      stdio: 'ignore',
    });
    t.teardown(() => child.kill('SIGKILL'));
  }
  for (const id of cluster.ids)
    await cluster.waitFor(
      `new replica ${id}`,
      async () => (await statusOf(cluster, id, admin)).ready || undefined,
    );
  const again = await connect({ endpoints: cluster.endpoints, token: admin, timeoutMs: 60_000 });
  t.teardown(() => again.close());
  await again.put('shop/new', '4');
  const contents: string[] = [];
  for await (const entry of again.scan({ prefix: '' })) contents.push(`${entry.key}=${entry.text()}`);
  t.same(contents, ['shop/acknowledged=1', 'shop/after=3', 'shop/before=2', 'shop/new=4']);
  const operation = String(details?.command?.operation);
  t.match(await again.outcome(operation), { status: 'never' });
  t.match(await again.outcome(operation.replace(/4$/, '5')), { status: 'applied' });
});

test('a retry of the skipped request gets an error, and does not stop the new cluster', async (t) => {
  const cluster = await startCluster({ replicas: 1, env: PLANTED });
  t.teardown(() => cluster.close());
  const poison = { method: 'PUT', body: 'x', headers: { 'idempotency-key': 'order-7' } };
  const first = request(cluster, 1, '/v1/kv/poison/cart', '', poison).catch(() => null);
  await untilStuck(cluster, 1);
  await cluster.kill(1);
  await first;
  const data = path.join(cluster.dir, 'new');
  const words = [
    'recover',
    'apply',
    '--data',
    data,
    '--peers',
    `1=${cluster.address(1)}`,
    '--accept-loss',
    cluster.dataDir(1),
  ];
  t.match(await runProgram(kvctlBin, words, { env: PLANTED }), {
    code: 4,
    stderr: /KVCTL_RECOVER_APPLY_FAILED/,
  });
  const applied = await runProgram(kvctlBin, [...words, '--skip', 'failing', '-o', 'json'], { env: PLANTED });
  t.match(jsonLines(applied), [
    { skipped: [{ index: 0, error: 'TypeError', command: { idempotencyKey: 'order-7' } }] },
  ]);
  cluster.wipe(1);
  renameSync(path.join(data, 'replica-1'), cluster.dataDir(1));
  await cluster.restart(1);
  const retry = await request(cluster, 1, '/v1/kv/poison/cart', '', poison);
  t.equal(retry.status, 409);
  t.match(await retry.text(), /KVD_FENCED.*skipped by kvctl recover/);
  t.equal((await request(cluster, 1, '/v1/kv/other', '', { method: 'PUT', body: 'y' })).status, 200);
});

test('when only one replica has the bug, it installs a snapshot and reports no disk damage', async (t) => {
  const env: NodeJS.ProcessEnv = {};
  const cluster = await startCluster({ replicas: 3, env });
  t.teardown(() => cluster.close());
  const follower = ((await cluster.leader()) % 3) + 1;
  await cluster.stop(follower);
  Object.assign(env, PLANTED);
  await cluster.restart(follower);
  const kv = await cluster.connect(cluster.address(await cluster.leader()));
  t.teardown(() => kv.close());
  await kv.put('poison/cart', '1');
  await untilStuck(cluster, follower);
  await cluster.waitReady([follower]);
  await cluster.waitSameState();
  const status = await statusOf(cluster, follower);
  t.notOk('applyFailure' in status);
  t.notOk('repairs' in status);
});
