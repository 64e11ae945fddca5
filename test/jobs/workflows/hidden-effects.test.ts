/** Nothing hides an effect that a workflow has not undone, on real processes. explorer-effects.test.ts searches the schedules. */
import { once } from 'node:events';
import { type Job, op, PermanentError, type Queue } from '@kvd/client';
import t from 'tap';
import { kvctlBin, runProgram } from '../../support/cluster.js';
import { until } from '../../support/kvd-process.js';
import {
  DAY_MS,
  follower,
  kv,
  MODES,
  newQueue,
  QUIET,
  raise,
  reaches,
  start,
  startWork,
  waitsFor,
} from './support/workflow-cluster.js';

async function idsOf(jobs: AsyncIterable<{ readonly id: string }>): Promise<string[]> {
  const ids: string[] = [];
  for await (const { id } of jobs) ids.push(id);
  return ids;
}

const http = (path: string, body?: object): Promise<Response> =>
  fetch(`http://${follower}${path}`, body && { method: 'POST', body: JSON.stringify(body) });
const storedText = async ({ name }: Queue): Promise<string> =>
  (await kv.list({ prefix: `kvd/queue/${name}/` })).map((entry) => entry.text()).join();

/** Ships, and waits. `undo` is its compensation. */
const saga = (undo: (job: Job) => Promise<unknown>) => async (job: Job) => {
  try {
    await job.step('ship', () => 'kit');
    await job.waitFor('received');
  } catch (error) {
    await undo(job);
    throw error;
  }
};

async function withdraw(queue: Queue, id: string): Promise<void> {
  await queue.add(null, { id, backoffMs: 1 });
  await reaches(queue, 'suspended', id);
  await queue.requestCancel(id);
  await reaches(queue, 'failed', id);
}

for (const [mode, options] of MODES)
  t.test(`a canceled step gets its remaining attempts, and none beyond, ${mode}`, async (t) => {
    const attempts: string[] = [];
    const canceled = Promise.withResolvers<void>();
    const ship = (job: Job): Promise<unknown> =>
      job.step(
        'ship',
        ({ attempt, signal }) => {
          attempts.push(`ship ${attempt} ${signal.aborted}`);
          if (attempt === 1) throw new Error('504');
        },
        { backoffMs: DAY_MS },
      );
    const pay = (job: Job): Promise<unknown> =>
      job.step('pay', async () => {
        attempts.push('pay');
        await canceled.promise;
        throw new PermanentError('declined');
      });
    const watch = (job: Job): Promise<unknown> =>
      job.step('watch', ({ signal }) => once(signal, 'abort').then(() => canceled.resolve()), {
        interruptible: true,
      });
    const queue = await start(t, (job) => job.all([ship, pay, watch]), options);
    await until(async () => (await queue.history('a')).length === 1, 'the first attempt');
    await queue.requestCancel('a');
    await reaches(queue, 'suspended');
    await queue.runNow('a');
    await reaches(queue, 'failed');
    t.same(attempts, ['ship 1 false', 'pay', 'ship 2 false']);
    t.notOk((await queue.get('a'))?.canceled, 'nothing has compensated for the payment');
    await t.rejects(queue.retry('a'), /'pay' failed, may have had an effect/);
  });

t.test('an interruptible step ends with its cancellation, which is clean', async (t) => {
  const begun = Promise.withResolvers<void>();
  const search = async ({ signal }: { readonly signal: AbortSignal }): Promise<never> => {
    begun.resolve();
    await once(signal, 'abort');
    throw new Error('aborted');
  };
  const queue = await start(t, (job) => job.step('search', search, { interruptible: true }));
  await begun.promise;
  await queue.requestCancel('a');
  await reaches(queue, 'failed');
  t.match(await queue.get('a'), { canceled: true });
});

t.test('a compensation sees what the other inputs of Promise.all have done', async (t) => {
  const failed = Promise.withResolvers<void>();
  const undone: unknown[] = [];
  const queue = await start(t, async (job) => {
    const done: string[] = [];
    const ship = async (): Promise<void> => {
      done.push(await job.step('pack', () => failed.promise.then(() => 'packed')));
      done.push(await job.step('ship', () => 'shipped'));
    };
    try {
      await Promise.all([ship(), job.step('register', () => raise(new PermanentError('no')))]);
    } finally {
      failed.resolve();
      await Promise.all([
        job.nonCancelable((job) => job.step('undo', () => undone.push([...done]))),
        job.step('audit', () => undone.push(done.length), { cancelable: false }),
      ]);
    }
  });
  await reaches(queue, 'failed');
  t.same(undone.map(String).sort(), ['2', 'packed,shipped']);
});

