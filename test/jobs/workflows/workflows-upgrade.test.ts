/**
 * Groups and workflows during an upgrade from 0.4.0: the current client against a held upgrade, and then real clients
 * and workers of 0.4.0 against the finalized cluster.
 */
import type { TxnOperation } from '@kvd/protocol';
import path from 'node:path';
import { connect, type Job, type JobView, type KvdClient, op, type Queue } from '@kvd/client';
import { instrument } from '@kvd/otel';
import { PAGE_BYTES_MAX } from '@kvd/protocol';
import { NodeTracerProvider } from '@opentelemetry/sdk-trace-node';
import t, { type Test } from 'tap';
import { kvctlBin, kvdBin, runProgram, startCluster } from '../../support/cluster.js';
import { seededRandom, testSeed } from '../../support/random.js';
import { releasedProgram } from '../../support/released.js';

t.setTimeout(200_000);

const released = releasedProgram('0.4.0');
const TOO_LOW = { code: 'KVD_LEVEL_TOO_LOW' };
/** The ways in which a job's first attempt can end. */
const PLANS = ['finish', 'release', 'throw'];
const HOUR_MS = 3_600_000;
/** Without `onFailed`, a worker prints a warning for each job that fails. */
const QUIET = { onFailed: () => undefined };

async function listJobs(queue: Queue): Promise<JobView[]> {
  const jobs: JobView[] = [];
  for await (const job of queue.jobs()) jobs.push(job);
  return jobs;
}

/** Starts a worker that takes one job. Resolves when the handler has ended and the worker has closed. */
async function runOneJob(
  queue: Queue,
  handler: (job: Job) => unknown,
  method: 'work' | 'workflow' = 'workflow',
): Promise<void> {
  let closed: Promise<void> | undefined;
  await new Promise<void>((resolve) => {
    const worker = queue[method]((job) => {
      closed = worker.close();
      resolve();
      return handler(job);
    }, QUIET);
  });
  await closed;
}

async function checkTracedAdds(t: Test, address: string): Promise<void> {
  t.teardown(instrument({ tracerProvider: new NodeTracerProvider() }));
  const kv = await connect({ endpoints: [address] });
  t.teardown(() => kv.close());
  const headers = { traceparent: `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01`, 'idempotency-key': 'traced' };
  const response = await fetch(`http://${address}/v1/queues/traced`, { method: 'POST', body: '1', headers });
  t.match([await kv.queue('traced').add(1), await response.json()], [{ added: true }, { added: true }]);
}

