/** Jobs are never lost, and each is finished once, even if workers or replicas crash. */
import { once } from 'node:events';
import { connect, type Job, op } from '@kvd/client';
import t from 'tap';
import { type ClientProgram, startClientTestBed } from '../support/client-programs.js';
import { jsonLines, kvctlBin, runProgram, startCluster } from '../support/cluster.js';

const TTL_MS = 1_000;
const JOBS = 80;

t.setTimeout(280_000);

t.test(
  'each job is finished once while workers are killed and paused, and the leader is killed',
  async (t) => {
    const { random, cluster, kv, run } = await startClientTestBed(t);
    const queue = kv.queue('orders');
    const start = async (): Promise<ClientProgram> => {
      const child = run('jobs/support/worker.mjs', 'orders', String(TTL_MS));
      await once(child.stdout, 'data');
      return child;
    };
    const done = await kv.mirror({ prefix: 'done/' });
    const untilDone = async (count: number): Promise<void> => {
      const changes = done.changes();
      while (done.size < count) await changes.next();
      await changes.return?.();
    };
    const [killed, paused, alive] = await Promise.all([start(), start(), start()]);
    const add = (index: number) =>
      queue.add(
        { takesMs: Math.floor(random() * 40) },
        // On a busy machine, healthy workers also lose their short leases. Each loss costs an attempt.
        { id: `order-${index}`, delayMs: random() < 0.2 ? 300 : 0, attempts: 1_000, backoffMs: 1, keepMs: 0 },
      );
    await Promise.all(Array.from({ length: JOBS / 2 }, (_, index) => add(index)));
    await untilDone(5);
    killed?.kill('SIGKILL');
    paused?.kill('SIGSTOP');
    const leader = await cluster.leader();
    await cluster.kill(leader);
    await Promise.all(Array.from({ length: JOBS / 2 }, (_, index) => add(JOBS / 2 + index)));
    await untilDone(JOBS - 10);
    paused?.kill('SIGCONT');
    await cluster.restart(leader);
    await untilDone(JOBS);
    for (const child of [paused, alive]) {
      child?.stdin?.end();
      if (child && child.exitCode === null) await once(child, 'exit');
    }
    await done.sync();
    t.equal(done.size, JOBS);
    for (const { key, text } of [...done.entries()].map((entry) => ({ key: entry.key, text: entry.text() })))
      t.equal(text, '1', `${key} is finished once`);
    t.same(await queue.status(), { waiting: 0, delayed: 0, running: 0, suspended: 0, failed: 0 });
    const left: string[] = [];
    for await (const { key } of kv.scan({ prefix: 'kvd/queue/orders/' })) left.push(key);
    t.same(left, [], 'nothing is left behind');
  },
);

