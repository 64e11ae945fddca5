/** Keys with a TTL through every API: at a follower, with a restricted token, and across an outage. */
import { renameSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { connect, type KvdClient, op, type Watch, type WatchEvent } from '@kvd/client';
import t, { type Test } from 'tap';
import { jsonLines, kvctlBin, runProgram, startCluster, type TestCluster } from '../support/cluster.js';

t.setTimeout(200_000);

const HOUR_MS = 3_600_000;

async function connectTo(t: Test, endpoints: string, token = '', connectWith = connect): Promise<KvdClient> {
  const kv = await connectWith({ endpoints, token, timeoutMs: 60_000 });
  t.teardown(() => kv.close());
  return kv;
}

async function nextEvent(watch: Watch): Promise<WatchEvent> {
  return (await watch[Symbol.asyncIterator]().next()).value as WatchEvent;
}

async function restoreBackup(t: Test, file: string): Promise<TestCluster> {
  const cluster = await startCluster({ replicas: 1, noWait: true });
  t.teardown(() => cluster.close());
  await cluster.kill(1);
  cluster.wipe(1);
  const data = path.join(cluster.dir, 'restored');
  const words = ['snapshot', 'restore', file, '--data', data, '--peers', `1=${cluster.address(1)}`];
  t.match(await runProgram(kvctlBin, words), { code: 0 });
  renameSync(path.join(data, 'replica-1'), cluster.dataDir(1));
  await cluster.restart(1);
  return cluster;
}

t.test('keys with a TTL in a cluster of three', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const follower = cluster.address(((await cluster.leader()) % 3) + 1);
  let adminToken = '';
  const kvctl = (words: readonly string[], input = '') =>
    runProgram(kvctlBin, [...words, '-o', 'json', '-e', follower], {
      input,
      env: adminToken === '' ? {} : { KVCTL_TOKEN: adminToken },
    });
  const token = String(jsonLines(await kvctl(['token', 'create', 'app', '--write', 's/']))[0]?.['token']);
  adminToken = String(jsonLines(await kvctl(['auth', 'enable']))[0]?.['token']);
  const http = (method: string, url: string, body?: string, bearer = token): Promise<Response> =>
    fetch(`http://${follower}${url}`, {
      method,
      body: body ?? null,
      headers: { Authorization: `Bearer ${bearer}` },
    });
  const kv = await connectTo(t, follower, token);

  const beforeMs = await kv.now();
  const { revision } = await kv.put('s/long', '1', { ttlMs: HOUR_MS, ifAbsent: true });
  const expiresMs = (await kv.get('s/long'))?.expiresMs ?? 0;

  await t.test('the client shows the expiry time wherever it returns an entry', async (t) => {
    t.ok(Math.abs(expiresMs - beforeMs - HOUR_MS) < 100_000, `${expiresMs} is an hour after ${beforeMs}`);
    await kv.put('s/long', '2', { keepLease: true });
    t.match(await kv.list({ prefix: 's/' }), [{ expiresMs }]);
    t.match(await kv.txn().then(op.get('s/long')).commit(), { results: [{ entry: { expiresMs } }] });
    const watch = kv.watch({ prefix: 's/', fromRevision: revision + 1, previous: true });
    t.match(await nextEvent(watch), { expiresMs, previous: { expiresMs } });
    await kv.put('s/plain', '1');
    t.notOk('expiresMs' in ((await kv.get('s/plain')) ?? {}));
  });

  await t.test('invalid TTLs are rejected', async (t) => {
    const invalid = [
      { ttlMs: 0 },
      { ttlMs: 1.5 },
      { ttlMs: 2 ** 50 },
      { ttlMs: 1, lease: 7 },
      { ttlMs: 1, keepLease: true },
      { ttlMs: 1, expiresMs },
      { expiresMs: 0 },
    ];
    for (const options of invalid)
      await t.rejects(kv.put('s/bad', '', options), { code: 'KVD_BAD_REQUEST', message: /ttl|expiresMs/i });
    for (const query of ['ttl_ms=0', 'ttl_ms=1&lease=7', 'ttl_ms=1&keep_lease', 'ttl_ms=1&expires_ms=1'])
      t.equal((await http('PUT', `/v1/kv/s/bad?${query}`)).status, 400, query);
    await t.rejects(kv.delete('s/plain', { ttlMs: 1 } as object), { code: 'KVD_BAD_REQUEST' });
    await t.rejects(kv.put('other', '', { ttlMs: HOUR_MS }), { code: 'KVD_FORBIDDEN' });
    t.equal(await kv.get('s/bad'), undefined);
  });

  await t.test('HTTP sets and shows the expiry time', async (t) => {
    await http('PUT', `/v1/kv/s/http?ttl_ms=${HOUR_MS}`, '1');
    const header = (await http('GET', '/v1/kv/s/http')).headers.get('Kvd-Expires-Ms');
    t.equal(Number(header), (await kv.get('s/http'))?.expiresMs);
    const operations = `[{"put":{"key":"s/http","value":"2","expiresMs":${expiresMs}}},{"get":{"key":"s/http"}}]`;
    const response = await http('POST', '/v1/txn', `{"then":${operations}}`);
    t.match(await response.json(), { results: [{ put: true }, { get: { value: '2', expiresMs } }] });
  });

  await t.test('dump, load and restore keep the expiry time, and load skips an expired key', async (t) => {
    const { stdout } = await kvctl(['dump', 's/long']);
    const loaded = await kvctl(
      ['load', '-', '--under', 's/copy'],
      `${stdout}{"key":"old","value":"","expiresMs":9}\n`,
    );
    t.match(jsonLines(loaded), [{ loaded: 1, leftOut: 1 }]);
    t.match(loaded.stderr, /expired: 1 key \(old\)/);
    t.strictSame(
      (await kv.list({ prefix: 's/copy/' })).map((entry) => entry.expiresMs),
      [expiresMs],
    );
    await kv.put('s/long', '1');
    t.match(
      await kv.restore({ key: 's/long', revision }),
      { put: 1 },
      'the expiry time is the only difference',
    );
    t.equal((await kv.get('s/long'))?.expiresMs, expiresMs);
  });

  await t.test(
    'a key that expires during an outage is not returned afterward, nor from a backup',
    async (t) => {
      const mirror = await kv.mirror({ prefix: 's/' });
      const sizeBefore = mirror.size;
      const short = await kv.put('s/short', '1', { ttlMs: 1_500 });
      const deletions = kv.watch({ key: 's/short', fromRevision: short.revision + 1 });
      await mirror.sync();
      const backup = path.join(cluster.dir, 'backup');
      const response = await http('GET', '/v1/snapshot', undefined, adminToken);
      writeFileSync(backup, Buffer.from(await response.arrayBuffer()));
      await Promise.all(cluster.ids.map((id) => cluster.kill(id)));

      await cluster.waitFor(
        'the mirror to hide the key',
        () => mirror.get('s/short') === undefined || undefined,
      );
      t.strictSame([mirror.size, mirror.entries().length], [sizeBefore, sizeBefore]);
      const wallClock = t.capture(Date, 'now', () => expiresMs + HOUR_MS);
      t.equal(mirror.get('s/long')?.text(), '1', "the mirror does not trust this machine's clock");
      wallClock.restore();

      const [restored] = await Promise.all([
        restoreBackup(t, backup),
        ...cluster.ids.map((id) => cluster.restart(id)),
      ]);
      for (const client of [kv, await connectTo(t, restored.address(1), token)]) {
        t.equal(await client.get('s/short'), undefined);
        t.equal((await client.get('s/long'))?.expiresMs, expiresMs);
      }
      t.equal((await nextEvent(deletions)).type, 'delete');
      await kv.delete('s/long');
      t.match(jsonLines(await kvctl(['restore-keys', '--prefix', 's/', '--backup', backup])), [{ put: 1 }]);
      t.equal((await kv.get('s/long'))?.expiresMs, expiresMs);
    },
  );
});
