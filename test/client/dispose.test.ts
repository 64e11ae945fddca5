/** What `await using` releases. */
import { test } from 'tap';
import { startCluster } from '../support/cluster.js';

test('disposing of a lock, a lease, a watch, a worker and a client releases each', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();

  await (await kv.lock.acquire('l'))[Symbol.asyncDispose]();
  await (await kv.lock.acquire('l', { tryOnce: true })).release();

  const lease = await kv.lease.grant({ ttlMs: 600_000 });
  await kv.put('a', '1', { lease: lease.id });
  await lease[Symbol.asyncDispose]();
  t.equal(await kv.get('a'), undefined);
  await t.resolves(lease[Symbol.asyncDispose](), 'a lease that has ended is no error');

  const watch = kv.watch({ prefix: 'none/' });
  await watch[Symbol.asyncDispose]();
  t.equal((await watch[Symbol.asyncIterator]().next()).done, true);

  const worker = kv.queue('q').work(() => undefined);
  await worker[Symbol.asyncDispose]();
  await kv[Symbol.asyncDispose]();
  await t.rejects(kv.get('a'), { code: 'KVD_CLOSED' });
});