t.test('groups and workflows with release 0.4.0', async (t) => {
  let program = released.kvd;
  const cluster = await startCluster({ replicas: 1, programOf: () => program });
  t.teardown(() => cluster.close());
  const until = (what: string, holds: () => unknown) =>
    cluster.waitFor(what, async () => ((await holds()) ? true : undefined));
  const untilState = (queue: Queue, id: string, state: string) =>
    until(`job ${id} to be ${state}`, async () => (await queue.get(id))?.state === state);
  const oldClient = path.join(program, '../../packages/client/dist/index.js');
  const options = { endpoints: cluster.endpoints, timeoutMs: 60_000 };
  const old = await ((await import(oldClient)) as { connect: typeof connect }).connect(options);
  t.teardown(() => old.close());
  await until('cluster version 6', () =>
    old
      .queue('held')
      .resume()
      .then(
        () => true,
        () => false,
      ),
  );
  await t.test('a traced client adds jobs to the old release', (t) => checkTracedAdds(t, cluster.address(1)));
  await cluster.stop(1);
  program = kvdBin;
  await cluster.restart(1, ['--hold-upgrade']);

  const kv = await connect(options);
  t.teardown(() => kv.close());

  await t.test('traced jobs are added during a held upgrade', (t) => checkTracedAdds(t, cluster.address(1)));

  await t.test('a held upgrade refuses each new feature, and changes nothing', async (t) => {
    const queue = kv.queue('held');
    await queue.add('now', { id: 'a' });
    await queue.add('later', { id: 'b', delayMs: HOUR_MS });
    const revision = await kv.revision();
    const commit = (operation: TxnOperation) => kv.txn().then(op.put('other', ''), operation).commit();
    const features: Record<string, () => Promise<unknown>> = {
      group: () => queue.add(null, { group: 'g' }),
      maxBackoffMs: () => queue.add(null, { maxBackoffMs: 1_000 }),
      'a schedule with a group': () => queue.schedule('s', { everyMs: HOUR_MS }, null, { group: 'g' }),
      'a schedule with maxBackoffMs': () =>
        queue.schedule('s', { everyMs: HOUR_MS }, null, { maxBackoffMs: 1_000 }),
      setConcurrency: () => queue.setConcurrency({ total: 1 }),
      signal: () => queue.signal('a', 'go'),
      'op.enqueue with a group': () => commit(op.enqueue('held', null, { group: 'g' })),
      'op.signal': () => commit(op.signal('held', 'a', 'go')),
      'op.cancel': () => commit(op.cancel('held', 'a')),
    };
    for (const [name, use] of Object.entries(features)) await t.rejects(use, TOO_LOW, name);
    t.equal(await kv.revision(), revision, 'nothing was written');

    t.match(await listJobs(queue), [
      { id: 'a', state: 'waiting' },
      { id: 'b', state: 'delayed' },
    ]);
    t.match(await queue.status(), { waiting: 1, delayed: 1, running: 0, failed: 0 });

    const handlers: Record<string, (job: Job) => Promise<unknown>> = {
      transact: (job) => job.transact('write', op.put('other', '')),
    };
    const workflows = kv.queue('held-workflows');
    for (const [id, use] of Object.entries(handlers)) {
      await workflows.add(null, { id, attempts: 1 });
      let error: unknown;
      await runOneJob(
        workflows,
        (job) =>
          use(job).catch((thrown: unknown) => {
            error = thrown;
            throw thrown;
          }),
        'work',
      );
      t.match(error, TOO_LOW, `job.${id}()`);
      t.match(
        await workflows.get(id),
        { state: 'failed', error: /version/ },
        'the job is kept with its error',
      );
    }
    t.equal(await kv.get('other'), undefined);
    t.same(await listJobs(kv.queue('held-children')), []);
  });

  const finalized = await runProgram(kvctlBin, [
    'upgrade',
    'finalize',
    '-e',
    cluster.address(1),
    '--timeout',
    '60000',
  ]);
  t.equal(finalized.code, 0, finalized.stderr);
  await until('cluster version 7', async () => ((await cluster.members())?.level ?? 0) >= 7);

  await t.test(
    'old and current workers together keep the order of each group, and lose no job',
    async (t) => {
      const seed = testSeed();
      t.comment(`KVD_TEST_SEED=${seed}`);
      const random = seededRandom(seed);
      const groups = ['a', 'b', 'c', 'd', 'e', 'f'];
      const numbers = Array.from({ length: 12 }, (_, number) => number);
      type Data = { group: string; number: number };
      /** The number of the job in each attempt, by group. */
      const attempts = new Map(groups.map((group) => [group, [] as number[]]));
      const expected = new Map(groups.map((group) => [group, [] as number[]]));
      /** How the first attempt of each job ends. */
      const plans = new Map<string, string>();
      const running = new Set<string>();
      const overlaps: string[] = [];
      const endings = new Set<string>();

      const workers = Object.entries({ old, current: kv }).map(([release, client]) =>
        client.queue<Data>('mixed').work(
          async (job) => {
            const { group, number } = job.data;
            if (running.has(group)) overlaps.push(job.id);
            running.add(group);
            attempts.get(group)?.push(number);
            // A round trip, during which another job of the group could start.
            await job.setProgress(release);
            running.delete(group);
            const plan = plans.get(job.id) ?? 'finish';
            plans.delete(job.id);
            endings.add(`${release} ${plan}`);
            if (plan === 'throw') throw new Error('the first attempt fails');
            if (plan === 'release') await job.release();
            else await job.finish(op.add('mixed/finished', 1));
          },
          { concurrency: 4 },
        ),
      );
      await until('both workers', async () => (await kv.count({ prefix: 'kvd/queue/mixed/worker/' })) === 2);
      const enqueues = numbers.flatMap((number) =>
        groups.map((group, index) => {
          const id = `${group}${number}`;
          // The first six jobs are dispatched to the two workers alternately, so each worker meets each plan.
          const plan = PLANS[number === 0 ? Math.floor(index / 2) : Math.floor(random() * 3)] ?? 'finish';
          plans.set(id, plan);
          expected.get(group)?.push(...(plan === 'finish' ? [number] : [number, number]));
          // Within a group, a higher priority does not overtake.
          return op.enqueue(
            'mixed',
            { group, number },
            { id, group, keepMs: 0, backoffMs: 1, priority: number % 3 },
          );
        }),
      );
      await kv
        .txn()
        .then(...enqueues)
        .commit();
      await until('all jobs', async () => (await kv.count({ prefix: 'kvd/queue/mixed/job/' })) === 0);
      await Promise.all(workers.map((worker) => worker.close()));

      t.same(attempts, expected, 'every job ran in its turn, and was retried before the next one');
      t.same(overlaps, []);
      t.equal((await kv.get('mixed/finished'))?.text(), String(enqueues.length));
      t.same(
        [...endings].sort(),
        ['current', 'old'].flatMap((release) => PLANS.map((plan) => `${release} ${plan}`)),
      );
      t.equal(await kv.count({ prefix: 'kvd/queue/mixed/' }), 0, 'no key is left behind');
    },
  );

  await t.test(
    'an old worker is not given a suspended job, and an old client can read and cancel it',
    async (t) => {
      const queue = kv.queue('suspended');
      const oldQueue = old.queue('suspended');
      const waitForSignal = (job: Job): Promise<unknown> => job.waitFor('go');
      await queue.add('first', { id: 'signaled' });
      await runOneJob(queue, waitForSignal);
      await queue.add('second', { id: 'canceled', group: 'g' });
      await runOneJob(queue, (job) => job.call('child', 'unattended', null, { id: 'child' }));
      await queue.add('third', { id: 'blocked', group: 'g' });
      for (const id of ['signaled', 'canceled']) await untilState(queue, id, 'suspended');

      const given: string[] = [];
      const worker = oldQueue.work((job) => void given.push(job.id), { concurrency: 4 });
      // Jobs are dispatched in order, so the three earlier jobs would have come first.
      await oldQueue.result((await oldQueue.add(null, { id: 'plain', keepMs: HOUR_MS })).id);
      t.same(given, ['plain']);

      // 0.4.0 has no state `suspended`.
      t.match(await oldQueue.get('signaled'), { id: 'signaled', state: 'delayed', data: 'first' });
      t.match(await oldQueue.get('blocked'), { state: 'waiting' });
      t.same((await listJobs(oldQueue)).map(({ id }) => id).sort(), [
        'blocked',
        'canceled',
        'plain',
        'signaled',
      ]);
      t.match(await oldQueue.status(), { running: 0, failed: 0 });
      await t.rejects(oldQueue.result('signaled', { timeoutMs: 50 }), { code: 'KVD_TIMEOUT' });

      const cancellation = t.rejects(oldQueue.result('canceled'), { code: 'KVD_JOB_FAILED' });
      t.equal(await oldQueue.cancel('canceled'), true);
      await cancellation;
      t.equal(await queue.get('canceled'), undefined);
      t.equal(await kv.queue('unattended').get('child'), undefined, 'its child is canceled too');
      await until('the next job of its group', () => given.includes('blocked'));
      await worker.close();
      t.same(given, ['plain', 'blocked']);

      const result = oldQueue.result('signaled');
      await queue.signal('signaled', 'go', 'signed');
      await runOneJob(queue, waitForSignal);
      t.equal(await result, 'signed');
    },
  );

  await t.test('an old client lists suspended jobs after the delayed ones, over several pages', async (t) => {
    const queue = kv.queue('pages');
    // One job of this size fills a page.
    const data = 'x'.repeat(PAGE_BYTES_MAX / 2);
    for (const id of ['c', 'd']) {
      await queue.add(data, { id });
      await runOneJob(queue, (job) => job.sleep('nap', HOUR_MS));
    }
    for (const id of ['a', 'b']) await queue.add(data, { id, delayMs: 2 * HOUR_MS });
    const listed = async (client: KvdClient) =>
      (await listJobs(client.queue('pages'))).map(({ id, state }) => `${id} ${state}`);
    t.same(await listed(old), ['a delayed', 'b delayed', 'c delayed', 'd delayed']);
    t.same(await listed(kv), ['a delayed', 'b delayed', 'c suspended', 'd suspended']);
  });

  await t.test('a resumed job keeps its waits when an old worker fails or releases it', async (t) => {
    const queue = kv.queue('resumed');
    const oldQueue = old.queue('resumed');
    const workflow = (job: Job): Promise<unknown> =>
      job.all([(job) => job.waitFor('go'), (job) => job.call('child', 'resumed-children', null)]);
    await queue.add(null, { id: 'a', group: 'g', attempts: 2, backoffMs: 0 });
    await runOneJob(queue, workflow);
    await untilState(queue, 'a', 'suspended');
    await queue.signal('a', 'go', 'first');
    await queue.signal('a', 'go', 'second');
    const waits = async (): Promise<string[]> => {
      const entries: string[] = [];
      for (const kind of ['wait', 'signal'])
        for await (const entry of kv.scan({ prefix: `kvd/queue/resumed/${kind}/` }))
          if (!entry.key.includes('/kvd:calls/')) entries.push(`${entry.key} ${entry.text()}`);
      return entries;
    };
    const before = await waits();
    t.equal(before.length, 3, 'an ended wait, a pending wait, and a signal that was not received');

    const fail = (): never => {
      throw new TypeError('job.waitFor is not a function');
    };
    let hasReleased = false;
    const worker = oldQueue.work(async (job) => {
      if (hasReleased) fail();
      hasReleased = true;
      await job.release();
    }, QUIET);
    await untilState(queue, 'a', 'failed');
    await worker.close();
    t.match(await queue.get('a'), { attempt: 2, error: /waitFor is not a function/ });
    t.same(await waits(), before, 'after a release, a failed attempt and the last attempt');

    await oldQueue.retry('a');
    await runOneJob(old.queue('resumed-children'), () => 'from an old worker', 'work');
    await runOneJob(queue, workflow);
    t.same(await queue.result('a'), ['first', 'from an old worker']);
    t.equal((await listJobs(kv.queue('resumed-children'))).length, 1, 'the child was added once');
  });
});