t.test('a branch without its parameter is refused', async (t) => {
  const forks: ((job: Job) => unknown)[] = [
    (job) => job.race({ late: () => job.sleep('late', 1) }),
    (job) => job.race({ async late() {} }),
    (job) => job.all([function late() {}]),
  ];
  for (const fork of forks) await t.rejects((await start(t, fork)).result('a'), /with a parameter/);
  const queue = await start(t, (job) => job.all([(...jobs: Job[]) => jobs.length, Math.random.bind(Math)]));
  await t.resolves(queue.result('a'));
});

t.test('a job that other code has taken into a refused race is postponed', async (t) => {
  const queue = newQueue();
  const old = queue.workflow(async (job) => {
    await job.step('ship', () => 'kit');
    await job.race({ received: (job) => job.waitFor('received') });
  }, QUIET);
  await queue.add(null, { id: 'a' });
  await waitsFor(queue, 'received');
  await old.close();
  await queue.signal('a', 'received');
  const handler = async (job: Job): Promise<void> => {
    await job.step('ship', () => 'kit');
    await job.race({ received: () => job.waitFor('received') });
  };
  await start(t, handler, {}, queue);
  await until(
    async () => /with a parameter/.test((await queue.get('a'))?.postponed ?? ''),
    'the postponement',
  );
});

t.test(
  'jobs that need a person are counted, listed and retried apart from clean cancellations',
  async (t) => {
    let isRepaired = false;
    const undo = (job: Job): Promise<unknown> => {
      const giveBack = (job: Job): Promise<unknown> =>
        job.step('return', () => job.id === 'stuck' && !isRepaired && raise(new Error('503')));
      return job.id === 'skipped' && !isRepaired ? giveBack(job) : job.nonCancelable(giveBack);
    };
    const queue = await start(t, saga(undo));
    for (const id of ['clean', 'skipped', 'stuck']) await withdraw(queue, id);
    t.match(await queue.status(), { failed: 2, canceled: 1 });
    t.same(await idsOf(queue.failed()), ['skipped', 'stuck']);
    t.same(await idsOf(queue.failed({ canceled: true })), ['clean']);
    t.same(await idsOf(queue.jobs({ state: 'failed' })), ['skipped', 'stuck']);
    t.ok((await idsOf(queue.jobs())).includes('clean'));
    t.notMatch(await (await http(`/v1/queues/${queue.name}?state=failed`)).text(), '"clean"');
    const listed = await (await http(`/v1/queues/${queue.name}?state=failed&canceled=true`)).text();
    t.match(JSON.parse(listed), { id: 'clean', canceled: true });
    const metrics = await (await http('/metrics')).text();
    const counted = (name: string): string | undefined =>
      new RegExp(`^kvd_queue_${name}_total\\{queue="${queue.name}"[^}]*\\} (\\d+)`, 'm').exec(metrics)?.[1];
    t.same([counted('failed'), counted('canceled')], ['2', '1']);

    for (const id of ['skipped', 'stuck']) await t.rejects(queue.erase(id), /compensation due/);
    isRepaired = true;
    t.equal(await queue.retryAll(), 2);
    await until(async () => (await queue.status()).canceled === 3, 'the compensations');
    t.equal(await queue.retryAll(), 0);
    await t.resolves(queue.erase('stuck'));
  },
);

t.test('a cancellation in the last step stays visible, even if the job has no result', async (t) => {
  const queue = kv.queue('last-step');
  const worker = queue.workflow(
    async (job) => void (await job.step('ship', () => queue.requestCancel(job.id))),
  );
  t.teardown(() => worker.close());
  const { id } = await queue.add(null);
  await reaches(queue, 'done', id);
  t.match(await queue.get(id), { cancelRequested: true });
});

t.test('a retry revokes a cancellation only if it names that', async (t) => {
  const queue = await start(
    t,
    saga((job) => job.nonCancelable((job) => job.step('return', () => null))),
  );
  await withdraw(queue, 'b');
  await t.rejects(queue.retry('b', { from: 'ship' }), /set 'revoke' to 'kvd:cancel'/);
  await t.rejects(queue.retry('b', { revoke: 'kvd:cancel' }), { code: 'KVD_BAD_REQUEST' });
  t.match(await queue.get('b'), { canceled: true });
  t.ok((await http(`/v1/queues/${queue.name}/b/retry?from=ship&revoke=kvd:cancel`, {})).ok);
  await reaches(queue, 'suspended', 'b');
  t.notOk((await queue.get('b'))?.cancelRequested);
});

