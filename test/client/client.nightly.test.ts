/** @kvd/client against real replicas that are killed, paused, partitioned and restarted. */
import { KvdError } from '@kvd/client';
import { LinkProxy } from '@kvd/processes';
import t from 'tap';
import { KvdClient } from '../../packages/sdk/client/src/client.js';
import { openSocket } from '../../packages/sdk/client/src/connection/link.js';
import { startCluster } from '../support/cluster.js';

/** At this rate, transferring a maximum-size value takes longer than the timeout for a silent replica. */
const LINE_BYTES_PER_S = 400_000;

t.test('a client reads, writes and scans through any replica', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  for (const id of cluster.ids) {
    const kv = await cluster.connect(cluster.address(id));
    const { revision } = await kv.put(`key/${id}`, `value ${id}`);
    t.match(await kv.get(`key/${id}`), { key: `key/${id}`, modRevision: revision, version: 1 });
    t.equal(await kv.count({ prefix: 'key/' }), id);
    await kv.close();
  }
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const keys: string[] = [];
  for await (const entry of kv.scan({ from: 'key/2' })) keys.push(`${entry.key}=${entry.text()}`);
  t.same(keys, ['key/2=value 2', 'key/3=value 3']);
  t.match(await kv.delete({ prefix: 'key/' }), { deleted: 3 });
  await cluster.waitSameState();
});

t.test('a scan of more than a page returns every key once, in order', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const count = 9_000;
  const name = (i: number) => `n/${String(i).padStart(6, '0')}`;
  await Promise.all(Array.from({ length: count }, (_, i) => kv.put(name(i), String(i))));
  let next = 0;
  for await (const entry of kv.scan({ prefix: 'n/' })) if (entry.key === name(next)) next++;
  t.equal(next, count);
  t.equal(await kv.count({ prefix: 'n/' }), count);
});

t.test(
  'a client on a slow network link writes and reads large values, and sends each only once',
  async (t) => {
    const cluster = await startCluster({ replicas: 3 });
    t.teardown(() => cluster.close());
    await cluster.leader();
    const lines = new Map<string, LinkProxy>();
    for (const id of cluster.ids) {
      const address = cluster.address(id);
      const line = await LinkProxy.open(Number(address.split(':')[1]), Math.random, 'all');
      line.set({ type: 'narrow', bytesPerS: LINE_BYTES_PER_S });
      lines.set(address, line);
    }
    t.teardown(() => lines.forEach((line) => line.close()));
    const kv = await KvdClient.connect(
      { endpoints: [...lines.keys()], timeoutMs: 60_000 },
      (address, options, events) => openSocket(lines.get(address)?.address ?? '', options, events),
    );
    t.teardown(() => kv.close());
    const keys = ['large/1', 'large/2', 'large/3'];
    const value = Buffer.alloc(900_000, 'x');
    await Promise.all(keys.map((key) => kv.put(key, value)));
    const sent = [...lines.values()].reduce((sum, { receivedBytes }) => sum + receivedBytes.outbound, 0);
    t.ok(
      sent < 2.5 * keys.length * value.length,
      `${sent} bytes were sent for values of ${keys.length * value.length}`,
    );
    for (const entry of await Promise.all(keys.map((key) => kv.get(key)))) {
      t.strictSame([entry?.version, entry?.value.length], [1, value.length]);
    }
  },
);

t.test('writes succeed while leaders are killed, and each takes effect once', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  let stop = false;
  const counts = new Map<number, number>();
  const write = async (worker: number): Promise<void> => {
    for (let i = 1; !stop; i++) {
      await kv.put(`w/${worker}`, String(i));
      counts.set(worker, i);
    }
  };
  const writers = [1, 2, 3, 4].map(write);
  for (let round = 0; round < 3; round++) {
    const leader = await cluster.leader();
    await cluster.kill(leader);
    const total = () => [...counts.values()].reduce((a, b) => a + b, 0);
    const before = total();
    await cluster.waitFor('writes to go on', () => (total() > before + 100 ? true : undefined));
    await cluster.restart(leader);
  }
  stop = true;
  await Promise.all(writers);
  for (const [worker, count] of counts) {
    const entry = await kv.get(`w/${worker}`);
    t.equal(entry?.text(), String(count), 'the last value');
    t.equal(entry?.version, count, 'each put took effect once');
  }
  await cluster.waitSameState();
});

t.test('a client fails over from a paused leader within seconds', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  await kv.put('a', '0');
  const leader = await cluster.leader();
  cluster.pause(leader);
  await kv.put('a', '1', { timeoutMs: 15_000 });
  t.equal((await kv.get('a'))?.text(), '1');
  cluster.resume(leader);
  t.equal((await kv.get('a'))?.version, 2);
  await cluster.waitSameState();
});

t.test('a watch moves to another replica when its own is partitioned from the others', async (t) => {
  const gates = new Map<number, LinkProxy>();
  for (const id of [1, 2, 3]) gates.set(id, await LinkProxy.open(0, Math.random, 'all'));
  t.teardown(() => gates.forEach((gate) => gate.close()));
  const dialOf = (id: number) =>
    [...gates].filter(([peer]) => peer !== id).map(([peer, { port }]) => `${peer}=127.0.0.1:${port}`);
  const flagsOf = (id: number) => ['--dial', dialOf(id).join(',')];
  const cluster = await startCluster({ replicas: 3, flagsOf, noWait: true });
  t.teardown(() => cluster.close());
  for (const [id, gate] of gates) gate.targetPort = Number(cluster.address(id).split(':')[1]);
  await cluster.waitReady();

  const leader = await cluster.leader();
  const watching = await cluster.connect();
  const others = await cluster.connect(cluster.endpoints.filter((_, i) => i !== leader - 1));
  t.teardown(() => Promise.all([watching.close(), others.close()]));
  const watch = watching.watch({ key: 'key', fromRevision: 1 });
  const events = watch[Symbol.asyncIterator]();
  await others.put('key', 'before');
  t.equal((await events.next()).value?.text(), 'before');
  gates.get(leader)?.set({ type: 'cut' });
  await cluster.waitFor('another leader', async () => {
    const statuses = await cluster.statuses();
    return statuses.some(({ id, role }) => role === 'leader' && id !== leader) || undefined;
  });
  await others.put('key', 'meanwhile');
  t.equal(
    (await events.next()).value?.text(),
    'meanwhile',
    'the watch sees a write that the old leader does not have',
  );
  t.equal((await cluster.status(leader))?.leader, 0, 'the old leader is still cut off');
  watch.close();
});

t.test('without a quorum a put fails with the outcome not-done', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const leader = await cluster.leader();
  const rest = cluster.ids.filter((id) => id !== leader);
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  await kv.put('a', '0');
  await cluster.waitSameState();
  await Promise.all([cluster.kill(leader), cluster.kill(rest[0] ?? 0)]);
  const survivor = rest[1] ?? 0;
  await cluster.waitFor('the survivor to see that it is alone', async () =>
    (await cluster.status(survivor))?.ready === false ? true : undefined,
  );
  const error = await kv.put('a', '1', { timeoutMs: 1_500 }).then(
    () => null,
    (reason: unknown) => reason,
  );
  t.ok(error instanceof KvdError);
  t.match(error, { code: 'KVD_UNAVAILABLE', outcome: 'not-done' });
  t.equal((await kv.get('a', { consistency: 'stale' }))?.text(), '0', 'stale reads need no quorum');
  await cluster.restart(leader);
  t.equal((await kv.get('a', { timeoutMs: 20_000 }))?.version, 1);
});
