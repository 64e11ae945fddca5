/** The manual's guarantees for job queues in edge cases, tested through a follower. */
import { spawn, spawnSync } from 'node:child_process';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Job, op } from '@kvd/client';
import t from 'tap';
import { root, runProgram, startCluster } from '../support/cluster.js';

t.setTimeout(200_000);

const cluster = await startCluster({ replicas: 3 });
t.teardown(() => cluster.close());
const follower = cluster.address(((await cluster.leader()) % 3) + 1);
const kv = await cluster.connect(follower);
t.teardown(() => kv.close());
const until = (what: string, holds: () => unknown) =>
  cluster.waitFor(what, async () => ((await holds()) ? true : undefined));
await until('the level', () =>
  kv
    .queue('q')
    .resume()
    .then(
      () => true,
      () => false,
    ),
);

async function post(rest: string, options: RequestInit = {}) {
  const answer = await fetch(`http://${follower}/v1/queues/${rest}`, { method: 'POST', ...options });
  const json = JSON.parse((await answer.text()) || '{}') as { readonly id?: string; readonly claim?: string };
  return { status: answer.status, ...json };
}
const workersOf = (queue: string) => kv.count({ prefix: `kvd/queue/${queue}/worker/` });

t.test('an idle worker waits in a long poll instead of polling repeatedly', async (t) => {
  const queue = kv.queue('idle');
  let questions = 0;
  // Bracket access to the private member makes the compiler check its name.
  const query: (...args: unknown[]) => unknown = queue['queryJobs'];
  (queue['queryJobs'] as unknown) = (...args: unknown[]) => ((questions += 1), query(...args));
  const worker = queue.work(() => undefined);
  await until('the worker', () => workersOf('idle'));
  for (let i = 0; i < 30; i += 1) await kv.put('other', '');
  t.ok(questions <= 4, `${questions} questions`);
  await worker.close();
});

t.test('a job id can be reused after keepMs, and a job reports its timestamps', async (t) => {
  const queue = kv.queue('kept', { keepMs: 1_500 });
  const worker = queue.work(() => 'sent');
  await queue.add(1, { id: 'a' });
  t.equal(await queue.result('a'), 'sent');
  const { addedMs = 0, startMs = 0, endMs = 0 } = (await queue.get('a')) ?? {};
  t.ok(addedMs > 0 && addedMs <= startMs && startMs <= endMs, `${addedMs} ${startMs} ${endMs}`);
  await worker.close();
  await until('the id', async () => (await queue.add(2, { id: 'a' })).added);
  const keptMs = ((await queue.get('a'))?.addedMs ?? 0) - endMs;
  t.ok(keptMs >= 1_500 && keptMs < 50_000, `${keptMs} ms, though its result would be known for a minute`);
});

t.test('result() rejects for a deleted job instead of reporting it as done', async (t) => {
  const queue = kv.queue('deleted');
  await queue.add(1, { id: 'a' });
  await kv.delete('kvd/queue/deleted/job/a');
  await t.rejects(queue.result('a'), { code: 'KVD_JOB_FAILED', message: /cancelled/ });
});

t.test(
  'registering a schedule again, as a program does at each start, keeps its next run time',
  async (t) => {
    const queue = kv.queue('again');
    await queue.schedule('s', { everyMs: 3_600_000 }, 1);
    const [first] = await queue.schedules();
    await queue.schedule('s', { everyMs: 3_600_000 }, 2);
    await fetch(`http://${follower}/v1/schedules/again/s?every_ms=3600000`, { method: 'PUT', body: '3' });
    t.same(await queue.schedules(), [{ ...first, data: 3 }]);
    for (const wrong of [
      { everyMs: 2 ** 53 - 1 },
      { cron: '0 7 * * *', timeZone: 'Mars' },
      { cron: '0 0 31 2 *' },
    ])
      await t.rejects(queue.schedule('s', wrong, 4), { code: 'KVD_BAD_REQUEST' });
  },
);