t.test('job lifecycle: add, finish, fail, retry, drop, and requeue when the worker closes', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await connect({ endpoints: cluster.address(1) });
  t.teardown(() => kv.close());
  const queue = kv.queue<{ readonly n: number }>('q');
  t.same(await queue.add({ n: 1 }, { id: 'a', attempts: 2, backoffMs: 10 }), { id: 'a', added: true });
  t.same(await queue.add({ n: 9 }, { id: 'a' }), { id: 'a', added: false }, 'there is one already');
  const { id } = await queue.add({ n: 2 });
  await queue.add({ n: 3 }, { delayMs: 3_600_000 });
  t.same(await queue.status(), { waiting: 2, delayed: 1, running: 0, suspended: 0, failed: 0 });

  const began: [string, number, number][] = [];
  const handle = async (job: Job<{ readonly n: number }>): Promise<void> => {
    began.push([job.id, job.data.n, job.attempt]);
    if (job.id === 'a') throw new Error('no such address');
    const results = await job.finish(op.put('sent', 'yes'));
    t.same(results, [{ type: 'put' }]);
    await t.rejects(job.finish(), { code: 'KVD_BAD_REQUEST' }, 'a job ends once');
  };
  const worker = queue.work(handle);
  const mirror = await kv.mirror({ prefix: 'kvd/queue/q/failed/' });
  const failures = mirror.changes();
  while (mirror.size === 0) await failures.next();
  const sent = await kv.mirror({ prefix: 'sent' });
  const sendings = sent.changes();
  while (sent.size === 0) await sendings.next();
  t.same(
    began.toSorted(([, n, attempt], [, m, other]) => n - m || attempt - other),
    [
      ['a', 1, 1],
      ['a', 1, 2],
      [id, 2, 1],
    ],
  );
  t.same(await queue.status(), { waiting: 0, delayed: 1, running: 0, suspended: 0, failed: 1 });
  for await (const job of queue.failed())
    t.match(job, { id: 'a', data: { n: 1 }, attempts: 2, error: /no such address/ });
  await queue.retry('a');
  await t.rejects(queue.retry('a'), { code: 'KVD_NOT_FOUND' });
  while (mirror.size === 0) await failures.next();
  t.same(began.slice(3), [
    ['a', 1, 1],
    ['a', 1, 2],
  ]);
  await queue.drop('a');
  await worker.close();
  t.same(await queue.add({ n: 1 }, { id: 'a' }), { id: 'a', added: true }, 'the id is free again');

  let stuck: (job: Job<{ readonly n: number }>) => void = () => {};
  const begun = new Promise<Job<{ readonly n: number }>>((resolve) => {
    stuck = resolve;
  });
  const other = queue.work((job) => {
    stuck(job);
    return new Promise(() => {});
  });
  const job = await begun;
  t.match(await queue.status(), { running: 1 });
  await other.close({ timeoutMs: 1 });
  t.match(job.signal.reason, { code: 'KVD_CLOSED' });
  t.same(
    await queue.status(),
    { waiting: 1, delayed: 1, running: 0, suspended: 0, failed: 0 },
    'it is given back',
  );
  t.throws(() => kv.queue(''), { code: 'KVD_BAD_REQUEST' });
});

t.test('jobs can be large, and handlers can throw values that are not errors', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await connect({ endpoints: cluster.address(1) });
  t.teardown(() => kv.close());
  const queue = kv.queue<string>('q');
  const data = 'x'.repeat(70_000);
  const thrown = ['text', { code: 5 }, Object.create(null), undefined];
  await Promise.all(thrown.map((_, i) => queue.add(data, { id: `${i}`, attempts: 1 })));
  const failed = await kv.mirror({ prefix: 'kvd/queue/q/failed/' });
  const failures = failed.changes();
  const worker = queue.work(
    (job) => {
      t.equal(job.data, data);
      throw thrown[Number(job.id)];
    },
    { concurrency: 3 },
  );
  while (failed.size < thrown.length) await failures.next();
  const errors: string[] = [];
  for await (const { error } of queue.failed()) errors.push(error);
  t.match(errors, ['text', '{ code: 5 }', /null prototype/, 'undefined']);
  await worker.close();
  t.throws(() => queue.work(() => {}, { ttlMs: 99 }), { code: 'KVD_BAD_REQUEST', message: /ttlMs/ });
});

t.test('a job is requeued even if another job has taken its position', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await connect({ endpoints: cluster.address(1) });
  t.teardown(() => kv.close());
  const queue = kv.queue<string>('q');
  // Write the keys as `kvctl load` would: one job has failed, and the other job's worker is gone.
  const record = (data: string): string => JSON.stringify({ data, attempts: 3, backoffMs: 0 });
  for (const id of ['failed', 'running']) await kv.put(`kvd/queue/q/job/${id}`, record(id));
  await kv.put('kvd/queue/q/failed/failed', '{"error":"","failedMs":1,"place":2}');
  await kv.put('kvd/queue/q/running/running', '{"worker":"gone","place":3}');
  for (const data of ['1', '2', '3', '4']) await queue.add(data);
  await queue.retry('failed');
  t.same(await queue.status(), { waiting: 6, delayed: 0, running: 0, suspended: 0, failed: 0 });
  const done: string[] = [];
  let release = (): void => undefined;
  const all = new Promise<void>((resolve) => {
    release = resolve;
  });
  const worker = queue.work(async (job) => {
    if (job.data === '1' && job.attempt === 1 && !done.includes('released')) {
      await kv.put('kvd/queue/q/job/x', record('x'));
      await kv.put(`kvd/queue/q/ready/${'1'.padStart(16, '0')}`, 'x');
      done.push('released');
      await job.release();
      return;
    }
    done.push(job.data);
    if (done.length === 8) release();
  });
  await all;
  await worker.close();
  t.same(done.toSorted(), ['1', '2', '3', '4', 'failed', 'released', 'running', 'x']);
});

