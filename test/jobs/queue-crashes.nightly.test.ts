/** Workers that crash, freeze or lose their connection. The workers connect to a follower. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { CLUSTER_VERSION } from '@kvd/store-protocol';
import t, { type Test } from 'tap';
import { root, startCluster } from '../support/cluster.js';

t.setTimeout(300_000);

const cluster = await startCluster({ replicas: 3 });
t.teardown(() => cluster.close());
const follower = cluster.address(((await cluster.leader()) % 3) + 1);
const kv = await cluster.connect(follower);
t.teardown(() => kv.close());
const until = (what: string, holds: () => unknown) =>
  cluster.waitFor(what, async () => ((await holds()) ? true : undefined));
const count = (queue: string, kind: string) => kv.count({ prefix: `kvd/queue/${queue}/${kind}/` });
await until('the cluster version', async () =>
  (await cluster.statuses()).every(({ level }) => level === CLUSTER_VERSION),
);

function startWorker(t: Test, ttlMs: number, queues: readonly string[], started: string[] = []) {
  const script = path.join(root, 'test/jobs/support/crashing-worker.mjs');
  const child = spawn(process.execPath, [script, follower, String(ttlMs), ...queues], {
    stdio: ['ignore', 'pipe', 'ignore'],
  });
  createInterface(child.stdout).on('line', (id) => started.push(id));
  t.teardown(() => child.kill('SIGKILL'));
  return child;
}

t.test('a killed worker is dispatched no jobs while its lease has not yet expired', async (t) => {
  const child = startWorker(t, 3_600_000, ['killed']);
  // Once its first job is done, the worker is known to be polling.
  const queue = kv.queue('killed');
  await queue.result((await queue.add(0)).id);
  child.kill('SIGKILL');
  await until('the worker to be offline', () => count('killed', 'offline'));
  await queue.add(0, { id: 'a' });
  t.match(await queue.get('a'), { state: 'waiting' });
});

t.test('a job that a frozen worker never started keeps its only attempt', async (t) => {
  const child = startWorker(t, 3_000, ['frozen']);
  await until('the worker', () => count('frozen', 'worker'));
  child.kill('SIGSTOP');
  const queue = kv.queue('frozen');
  await queue.add(0, { id: 'a', attempts: 1 });
  await until('its lease to end', async () => (await count('frozen', 'worker')) === 0);
  const worker = queue.work((job) => job.attempt);
  t.equal(await queue.result('a'), 1);
  await worker.close();
  t.equal(await count('frozen', 'started'), 0, 'no worker leaves a key');
});

t.test(
  'a worker that has reconnected gets jobs, though its old connection is reported as closed later',
  async (t) => {
    const queue = kv.queue('back');
    const worker = queue.work(() => 'done');
    await queue.result((await queue.add(0)).id);
    for await (const { key } of kv.scan({ prefix: 'kvd/queue/back/worker/' }))
      await kv.put(key.replace('/worker/', '/offline/'), '');
    t.equal(await queue.result((await queue.add(0)).id), 'done');
    t.equal(await count('back', 'offline'), 0);
    await worker.close();
  },
);

t.test('only the job that crashes the process fails, even alongside jobs of another queue', async (t) => {
  const [pictures, mails] = [
    kv.queue('pictures', { keepMs: 600_000 }),
    kv.queue('mails', { keepMs: 600_000 }),
  ];
  await pictures.add(100, { id: 'bad' });
  for (const id of ['p1', 'p2']) await pictures.add(600, { id });
  await pictures.add(600, { id: 'once', attempts: 1 });
  await mails.add(600, { id: 'mail' });
  const started: string[] = [];
  let isOver = false;
  const supervise = async (): Promise<void> => {
    if (isOver) return;
    await once(startWorker(t, 2_000, ['pictures', 'mails'], started), 'close');
    await supervise();
  };
  void supervise();
  await t.rejects(pictures.result('bad'), { code: 'KVD_JOB_FAILED', message: /crashed/ });
  await t.resolves(
    Promise.all([...['p1', 'p2', 'once'].map((id) => pictures.result(id)), mails.result('mail')]),
  );
  isOver = true;
  t.ok(started.filter((id) => id === 'bad').length >= 3, 'it had all its attempts');
});

t.test('steps over HTTP are stored one by one, and the next attempt gets all of them', async (t) => {
  const post = async (rest: string, body?: string) => {
    const answer = await fetch(`http://${follower}/v1/queues/http${rest}`, {
      method: 'POST',
      ...(body && { body }),
    });
    return {
      status: answer.status,
      json: (await answer.json()) as { claim: string; steps: object; progress: number },
    };
  };
  const deep = (levels: number): string => '['.repeat(levels) + ']'.repeat(levels);
  t.equal((await post('', deep(1_001))).status, 400);
  await post('?id=a&backoff_ms=0', deep(1_000));
  const { claim } = (await post('/take?wait_ms=30000')).json;
  const large = 'x'.repeat(600_000);
  for (const [name, result] of [
    ['one', large],
    ['two', large],
    ['one', 'again'],
  ])
    await post(`/a/step?claim=${claim}&name=${name}`, result);
  await post(`/a/progress?claim=${claim}`, '50');
  t.equal(await count('http', 'step'), 2);
  await post(`/a/fail?claim=${claim}`);
  const { json } = await post('/take?wait_ms=30000');
  t.ok(JSON.stringify(json.steps) === JSON.stringify({ one: large, two: large }));
  t.equal(json.progress, 50);
  t.equal((await kv.queue('http').get('a'))?.text(), deep(1_000));
});
