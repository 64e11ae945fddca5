/** What `kv.close()` does to locks, leaderships and leases, on a real replica. */
import { test } from 'tap';
import { startCluster } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';

test('a closed client neither holds nor waits for a lock, and its own leases remain', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const closing = await cluster.connect();
  const longTtl = { ttlMs: 3_600_000 };

  const lock = await closing.lock.acquire('exclusive', longTtl);
  await closing.lock.acquire('shared', { ...longTtl, shared: true });
  const leadership = await closing.election('role').campaign('me', longTtl);
  const lease = await closing.lease.grant({ ...longTtl, keepAlive: true });
  const busy = await kv.lock.acquire('busy', longTtl);
  const refused = t.rejects(closing.lock.acquire('busy', longTtl), { code: 'KVD_CLOSED' });
  await until(async () => (await kv.count({ prefix: 'kvd/lock/busy/' })) === 2, 'the waiter has queued');

  const lastWrite = lock.put('last', 'write');
  await closing.close({ timeoutMs: 60_000 });
  await refused;
  await t.resolves(lastWrite, 'a write in flight precedes the release');
  const remaining = (await kv.list({ prefix: 'kvd/lock/' })).map(({ key }) => key);
  t.same(remaining, [busy.key]);
  t.equal(await kv.election('role').leader(), undefined);
  for (const { signal } of [lock, leadership]) t.match(signal.reason, { code: 'KVD_LOCK_LOST' });
  await t.resolves(lock.release());
  t.ok(await kv.lease.show(lease.id));
});