t.test('kvctl queue', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kvctl = async (...words: readonly string[]) => {
    const { code, stdout } = await runProgram(kvctlBin, [
      'queue',
      ...words,
      '-e',
      cluster.address(1),
      '-o',
      'json',
    ]);
    return { code, lines: stdout.startsWith('{') ? jsonLines({ stdout }) : stdout };
  };
  // The numbers exceed JavaScript's precision and range, and the JSON spans two lines.
  const data = '{"to": 1234567890123456789,\n"most":1e400}';
  const add = ['add', 'mails', data, '--id', 'a', '--attempts', '1', '--backoff', '0'];
  t.match(await kvctl(...add), { code: 0, lines: [{ id: 'a', added: true }] });
  t.match(await kvctl(...add), { code: 1 }, 'there is one');
  await kvctl('add', 'mails', 'a text', '--id', 'b', '--delay', '1');
  await kvctl('add', 'mails', 'later', '--delay', '3600');
  t.match(await kvctl('status', 'mails'), { lines: [{ running: 0, failed: 0 }] });
  const address = ['-e', cluster.address(1)];
  const options = ['--concurrency', '2', '--ttl', '5', ...address];
  const work = (limit: string, script: string) =>
    runProgram(kvctlBin, ['queue', 'work', 'mails', '--limit', limit, ...options, '--', 'sh', '-c', script]);
  const { code, stdout } = await work('2', 'cat; test $KVD_JOB_ID = b');
  t.equal(code, 0);
  t.same(stdout.trimEnd().split('\n').toSorted(), ['a text', data.replace('\n', ' ')]);
  const { stdout: failed } = await runProgram(kvctlBin, [
    'queue',
    'failed',
    'mails',
    '-o',
    'json',
    ...address,
  ]);
  t.match(failed, `"id":"a","data":${data.replace('\n', ' ')},`);
  t.match(jsonLines({ stdout: failed }), [{ id: 'a', error: /sh exited with 1/ }]);
  t.match(await kvctl('retry', 'mails', 'a'), { code: 0 });
  t.match(
    (await runProgram(kvctlBin, ['get', 'kvd/queue/mails/job/a', ...address])).stdout,
    `{"data":${data},`,
  );
  t.match(await work('1', 'echo again: $KVD_JOB_ATTEMPT'), { stdout: 'again: 1\n' });
  t.match(await kvctl('drop', 'mails', 'a'), { code: 0 }, 'the id of a completed job is kept');
  t.match(await kvctl('drop', 'mails', 'a'), { code: 1 });
  t.match(await kvctl('work', 'mails'), { code: 2 });

  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const queue = kv.queue('more');
  const shown = async (...words: readonly string[]) =>
    (await runProgram(kvctlBin, ['queue', ...words, ...address])).stdout;
  const recordOf = async (key: string): Promise<unknown> =>
    JSON.parse((await kv.get(`kvd/queue/more/${key}`))?.text() ?? 'null');
  await kvctl('pause', 'more');
  await kvctl('limit', 'more', '100/0.5');
  t.match(await shown('status', 'more'), /failed\t0\npaused\tyes\nlimit\t100\/0.5\n$/);
  await kvctl('add', 'more', '1', '--id', 'low', '--priority', '-3', '--attempts', '1');
  const terms = ['--priority', '2', '--attempt-timeout', '90.5', '--keep', '60', '--attempts', '1'];
  await kvctl('add', 'more', '12345678901234567890', '--id', 'high', ...terms);
  t.match(await recordOf('job/high'), { attemptTimeoutMs: 90_500, keepMs: 60_000 });
  t.equal(
    await shown('list', 'more'),
    'high\twaiting\t0/1\t-\t12345678901234567890\nlow\twaiting\t0/1\t-\t1\n',
  );
  const worker = queue.work(
    async (job) => {
      await job.setProgress(50);
      throw new Error('no paper');
    },
    { onFailed: () => undefined },
  );
  await kvctl('resume', 'more');
  await t.rejects(queue.result('low'), { code: 'KVD_JOB_FAILED' });
  await worker.close();
  t.match(await kvctl('list', 'more', '--state', 'failed'), {
    lines: [{ id: 'high', state: 'failed', attempt: 1, progress: 50, error: /no paper/ }, { id: 'low' }],
  });
  t.match(
    await shown('show', 'more', 'high'),
    /data\t12345678901234567890\n[^]*progress\t50\n[^]*\nend\t20\d\d-/,
  );
  t.match(await kvctl('retry', 'more'), { code: 2 });
  t.match(await kvctl('retry', 'more', '--all'), { code: 0, lines: [{ retried: 2 }] });
  t.match(await kvctl('cancel', 'more', 'low', '--reason', 'too late'), { code: 0 });
  await t.rejects(queue.result('low'), { code: 'KVD_JOB_FAILED', message: /cancelled: too late/ });
  for (const command of ['cancel', 'show', 'unschedule'])
    t.match(await kvctl(command, 'more', 'low'), { code: 1 });
  t.match(await kvctl('limit', 'more', '10'), { code: 2 });
  await kvctl('limit', 'more', 'none');
  t.same(await queue.settings(), { paused: false, limit: null });

  const daily = { id: 's', cron: '0 7 * * *', timeZone: 'Asia/Tokyo', data: { to: 'all' } };
  const when = [daily.cron, '{"to":"all"}', '--time-zone', daily.timeZone];
  t.match(await kvctl('schedule', 'more', 's', ...when, '--backoff', '2', ...terms), {
    code: 0,
    lines: [daily],
  });
  t.match(await recordOf('schedule/s'), {
    attempts: 1,
    backoffMs: 2_000,
    priority: 2,
    attemptTimeoutMs: 90_500,
    keepMs: 60_000,
  });
  await kvctl('schedule', 'more', 't', '900s', 'text');
  t.match(
    await shown('schedules', 'more'),
    /^s\t0 7 \* \* \* \(Asia\/Tokyo\)\t\S+T22:00:00.000Z\t.*\nt\t900s\t/,
  );
  t.match(await kvctl('unschedule', 'more', 't'), { code: 0 });
  t.match(await kvctl('schedule', 'more', 's', 'at seven', '1'), { code: 4 });
  t.match(await queue.schedules(), [daily], 'a wrong line replaces nothing');
});