t.test('a retry from the request does not keep the result of a step that may be undone', async (t) => {
  const queue = await start(
    t,
    saga((job) => job.nonCancelable((job) => job.step('return', () => null))),
  );
  await withdraw(queue, 'b');
  await t.rejects(queue.retry('b', { from: 'kvd:cancel' }), /would not repeat 'ship'.*'return' has undone/);
  t.equal((await http(`/v1/queues/${queue.name}/b/retry?from=kvd:cancel`, {})).status, 400);
  await t.rejects(queue.retry('b', { from: 'ship', force: true }), /cannot be combined/);
  t.match(await queue.get('b'), { canceled: true });
  await queue.retry('b', { from: 'kvd:cancel', force: true });
  await reaches(queue, 'suspended', 'b');
});

t.test('the cancellation of a job of work() is clean only if it has never run', async (t) => {
  const queue = newQueue();
  const worker = queue.work(async (job) => {
    if (job.id === 'released') return job.release({ delayMs: DAY_MS });
    if (job.id === 'stepped') {
      await queue.requestCancel(job.id);
      for (let count = 0; ; count += 1) await job.step(`poll ${count}`, () => null);
    }
    throw job.id === 'retried' ? new PermanentError('504') : new Error('504');
  }, QUIET);
  t.teardown(() => worker.close());
  const earlier = { 'in-backoff': 'delayed', released: 'delayed', retried: 'failed', stepped: 'failed' };
  for (const [id, state] of Object.entries(earlier)) {
    await queue.add(null, { id, backoffMs: DAY_MS });
    await reaches(queue, state, id);
  }
  await queue.pause();
  await queue.add(null, { id: 'unstarted' });
  await queue.retry('retried');
  for (const id of ['in-backoff', 'released', 'retried', 'unstarted']) {
    await queue.requestCancel(id);
    await queue.runNow(id);
  }
  await queue.resume();
  for (const id of [...Object.keys(earlier), 'unstarted']) await reaches(queue, 'failed', id);
  t.same(await idsOf(queue.failed()), Object.keys(earlier));
  t.same(await idsOf(queue.failed({ canceled: true })), ['unstarted']);
});

t.test('the history of a clean cancellation lists no skipped call', async (t) => {
  const queue = newQueue();
  const handler = async (job: Job): Promise<never> => {
    await job.step('ship', () => queue.requestCancel(job.id));
    for (;;) await job.transact('track', op.put('tracked', ''));
  };
  await start(t, handler, {}, queue);
  await reaches(queue, 'failed');
  t.match(await queue.get('a'), { canceled: true });
  t.notOk((await queue.history('a')).some(({ name }) => name === 'kvd:skipped'));
});

t.test('a retry after timeouts stays on the old path of a patch, and a later patch applies', async (t) => {
  const queue = newQueue();
  const old = queue.workflow((job) => job.step('ship', ({ signal }) => once(signal, 'abort')), QUIET);
  await queue.add(null, { id: 'a', attempts: 2, backoffMs: 1, attemptTimeoutMs: 500 });
  await reaches(queue, 'failed');
  await old.close();
  await queue.retry('a');
  const handler = async (job: Job): Promise<unknown> => {
    const isFirstPatched = await job.patched('courier');
    await job.step('ship', () => null);
    await job.sleep('transit', 1);
    return [isFirstPatched, await job.patched('survey')];
  };
  t.same(await (await start(t, handler, { maxCachedJobs: 0 }, queue)).result('a'), [false, true]);
});

t.test('the jobs that a handler adds get the same keys when a restored job adds them again', async (t) => {
  const added = newQueue();
  const keys: string[] = [];
  const worker = added.work((job) => job.step('ship', ({ idempotencyKey }) => keys.push(idempotencyKey)));
  t.teardown(() => worker.close());
  const queue = newQueue();
  const handler = async (job: Job): Promise<void> => {
    await job.transact('order', op.enqueue(added, null), op.enqueue(added, null));
    await job.step('outer', () => job.transact('inner', op.enqueue(added, null, { id: 'chosen' })));
    await job.finish(op.enqueue(added, null));
  };
  await queue.add(null, { id: 'a' });
  const backup = await kv.list({ prefix: `kvd/queue/${queue.name}/` });
  await start(t, handler, {}, queue);
  const shipments = (): Promise<void> =>
    until(async () => (await idsOf(added.jobs({ state: 'done' }))).length === 4, 'the shipments');
  await shipments();
  await Promise.all([queue.clear(), added.clear()]);
  await kv
    .txn()
    .then(...backup.map(({ key, value }) => op.put(key, value)))
    .commit();
  await shipments();
  t.same([keys.length, new Set(keys).size], [8, 4]);
});

