/** What a restore of keys does with leases from a backup, and with the keys of erased jobs. */
import type { KvdClient } from '@kvd/client';
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { type Test, test } from 'tap';
import { jsonLines, kvctlBin, runProgram, startCluster } from '../support/cluster.js';

const HOUR_MS = 3_600_000;

async function start(t: Test) {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const connect = async (): Promise<KvdClient> => {
    const kv = await cluster.connect();
    t.teardown(() => kv.close());
    return kv;
  };
  const kvctl = async (...words: string[]) => {
    const result = await runProgram(kvctlBin, ['-e', cluster.address(1), '-o', 'json', ...words]);
    assert.equal(result.code, 0, result.stderr);
    return result;
  };
  return { cluster, connect, kvctl, file: (name: string) => path.join(cluster.dir, name) };
}

test('keys keep a lease that the cluster has inherited from the backup', async (t) => {
  const { cluster, connect, kvctl, file } = await start(t);
  const old = await connect();
  const { id: lease } = await old.lease.grant({ ttlMs: HOUR_MS });
  for (const key of ['p/changed', 'p/deleted', 'p/same']) await old.put(key, 'old', { lease });
  await kvctl('snapshot', 'save', file('backup'));
  await old.close();
  await cluster.restoreFrom(file('backup'));

  const kv = await connect();
  const restore = async () => jsonLines(await kvctl('restore-keys', 'p/', '--backup', file('backup')));
  const entries = async () => (await kv.list({ prefix: 'p/' })).map((entry) => [entry.text(), entry.lease]);
  const original = await entries();
  t.match(await restore(), [{ put: 0, same: 3, withoutLease: undefined }]);

  await kv.put('p/changed', 'new', { keepLease: true });
  await kv.delete('p/deleted');
  t.match(await restore(), [{ put: 2, same: 1, withoutLease: undefined }]);
  t.strictSame(await entries(), original);

  await kv.put('p/changed', 'new', { keepLease: true });
  await kv.compact(await kv.revision());
  await restore();
  t.strictSame(await entries(), original, 'also without the history');

  const unrelated = await start(t);
  await (await unrelated.connect()).lease.grant({ ttlMs: HOUR_MS });
  t.match(jsonLines(await unrelated.kvctl('restore-keys', 'p/', '--backup', file('backup'))), [
    { put: 0, withoutLease: 3 },
  ]);
});

test('no key of an erased job comes back', async (t) => {
  const { connect, kvctl, file } = await start(t);
  const kv = await connect();
  const queue = kv.queue('q');
  const keys = async () => (await kv.list({ prefix: 'kvd/queue/q/' })).map((e) => `${e.key}=${e.text()}`);
  for (const id of ['erased', 'kept', 'reused']) await queue.add(1, { id });
  await queue.add(1, { id: 'delayed', delayMs: HOUR_MS });
  await kv.put('kvd/queue/q/tries/erased', '1');
  const revision = await kv.revision();
  await kvctl('snapshot', 'save', file('backup'));
  writeFileSync(file('dump'), (await kvctl('dump', 'kvd/queue/')).stdout);
  for (const id of ['erased', 'delayed', 'reused']) await queue.erase(id);
  await kvctl('erasures', '--save', file('erasures'));
  await queue.add(2, { id: 'reused' });
  const expected = await keys();

  const fromBackup = ['restore-keys', 'kvd/', '--backup', file('backup')];
  const routes = {
    history: () => kv.restore({ prefix: 'kvd/', revision }),
    backup: () => kvctl(...fromBackup),
    'backup, in parts': () => kvctl(...fromBackup, '--in-parts'),
    load: () => kvctl('load', file('dump')),
  };
  for (const [name, restore] of Object.entries(routes)) {
    await kv.delete('kvd/queue/q/job/kept');
    await restore();
    t.strictSame(await keys(), expected, name);
  }
  t.match(await queue.status(), { waiting: 2 });

  const other = await start(t);
  await other.kvctl(...fromBackup, '--erasures', file('erasures'));
  t.match(await (await other.connect()).queue('q').status(), { waiting: 1, delayed: 0 }, 'by a list');
});
