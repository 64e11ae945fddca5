/** TTLs, stale reads and workflows on real replicas whose clocks are all set forward or backward. */
import type { Job } from '@kvd/client';
import { renameSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { type Test, test } from 'tap';
import { kvctlBin, kvdBin, runProgram, startCluster } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';

const HOUR_MS = 3_600_000;

async function startWithClocks(t: Test, replicas: number) {
  const directory = t.testdir({ offset: '0' });
  const file = path.join(directory, 'offset');
  const program = path.join(directory, 'shifted.mjs');
  writeFileSync(
    program,
    `import { readFileSync } from 'node:fs';
    const now = Date.now;
    Date.now = () => now() + Number(readFileSync(${JSON.stringify(file)}, 'utf8'));
    await import(${JSON.stringify(pathToFileURL(kvdBin).href)});`,
  );
  const cluster = await startCluster({ replicas, programOf: () => program });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const setClocks = (offsetMs: number): void => {
    writeFileSync(`${file}.new`, String(offsetMs));
    renameSync(`${file}.new`, file);
  };
  return { cluster, kv, setClocks };
}

for (const replicas of [1, 3])
  test(`a TTL counts from the new time right after a step, with ${replicas} replicas`, async (t) => {
    const { kv, setClocks } = await startWithClocks(t, replicas);
    for (const offsetMs of [0, 8 * HOUR_MS, -HOUR_MS]) {
      setClocks(offsetMs);
      await kv.put('session', '', { ttlMs: HOUR_MS });
      const leftMs = Number((await kv.get('session'))?.expiresMs) - Date.now() - offsetMs;
      t.ok(Math.abs(leftMs - HOUR_MS) < 60_000, `${leftMs} ms are left at an offset of ${offsetMs} ms`);
    }
  });

test('a replica that restarts alone hides due keys from a stale scan, and returns the others', async (t) => {
  const { cluster, kv, setClocks } = await startWithClocks(t, 3);
  const scan = async (): Promise<string> =>
    (await runProgram(kvctlBin, ['-e', cluster.address(1), 'scan', 'a/', '--consistency', 'stale'])).stdout;
  await kv.put('a/due', '1', { ttlMs: HOUR_MS });
  await kv.put('a/live', '2', { ttlMs: 3 * HOUR_MS });
  await until(async () => (await scan()).includes('a/live'), 'replica 1 to have both keys');
  for (const id of cluster.ids) await cluster.stop(id);
  setClocks(2 * HOUR_MS);
  await cluster.start(1);
  await until(async () => (await scan()) !== '', 'a stale scan');
  t.equal(await scan(), 'a/live\t2\n');
});

test('a workflow receives a backlog of signals in order, although each has an earlier time', async (t) => {
  const { kv, setClocks } = await startWithClocks(t, 1);
  const queue = kv.queue('votes');
  const votes = ['yes', 'yes', 'no', 'yes', 'no', 'no'];
  await queue.add(null, { id: 'a' });
  for (const [index, vote] of votes.entries()) {
    await queue.signal('a', vote, vote);
    setClocks(-(index + 1) * HOUR_MS);
  }
  const worker = queue.workflow(async (job) => {
    const received: unknown[] = [];
    const listen = (name: string) => async (job: Job) => {
      for (;;) received.push(await job.waitFor(name));
    };
    const { key } = await job.race({
      no: listen('no'),
      yes: listen('yes'),
      closed: (job) => job.sleep('deadline', 1),
    });
    return [...received, key];
  });
  const received = await queue.result('a', { timeoutMs: 60_000 });
  await worker.close();
  t.same(received, [...votes, 'closed']);
});