t.test('an erasure does not drop a compensation, unless it is forced', async (t) => {
  const queue = await start(
    t,
    saga((job) => job.nonCancelable((job) => job.waitFor('returned'))),
  );
  await waitsFor(queue, 'received');
  await queue.requestCancel('a');
  await t.rejects(queue.erase('a'), { code: 'KVD_BAD_REQUEST' });
  await waitsFor(queue, 'returned');
  t.equal((await http('/v1/erase', { queue: queue.name, job: 'a' })).status, 400);
  const preview = ['-e', follower, 'queue', 'erase', queue.name, 'a', '--dry-run'];
  t.match((await runProgram(kvctlBin, preview)).stderr, /compensation due/);
  t.match((await runProgram(kvctlBin, [...preview, '--force'])).stdout, /would erase/);
  const { wouldErase } = await queue.erase('a', { force: true, dryRun: true });
  t.match(await queue.erase('a', { force: true }), { erased: wouldErase });
});

t.test('the dry run of an erasure counts, and changes nothing', async (t) => {
  await kv.put('patient/17/name', 'Jane');
  const { revision } = await kv.put('patient/17/town', 'Leeds');
  const plan = await kv.erase({ prefix: 'patient/17/' }, { dryRun: true });
  t.ok(plan.wouldErase === 2 && plan.revision >= revision);
  t.equal(await kv.count({ prefix: 'patient/17/' }), 2);
  await t.rejects(kv.erase({ prefix: '' }, { dryRun: true }), { code: 'KVD_BAD_REQUEST' });
  await t.rejects(kv.erase({ key: 'a' }, { dryRun: true, wait: true }), { code: 'KVD_BAD_REQUEST' });
});

t.test('a signal-with-start begins a new job after the last one has completed, or fails', async (t) => {
  const queue = kv.queue('reports');
  const worker = queue.workflow((job) => job.waitFor('report'), QUIET);
  t.teardown(() => worker.close());
  const send = (id: string, report: string, options = {}): Promise<unknown> =>
    kv
      .txn()
      .then(op.enqueue(queue, null, { id, ...options }), op.signal(queue, id, 'report', report))
      .commit();
  for (const report of ['headache', 'fever']) {
    await send('a', report);
    t.equal(await queue.result('a'), report);
  }
  t.match(await queue.add(null, { id: 'a' }), { added: false }, 'a plain add is still a duplicate');
  await send('b', 'headache', { keepMs: DAY_MS });
  await queue.result('b');
  await t.rejects(send('b', 'fever'), { code: 'KVD_CONDITION_FALSE', message: /keepMs/ });
});

t.test("an error's other fields are stored only for errorClasses", async (t) => {
  class Declined extends Error {
    readonly limit = { cents: 5 };
  }
  const secret = { headers: { Authorization: 'SECRET' } };
  const errors = [
    Object.assign(new Error('503', { cause: { ...secret, code: 7 } }), {
      code: 'E',
      config: secret,
      token: 'SECRET',
    }),
    new AggregateError([Object.assign(new PermanentError('inner'), secret)]),
    new Declined('declined', { cause: Object.assign(new Error('402'), secret) }),
    { ...secret, message: 'plain' },
  ];
  const seen: unknown[] = [];
  const handler = async (job: Job): Promise<void> => {
    for (const error of errors)
      seen.push(await job.step('call', () => raise(error)).catch((copy: unknown) => copy));
  };
  const queue = await start(t, handler, { errorClasses: { Declined } });
  await queue.result('a');
  t.match(seen, [
    { message: '503', code: 'E', cause: { code: 7 } },
    { errors: [{ message: 'inner' }] },
    { limit: { cents: 5 }, cause: { message: '402' } },
    { message: 'plain' },
  ]);
  t.notMatch(await storedText(queue), 'SECRET');

  const plain = await startWork(t, (job) =>
    job.step('call', () => raise(new PermanentError('no', { cause: secret }))),
  );
  await reaches(plain, 'failed');
  t.notMatch(await storedText(plain), 'SECRET');
});