t.test('a schedule accumulates only one waiting job while its queue is paused', async (t) => {
  const queue = kv.queue('paused');
  await queue.pause();
  await queue.schedule('s', { everyMs: 20 }, null);
  await until('many times', async () => ((await kv.get('kvd/queue/paused/schedule/s'))?.version ?? 0) > 8);
  t.match(await queue.status(), { waiting: 1 });
  await queue.unschedule('s');
});

t.test('manually written queue keys that no command can encode do not stop the leader', async (t) => {
  const long = 'x'.repeat(2_000);
  await kv.put('kvd/queue/hand/schedule/huge', `{"everyMs":${2 ** 53 - 1}}`);
  await kv.put('kvd/queue/hand/schedule/early', '{"everyMs":100000,"nextMs":-5}');
  await kv.put(`kvd/queue/hand/schedule/${long}`, '{"everyMs":10}');
  await kv.put(`kvd/queue/${long}/later/${'1'.padStart(16, '0')}-${'1'.padStart(16, '0')}`, 'a');
  const queue = kv.queue('hand');
  await queue.add(1, { id: 'a', delayMs: 300 });
  const worker = queue.work(() => 'done');
  t.equal(await queue.result('a'), 'done');
  await worker.close();
});

t.test('a worker keeps working when all keys of its queue are deleted', async (t) => {
  const queue = kv.queue('purged');
  const worker = queue.work(() => 'done');
  await until('the worker', () => workersOf('purged'));
  await kv.delete({ prefix: 'kvd/queue/purged/' });
  await queue.add(1, { id: 'a' });
  t.equal(await queue.result('a', { timeoutMs: 20_000 }), 'done');
  await worker.close();
});

t.test('running handlers never exceed the concurrency, even if they continue after finish()', async (t) => {
  const queue = kv.queue('narrow');
  let [running, most] = [0, 0];
  const worker = queue.work(async (job) => {
    most = Math.max(most, (running += 1));
    await job.finish();
    await kv.put('other', '');
    running -= 1;
  });
  await Promise.all(['a', 'b', 'c'].map((id) => queue.add(1, { id })));
  await queue.result('c');
  await worker.close();
  t.equal(most, 1);
});

t.test("a canceled job's signal is aborted, even if a new job reuses its id immediately", async (t) => {
  const queue = kv.queue<number>('twins');
  const begun: Job<number>[] = [];
  const worker = queue.work((job) => (begun.push(job) === 1 ? new Promise(() => undefined) : job.data));
  await queue.add(1, { id: 'a' });
  await until('the job', () => begun.length);
  await Promise.all([
    kv.delete('kvd/queue/twins/job/a'),
    kv
      .txn()
      .then(op.enqueue('twins', 2, { id: 'a' }))
      .commit(),
  ]);
  t.equal(await queue.result('a'), 2);
  t.match(begun[0]?.signal.reason, { code: 'KVD_LOCK_LOST' });
  await t.rejects(begun[0]?.step('late', () => t.fail('no step begins any more')) as Promise<unknown>);
  await worker.close();
});

t.test(
  'a step returns the same value in each attempt, and a result that is not JSON causes a warning',
  async (t) => {
    const queue = kv.queue('steps');
    const seen: unknown[] = [];
    const worker = queue.work(async (job) => {
      await job.step('date', () => Promise.reject(new Error('not now'))).catch(() => undefined);
      if (seen.push(await job.step('date', () => new Date(0))) === 1) throw new Error('again');
      return new Map();
    });
    const warned = once(process, 'warning');
    await queue.add(1, { id: 'a', backoffMs: 0, attemptTimeoutMs: 300 * 86_400_000 });
    t.match(await warned, [{ message: /its result is not kept.*Map/ }]);
    t.strictSame(seen, ['1970-01-01T00:00:00.000Z', '1970-01-01T00:00:00.000Z']);
    await worker.close();
  },
);