t.test('malformed, manually written queue keys do not stop a worker', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await connect({ endpoints: cluster.address(1) });
  t.teardown(() => kv.close());
  await kv.put('kvd/queue/mails/running/text', 'no record');
  await kv.put('kvd/queue/mails/running/empty', '{}');
  const queue = kv.queue<number>('mails');
  const done: number[] = [];
  const worker = queue.work(({ data }) => done.push(data));
  worker.signal.addEventListener('abort', () => t.fail(String(worker.signal.reason)));
  await queue.add(1);
  await cluster.waitFor('the job', async () => (done.length === 1 ? true : undefined));
  // Every worker inspects the running jobs.
  await queue.work(({ data }) => done.push(data)).close();
  await queue.add(2);
  await cluster.waitFor('the next job', async () => (done.length === 2 ? true : undefined));
});

t.test('standard job queue features', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await connect({ endpoints: cluster.address(1) });
  t.teardown(() => kv.close());
  const queue = kv.queue<unknown>('q');
  const begun: string[] = [];

  await t.test(
    'jobs run by priority, highest first, then in the order in which they were added',
    async (t) => {
      for (const [id, priority] of Object.entries({ a: 0, b: 5, c: 0, d: -5, e: 5 }))
        await queue.add(id, { id, priority });
      const states: string[] = [];
      for await (const { id } of queue.jobs({ state: 'waiting' })) states.push(id);
      t.same(states, ['b', 'e', 'a', 'c', 'd']);
      const worker = queue.work(({ id }) => void begun.push(id));
      await queue.result('d');
      await worker.close();
      t.same(begun, ['b', 'e', 'a', 'c', 'd']);
    },
  );

  await t.test("a kept job's id cannot be reused, and a step runs only once across attempts", async (t) => {
    let charged = 0;
    const worker = queue.work(async (job) => {
      const receipt = await job.step('charge', () => ({ number: ++charged }));
      await job.setProgress({ percent: 50 });
      if (job.attempt === 1) throw new Error('the mail server is away');
      return receipt;
    });
    await queue.add({ to: 'ann' }, { id: 'order', keepMs: 60_000, backoffMs: 1 });
    t.same(await queue.result('order'), { number: 1 });
    await queue.add(1, { id: 'later', delayMs: 60_000 });
    const late = { code: 'KVD_TIMEOUT', message: /'later' has not finished after 300 ms/ };
    await t.rejects(queue.result('later', { timeoutMs: 300 }), late);
    t.equal(await queue.cancel('later'), true);
    t.equal(charged, 1);
    t.same(await queue.add({ to: 'ann' }, { id: 'order' }), { id: 'order', added: false });
    const view = { state: 'done', data: { to: 'ann' }, attempt: 2, attempts: 3, progress: { percent: 50 } };
    t.match(await queue.get('order'), { ...view, result: { number: 1 } });
    await worker.close();
  });

  await t.test("a running job's signal is aborted when it is canceled, and it cannot finish", async (t) => {
    await queue.add(1, { id: 'long' });
    const outcome = new Promise((resolve) => {
      const worker = queue.work(async (job) => {
        await queue.cancel('long');
        if (!job.signal.aborted) await once(job.signal, 'abort');
        resolve(await job.finish(op.put('never', '')).catch((error: unknown) => error));
        void worker.close();
      });
    });
    t.match(await outcome, { code: 'KVD_LOCK_LOST' });
    t.equal(await kv.get('never'), undefined);
    await t.rejects(queue.result('long'), { code: 'KVD_JOB_FAILED', message: /cancelled/ });
    t.equal(await queue.cancel('long'), false);
    await t.rejects(queue.result('nobody'), { code: 'KVD_NOT_FOUND' });
  });

  await t.test(
    'a handler that never returns fails after the attempt timeout, and failures go to onFailed or a process warning',
    async (t) => {
      const failure = new Promise((resolve) => {
        const worker = queue.work(() => new Promise(() => undefined), {
          onFailed: (job, error) => {
            resolve({ id: job.id, error });
            void worker.close();
          },
        });
      });
      await queue.add(1, { id: 'stuck', attempts: 1, attemptTimeoutMs: 50 });
      t.match(await failure, { id: 'stuck', error: { code: 'KVD_TIMEOUT' } });
      await queue.drop('stuck');
      const worker = queue.work(() => {
        throw new Error('nobody listens');
      });
      const warned = once(process, 'warning');
      await queue.add(1, { id: 'quiet', attempts: 1 });
      t.match(await warned, [{ code: 'KVD_JOB_FAILED', message: /'quiet'.*nobody listens/ }]);
      await worker.close();
    },
  );

  await t.test('pause, resume and a rate limit apply to all workers', async (t) => {
    const times: number[] = [];
    const work = () => queue.work(() => void times.push(performance.now()), { concurrency: 5 });
    const workers = [work(), work()];
    await queue.setLimit({ jobs: 2, perMs: 400 });
    await queue.pause();
    for (const id of ['1', '2', '3', '4', '5']) await queue.add(id, { id });
    t.match(await queue.settings(), { paused: true, limit: { jobs: 2, perMs: 400 } });
    t.match(await queue.status(), { waiting: 5, running: 0 });
    await queue.resume();
    await queue.result('5');
    t.ok((times[4] ?? 0) - (times[0] ?? 0) >= 700, `five jobs took ${(times[4] ?? 0) - (times[0] ?? 0)} ms`);
    await queue.setLimit(null);
    await Promise.all(workers.map((worker) => worker.close()));
  });

  await t.test('schedules', async (t) => {
    await queue.schedule('often', { everyMs: 50 }, { n: 1 });
    await queue.schedule('daily', { cron: '0 7 * * 1-5', timeZone: 'Europe/Berlin' }, 'x');
    const [daily, often] = await queue.schedules();
    t.match(
      [daily, often],
      [
        { id: 'daily', cron: '0 7 * * 1-5', data: 'x' },
        { everyMs: 50, data: { n: 1 } },
      ],
    );
    t.equal(new Date(daily?.nextMs ?? 0).toLocaleTimeString('de', { timeZone: 'Europe/Berlin' }), '07:00:00');
    const ids = new Set<string>();
    await new Promise<void>((resolve) => {
      const worker = queue.work(({ id, data }) => {
        t.same(data, { n: 1 });
        t.notOk(ids.has(id), 'once for each time');
        if (ids.add(id).size < 4) return;
        void worker.close();
        resolve();
      });
    });
    t.equal(await queue.unschedule('often'), true);
    t.equal(await queue.unschedule('often'), false);
    await t.rejects(queue.schedule('never', { cron: '61 * * * *' }, 1), { code: 'KVD_BAD_REQUEST' });
    t.equal((await queue.schedules()).length, 1, 'it is not there');
  });

  await t.test(
    'calls in the style of other queue libraries are rejected with a hint at the correct form',
    async (t) => {
      const form = { code: 'KVD_BAD_REQUEST', message: /kv\.queue\('mail'\)\.add\(\{ … \}\)/ };
      await t.rejects(queue.add('mail', { to: 'ann' } as object), form);
      await t.rejects(queue.add({ to: 'ann' }, { delay: 5 } as object), {
        message: /no option 'delay'.*delayMs/,
      });
    },
  );
});

