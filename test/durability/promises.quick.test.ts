/**
 * Checks each of kvd's guarantees once, on three real replicas: no acknowledged write is lost, nothing is applied
 * twice, watchers miss no event, a lease expires when its holder stops renewing it, and a backup is complete. The
 * long-running tests in this directory check the same for minutes and with more faults.
 */
import path from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { test } from 'tap';
import { kvctlBin, runProgram, startCluster } from '../support/cluster.js';
import { assertNothingLost, Writers } from '../support/writers.js';

/** A write must outlast the restart of all replicas, however long a busy machine takes for that. */
const WRITE_TIMEOUT_MS = 180_000;

test('acknowledged writes survive a crash of the leader and of all replicas, and watchers see each once', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const watch = kv.watch({ prefix: 'w' });
  const versions = new Map<string, number>();
  const missed: string[] = [];
  const watching = (async () => {
    for await (const event of watch) {
      const key = event.keyText();
      if (key === 'w-end') return;
      const before = versions.get(key) ?? 0;
      if (event.version !== before + 1) missed.push(`${key}: version ${event.version} after ${before}`);
      versions.set(key, event.version);
    }
  })();
  await watch.started;

  const writers = new Writers(cluster, 4, 100, WRITE_TIMEOUT_MS);
  const moreWrites = async (): Promise<void> => {
    const count = writers.acknowledgedAt.length + 30;
    await cluster.waitFor('more writes', () => writers.acknowledgedAt.length >= count || undefined);
  };
  // The writers pause most of the time, so these writes make sure that each crash interrupts some.
  const interruptedKeys = ['w-crash/1', 'w-crash/2', 'w-crash/3'];
  const interrupted: Promise<unknown>[] = [];
  const crash = async (ids: readonly number[]): Promise<void> => {
    for (const key of interruptedKeys) {
      interrupted.push(kv.put(key, '', { timeoutMs: WRITE_TIMEOUT_MS }));
      await setImmediate();
    }
    await Promise.all(ids.map((id) => cluster.kill(id)));
  };
  await moreWrites();
  const leader = await cluster.leader();
  await crash([leader]);
  await moreWrites();
  await cluster.restart(leader);
  await moreWrites();
  await crash(cluster.ids);
  await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
  await moreWrites();
  await Promise.all(interrupted);
  await assertNothingLost(t, cluster, writers);
  t.same(writers.errors, [], 'no writer saw an error');

  await kv.put('w-end', '');
  await watching;
  t.same(missed, [], 'the watcher received every change once');
  t.equal(versions.size, (await kv.count({ prefix: 'w' })) - 1, 'and every key');
  t.same(
    interruptedKeys.map((key) => versions.get(key)),
    [2, 2, 2],
    'each interrupted write was applied once',
  );

  // Long enough for the put to arrive on a busy machine.
  const lease = await kv.lease.grant({ ttlMs: 5_000 });
  const { revision } = await kv.put('held', 'by nobody soon', { lease: lease.id });
  for await (const event of kv.watch({ key: 'held', fromRevision: revision }))
    if (event.type === 'delete') break;
  t.equal(await kv.get('held'), undefined, 'a lease that nobody renews ends, and its key with it');

  const file = path.join(cluster.dir, 'backup');
  const endpoints = ['--endpoints', cluster.endpoints.join(',')];
  t.equal((await runProgram(kvctlBin, [...endpoints, 'snapshot', 'save', file])).code, 0);
  const { stdout } = await runProgram(kvctlBin, ['snapshot', 'status', file, '-o', 'json']);
  t.match(JSON.parse(stdout), { whole: true, keys: versions.size + 1 });
});