t.test('workers over HTTP', async (t) => {
  const queue = kv.queue('http');
  const late = post('http/take?wait_ms=60000&ttl_ms=3000');
  await until('the worker', () => workersOf('http'));
  // The case under test: the long poll lasts longer than the TTL.
  await sleep(4_000);
  for (const id of ['a', 'b']) await queue.add(1, { id });
  const { id, claim } = await late;
  t.equal(id, 'a');
  t.equal((await post('http/a/b', { method: 'DELETE' })).status, 404, 'an id has no slash in a path');
  t.equal((await post('http/a', { method: 'DELETE' })).status, 200);
  t.equal((await post(`http/a/finish?claim=${claim}`)).status, 409);
  t.match(await queue.get('b'), { state: 'waiting', attempt: 0 }, 'who lost his job gets no other one');
  await queue.cancel('b');

  const gone = new AbortController();
  const left = post('left/take?wait_ms=60000', { signal: gone.signal }).catch(() => undefined);
  await until('the worker', () => workersOf('left'));
  gone.abort();
  await left;
  await until('the end of the worker', async () => (await workersOf('left')) === 0);

  await queue.add(1, { id: 'order', backoffMs: 0 });
  const first = `claim=${(await post('http/take')).claim}`;
  await post(`http/order/step?${first}&name=charge`, { body: '12345678901234567891' });
  await post(`http/order/progress?${first}`, { body: '50' });
  for (const name of ['charge', 'pack'])
    await post(`http/order/step?${first}&name=${name}`, { body: 'late' });
  await post(`http/order/fail?${first}`);
  const second = await (await fetch(`http://${follower}/v1/queues/http/take`, { method: 'POST' })).text();
  t.match(second, /"progress":50,.*"steps":{"charge":12345678901234567891,"pack":"late"}/);
  await queue.cancel('order');

  await queue.add(1, { id: 'slow', attempts: 1, attemptTimeoutMs: 200 });
  const slow = await post('http/take');
  await until(
    'its time',
    async () => (await post(`http/slow/keep-alive?claim=${slow.claim}`)).status === 409,
  );
  t.match(await queue.get('slow'), { state: 'failed', error: /longer than 200 ms/ });
  t.match(await post('http/retry'), { retried: 1 });
});

t.test('the examples of the manual', async (t) => {
  const example = (name: string): string => path.join(root, 'packages/sdk/client/examples', name);
  const endpoints = cluster.endpoints.join();
  const start = (program: string, name: string, ...args: readonly string[]) => {
    const child = spawn(program, [example(name), endpoints, ...args], {
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    t.teardown(() => child.kill('SIGKILL'));
    return child;
  };

  await t.test('each scheduled time runs one job, on one of three machines', async (t) => {
    const times: string[] = [];
    const machines = [1, 2, 3].map(() => start(process.execPath, 'every-minute.mjs', '* * * * * *'));
    for (const { stdout } of machines)
      createInterface({ input: stdout }).on('line', (line) => times.push(line.split(' ')[0] ?? ''));
    await until('three times', async () => times.length >= 3 && (await workersOf('chores')) === 3);
    t.equal(new Set(times).size, times.length, times.join(' '));
    for (const machine of machines) machine.kill('SIGKILL');
    await kv.queue('chores').unschedule('tidy-up');
  });

  await t.test('an order completes although its worker is killed in each of its five steps', async (t) => {
    const { code, stdout } = await runProgram(example('order-steps.mjs'), [endpoints]);
    t.equal(code, 0);
    t.match(
      stdout,
      /^(a worker was killed in \w+\n){5}reserve done, charge done, pack done, ship done, mail done\n$/,
    );
    // Each service was called by the worker that was killed in that step, and by the next worker. On a busy machine a
    // lease may also expire.
    let calls = 0;
    for await (const { version } of kv.scan({ prefix: 'services/' })) calls += version;
    t.ok(calls >= 10 && calls < 15, `${calls} calls; 20 without steps`);
  });

  const skip = spawnSync('python3', ['--version']).status !== 0 && 'there is no python3';
  await t.test('a worker in Python', { skip }, async (t) => {
    start('python3', 'worker.py');
    const queue = kv.queue('words');
    await queue.add({ text: 'count these words' }, { id: 'a/1' });
    await queue.add({}, { id: 'b', attempts: 1 });
    t.same(await queue.result('a/1'), { words: 3 });
    await t.rejects(queue.result('b'), { code: 'KVD_JOB_FAILED', message: /KeyError/ });
  });
});