t.test('programs without the client add and process jobs over HTTP', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  // Send the requests to a follower, which forwards them to the leader.
  const leader = await cluster.leader();
  const url = `http://${cluster.address((leader % 3) + 1)}/v1`;
  const ask = async (method: string, path: string, body?: string) => {
    const answer = await fetch(url + path, { method, ...(body !== undefined && { body }) });
    return { status: answer.status, text: (await answer.text()).trim() };
  };
  const take = async (wait = '') => {
    const { text } = await ask('POST', `/queues/q/take${wait}`);
    return JSON.parse(text) as { readonly id: string; readonly claim: string };
  };
  const data = '{"user":1234567890123456789}';
  await cluster.waitFor('the level', async () =>
    (await ask('POST', '/queues/q?id=a&priority=1&keep_ms=60000', data)).status === 200 ? true : undefined,
  );
  t.match(await ask('POST', '/queues/q?id=a', '1'), { status: 200, text: '{"id":"a","added":false}' });
  await ask('POST', '/queues/q?id=b&attempts=1', 'a text');
  t.match(
    (await ask('GET', '/queues/q?state=waiting')).text,
    /^\{"id":"a".*1234567890123456789.*\n\{"id":"b"/,
  );

  const first = await take();
  t.equal(first.id, 'a', 'the higher priority');
  t.equal((await ask('POST', `/queues/q/a/progress?claim=${first.claim}`, '50')).status, 200);
  t.match((await ask('GET', '/queues/q/a')).text, /"state":"running".*"progress":50/);
  t.equal((await ask('POST', '/queues/q/a/finish?claim=1.2')).status, 409, 'not by somebody else');
  const ended = ask('GET', '/queues/q/a?wait_ms=20000');
  t.equal((await ask('POST', `/queues/q/a/finish?claim=${first.claim}`, '{"ok":true}')).status, 200);
  t.match((await ended).text, /"state":"done".*"result":\{"ok":true\}/);

  const second = await take();
  await ask('POST', `/queues/q/b/fail?claim=${second.claim}`, 'no paper');
  t.match((await ask('GET', '/queues/q?state=failed')).text, /"id":"b".*"data":"a text".*"error":"no paper"/);
  t.equal((await ask('POST', '/queues/q/take')).status, 204);
  const waiting = take('?wait_ms=20000&ttl_ms=1000');
  await ask('POST', '/queues/q/b/retry');
  const lost = await waiting;
  t.equal(lost.id, 'b', 'who waits gets it');
  await cluster.waitFor('its only attempt is over when its worker is gone', async () => {
    t.equal((await ask('POST', '/queues/q/take?wait_ms=300')).status, 204);
    return (
      (await ask('GET', '/queues/q/b')).text.includes('the worker of the last attempt is gone') || undefined
    );
  });
  t.equal((await ask('POST', `/queues/q/b/finish?claim=${lost.claim}`)).status, 409);

  t.equal((await ask('PUT', '/schedules/q/s?cron=61+*+*+*+*')).status, 400);
  await ask('PUT', '/schedules/q/s?every_ms=50', '{"n":1}');
  const scheduled = await take('?wait_ms=20000');
  t.match(scheduled, { id: /^s@/, data: { n: 1 } });
  t.match(
    (await ask('GET', '/schedules/q')).text,
    /^\[\{"id":"s","everyMs":50,"nextMs":\d+,"data":\{"n":1\}\}\]$/,
  );
  t.equal((await ask('DELETE', '/schedules/q/s')).status, 200);
});
