/** Reads with the option `at`, on a real replica. */
import { op } from '@kvd/client';
import path from 'node:path';
import { test } from 'tap';
import { jsonLines, kvctlBin, runProgram, startCluster } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';

test('reads as of a time see that state, and nothing before the first write', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  await kv.put('p/a', 'old');
  // Times in the history are derived from two clocks, so the reads keep a distance from both writes.
  const betweenMs = Date.now() + 300;
  await until(() => Date.now() > betweenMs + 300, 'a later time');
  await kv.put('p/a', 'new');
  await kv.put('p/b', 'new');
  const readAt = async (at: Date | number) => [
    (await kv.get('p/a', { at }))?.text(),
    (await kv.list({ prefix: 'p/', at })).map((entry) => entry.text()),
    (await kv.scan({ prefix: 'p/', reverse: true, at }).next()).value?.text(),
    await kv.count({ prefix: 'p/', at }),
  ];
  t.strictSame(await readAt(new Date(betweenMs)), ['old', ['old'], 'old', 1]);
  t.strictSame(await readAt(Date.now() + 1_000), ['new', ['new', 'new'], 'new', 2]);
  t.strictSame(await readAt(0), [undefined, [], undefined, 0]);

  for (const options of [{ at: new Date(Number.NaN) }, { at: null as never }, { at: 0, revision: 1 }]) {
    await t.rejects(kv.get('p/a', options), { code: 'KVD_BAD_REQUEST' });
    await t.rejects(kv.list(options), { code: 'KVD_BAD_REQUEST' });
  }
  await t.rejects(kv.get('p/a', { revision: (await kv.revisionAt(0)).revision }), {
    code: 'KVD_BAD_REQUEST',
  });
  await kv.compact(await kv.revision());
  await t.rejects(kv.count({ at: 0 }), { code: 'KVD_COMPACTED' });
});

test('the compact revision can be read by time, also after a restart and from a backup', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  let kv = await cluster.connect();
  t.teardown(() => kv.close());
  const assertReadable = async (when: string): Promise<void> => {
    await kv.revision();
    const at = Date.now();
    t.equal((await kv.get('a', { at }))?.text(), 'new', when);
    await t.rejects(kv.get('a', { at: at - 600_000 }), { code: 'KVD_COMPACTED' });
  };
  await kv.put('a', 'old');
  await kv.put('a', 'new');
  await kv.compact(await kv.revision());
  await assertReadable('at once');
  await cluster.stop(1);
  await cluster.restart(1);
  await assertReadable('after a restart');

  const backup = path.join(cluster.dir, 'backup');
  await runProgram(kvctlBin, ['-e', cluster.address(1), 'snapshot', 'save', backup]);
  await kv.close();
  await cluster.restoreFrom(backup);
  kv = await cluster.connect();
  // A restored cluster dates its history by the cluster's clock, which starts with the first leader and moves in ticks.
  const hasHistory = () =>
    kv.revisionAt(Date.now() - 1_000).then(
      () => true,
      (error) => (error.code === 'KVD_COMPACTED' ? false : Promise.reject(error)),
    );
  await until(hasHistory, 'a second of history');
  await assertReadable('in a restored cluster');
});

test('a read at a time omits the keys that had expired by then, on every API', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  await kv.put('p/permanent', 'v');
  await kv
    .txn()
    .then(...['p/a/expired', 'p/renewed'].map((key) => op.put(key, 'v', { ttlMs: 3_000 })))
    .commit();
  await kv.put('p/renewed', 'v', { ttlMs: 50_000 });
  const expiresMs = (await kv.get('p/a/expired'))?.expiresMs ?? 0;
  await cluster.stop(1);
  await until(() => Date.now() > expiresMs + 500, 'the expiry time');
  await cluster.restart(1);

  const at = expiresMs + 250;
  const live = ['p/permanent', 'p/renewed'];
  const keysOf = (entries: readonly { key?: unknown }[]) => entries.map(({ key }) => key);
  for (const consistency of ['linearizable', 'stale'] as const) {
    t.equal(await kv.get('p/a/expired', { at, consistency }), undefined);
    t.strictSame(keysOf(await kv.list({ prefix: 'p/', at, consistency })), live);
    t.strictSame(keysOf(await kv.list({ prefix: 'p/', at, consistency, limit: 1 })), ['p/permanent']);
    t.equal(await kv.count({ prefix: 'p/', at, consistency }), 2);
  }
  t.equal(await kv.count({ prefix: 'p/', at: expiresMs - 1 }), 3, 'just before its expiry');
  t.ok(await kv.get('p/renewed', { at: Date.now() + 55_000 }), 'a key that can still be renewed');

  const time = new Date(at).toISOString();
  const get = (route: string) => fetch(`http://${cluster.address(1)}/v1/${route}at=${time}`);
  const lines = async (route: string) =>
    (await (await get(route)).text())
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line));
  t.equal((await get('kv/p/a/expired?')).status, 404);
  for (const route of ['kv?prefix=p/&', 'folders?prefix=p/&', 'search?text=v&'])
    t.strictSame(keysOf(await lines(route)), live, route);
  t.strictSame(keysOf(await lines('kv?prefix=p/&limit=1&')), ['p/permanent']);
  t.strictSame(await lines('kv?prefix=p/&count_only&'), [{ count: 2 }]);

  const kvctl = (...words: string[]) =>
    runProgram(kvctlBin, ['-e', cluster.address(1), '-o', 'json', ...words, '--at', time]);
  t.match(await kvctl('get', 'p/a/expired'), { code: 1 });
  t.strictSame(keysOf(jsonLines(await kvctl('scan', 'p/'))), live);
  t.strictSame(jsonLines(await kvctl('scan', 'p/', '--count')), [{ count: 2 }]);
});
