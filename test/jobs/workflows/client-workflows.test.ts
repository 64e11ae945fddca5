/** Groups and workflows in the TypeScript client, connected to a follower. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { connect, type Job, KvdError, op, PermanentError, type Queue, type WorkOptions } from '@kvd/client';
import { tokenIdOf } from '@kvd/store-protocol';
import t, { type Test } from 'tap';
import { startDaemonCluster } from '../../support/daemon-cluster.js';
import { until } from '../../support/kvd-process.js';

const DAY_MS = 86_400_000;

const cluster = await startDaemonCluster(t, { replicas: 2 });
const follower = cluster.address((await cluster.leader()) === 1 ? 2 : 1);
const kv = await connect({ endpoints: [follower], timeoutMs: 60_000 });
t.teardown(() => kv.close());
const warnings: string[] = [];
process.on('warning', ({ message }) => warnings.push(message));

let lastQueue = 0;
const newQueue = (): Queue => kv.queue(`q${++lastQueue}`, { keepMs: DAY_MS });

/** Starts a worker on a new queue. */
function serve(
  t: Test,
  handler: (job: Job) => unknown,
  options: WorkOptions = {},
  queue = newQueue(),
  method: 'workflow' | 'work' = 'workflow',
): Queue {
  const worker = queue[method](handler, { ttlMs: 600_000, onFailed: () => undefined, ...options });
  t.teardown(() => worker.close({ timeoutMs: 0 }));
  return queue;
}

/** Starts a worker, and adds the job `a` for it. */
async function start(t: Test, handler: (job: Job) => unknown, options?: WorkOptions): Promise<Queue> {
  const queue = serve(t, handler, options);
  await queue.add(null, { id: 'a', backoffMs: 0 });
  return queue;
}

const reaches = (queue: Queue, state: string, id = 'a'): Promise<void> =>
  until(async () => (await queue.get(id))?.state === state, `job ${id} to be ${state}`);
const textOf = async (key: string): Promise<string | undefined> => (await kv.get(key))?.text();

/** Work outside of any step, which spans several turns of the event loop. */
async function otherWork(): Promise<void> {
  await kv.revision();
  await nextTurn();
  await nextTurn();
}

t.test('a suspension runs neither catch nor finally, frees the worker and uses no attempt', async (t) => {
  const events: string[] = [];
  const queue = await start(t, async (job) => {
    if (job.id === 'b') return 'the only slot is free';
    try {
      await job.step('before', () => void events.push('before'));
      await job.sleep('nap', DAY_MS);
      return job.attempt;
    } catch {
      return events.push('catch');
    } finally {
      events.push('finally');
    }
  });
  await reaches(queue, 'suspended');
  await queue.add(null, { id: 'b' });
  await queue.result('b');
  t.strictSame(events, ['before']);
  t.match((await queue.get('a'))?.waits, { nap: { untilMs: Number } });
  for (const options of [{}, { state: 'suspended' }] as const)
    t.match((await queue.jobs(options).next()).value, { id: 'a', state: 'suspended' });
  t.equal(await queue.runNow('a'), true);
  t.equal(await queue.result('a'), 1);
  t.strictSame(events, ['before', 'finally']);
});

t.test('the calls of an evicted handler have no effect, and close() does not wait for it', async (t) => {
  const queue = newQueue();
  let abandoned!: Job;
  const worker = queue.workflow((job) => (abandoned = job).waitFor('never'));
  await queue.add(null, { id: 'a' });
  await reaches(queue, 'suspended');
  await worker.close();
  t.equal(abandoned.signal.aborted, true, 'it can release what it holds');
  const revision = await kv.revision();
  let effects = 0;
  const count = (): void => void (effects += 1);
  void abandoned.call('c', 'abandoned').then(count, count);
  await t.rejects(abandoned.step('s', count), { code: 'KVD_CLOSED' });
  await t.rejects(abandoned.transact('t', op.put('abandoned', '')), { code: 'KVD_CLOSED' });
  await t.rejects(abandoned.finish(), { code: 'KVD_CLOSED' });
  await Promise.all([abandoned.setProgress(1), abandoned.release()]);
  await otherWork();
  t.strictSame([effects, await kv.revision()], [0, revision]);
});

t.test('signals are kept and received in order, and a timeout gives undefined', async (t) => {
  const queue = newQueue();
  await queue.add(null, { id: 'a' });
  await queue.signal('a', 'go', { n: 1 });
  t.equal(await queue.signal('a', 'go'), true);
  t.equal(await queue.signal('missing', 'go'), false);
  const handler = async (job: Job): Promise<string[]> => {
    const received = [];
    for (const timeoutMs of [undefined, Infinity, 0.5, -5])
      received.push(await job.waitFor('go', { timeoutMs }));
    return received.map((each) => String(JSON.stringify(each)));
  };
  serve(t, handler, {}, queue);
  t.strictSame(await queue.result('a'), ['{"n":1}', 'null', 'undefined', 'undefined']);
});

t.test('a race of steps keeps its winner, also if that has several steps', async (t) => {
  const winners: unknown[] = [];
  const queue = await start(
    t,
    async (job) => {
      const slow = job.step('slow', () =>
        until(async () => winners.length > 0, 'a winner').then(() => 'slow'),
      );
      const fast = job.step('first', () => 1).then(() => job.step('second', () => 'fast'));
      winners.push(await Promise.race([slow, fast]));
      await job.sleep('nap', 1);
      await slow;
      await job.sleep('replay', 1);
    },
    { alwaysReplay: true },
  );
  await queue.result('a');
  t.ok(winners.length > 1 && winners.every((winner) => winner === 'fast'));
});

t.test('retrying all failed jobs keeps the order of a group', async (t) => {
  const ids = ['z', 'b', 'y', 'a', 'm'];
  const retryOverHttp = ({ name }: Queue) =>
    fetch(`http://${follower}/v1/queues/${name}/retry`, { method: 'POST' });
  for (const retryAll of [(queue: Queue) => queue.retryAll(), retryOverHttp]) {
    const runs: string[] = [];
    const queue = serve(t, (job) => {
      if (runs.push(job.id) <= ids.length) throw new PermanentError('not yet');
    });
    for (const id of ids) await queue.add(null, { id, group: 'g' });
    await reaches(queue, 'failed', 'm');
    await retryAll(queue);
    await until(async () => runs.length === 2 * ids.length, 'all retries');
    t.strictSame(runs, [...ids, ...ids]);
  }
});

t.test('a chain of then() calls suspends the job, also if it is long or ends in catch()', async (t) => {
  const queue = await start(t, async (job) => {
    await new Promise((resolve, reject) => void job.sleep('nap', 0).then(resolve).catch(reject));
    let chain = job.sleep('nap', 0).then(() => 0);
    for (let i = 0; i < 10_000; i += 1) chain = chain.then((count) => count + 1);
    return chain;
  });
  t.equal(await queue.result('a', { timeoutMs: 20_000 }), 10_000);
});

t.test('a step error that is rethrown after a wait fails the job, and a retry runs the step', async (t) => {
  let charges = 0;
  const queue = serve(t, async (job) => {
    try {
      return await job.step('charge', () =>
        ++charges === 1 ? Promise.reject(new Error('declined')) : 'paid',
      );
    } catch (error) {
      await job.sleep('undo', 0);
      throw error;
    }
  });
  await queue.add(null, { id: 'a', attempts: 1 });
  await t.rejects(queue.result('a'), { message: /declined/ });
  t.equal(charges, 1);
  await queue.retry('a');
  t.strictSame([await queue.result('a'), charges], ['paid', 2]);
});

t.test('a step error that was caught is replayed after a suspension, and not repeated', async (t) => {
  let polls = 0;
  const queue = await start(t, async (job) => {
    const poll = (): void => {
      if (++polls <= 104) throw Object.assign(new Error('not ready'), { code: 'NOT_READY' });
    };
    for (let failures = 0; ; failures += 1) {
      const error: unknown = await job.step('poll', poll, { attempts: 1 }).catch((thrown: unknown) => thrown);
      if (error === null) return failures;
      t.equal((error as KvdError).code, 'NOT_READY');
      if (failures === 0 || failures > 101) await job.sleep('retry', 0);
    }
  });
  t.strictSame([await queue.result('a'), polls], [104, 105]);
});

t.test(
  'a fan-out takes few transactions, and joins results that are too large to be delivered',
  async (t) => {
    const children = newQueue();
    await children.pause();
    serve(t, (job) => String(job.data).padEnd(2_000), { concurrency: 200 }, children);
    const numbers = Array.from({ length: 600 }, (_, i) => i);
    const queue = await start(t, async (job) =>
      (await Promise.all(numbers.map((n) => job.call<string>('part', children.name, n)))).map(Number),
    );
    await reaches(queue, 'suspended');
    const entries = await kv.list({ prefix: `kvd/queue/${children.name}/job/` });
    t.equal(new Set(entries.map(({ modRevision }) => modRevision)).size, 2);
    await children.resume();
    t.strictSame(await queue.result('a'), numbers);
  },
);

t.test('a child that fails, is canceled or has a taken id fails its parent at once', async (t) => {
  const children = serve(t, (job) => {
    if (job.id === 'fails') throw new PermanentError('no stock');
    return job.waitFor('never');
  });
  await children.add(null, { id: 'taken' });
  const queue = serve(t, (job) => job.call('child', children, null, { id: job.id }));
  for (const id of ['fails', 'canceled', 'taken']) await queue.add(null, { id });
  await reaches(children, 'suspended', 'canceled');
  t.match(await children.get('canceled'), { parent: { queue: queue.name, id: 'canceled' } });
  await children.cancel('canceled');
  for (const [id, message] of Object.entries({
    fails: /no stock/,
    canceled: /was canceled/,
    taken: /is taken/,
  })) {
    await t.rejects(queue.result(id), { code: 'KVD_JOB_FAILED', message });
    t.equal((await queue.get(id))?.attempt, 1);
  }
});

t.test('result() tells a cancellation without a reason from a completion', async (t) => {
  const children = kv.queue('not-retained');
  serve(
    t,
    (job) => (job.id === 'ends' ? undefined : new Promise(() => undefined)),
    { concurrency: 3 },
    children,
  );
  const parents = await start(t, (job) => job.call('child', children, null, { id: 'child' }));
  for (const id of ['ends', 'running']) await children.add(null, { id });
  await children.add(null, { id: 'delayed', delayMs: DAY_MS });
  for (const id of ['child', 'running']) await reaches(children, 'running', id);
  t.equal(await children.runNow('running'), false);
  await parents.cancel('a');
  await kv.txn().then(op.cancel(children.name, 'running'), op.cancel(children.name, 'delayed')).commit();
  for (const id of ['child', 'running'])
    await t.rejects(children.result(id), { code: 'KVD_JOB_FAILED', message: /cancelled/ }, id);
  await t.rejects(children.result('delayed'), { code: 'KVD_JOB_FAILED', message: /cancelled/ });
  t.equal(await children.result('ends'), undefined);
});

t.test('transactions and calls keep their order, and are skipped on replay', async (t) => {
  const queue = await start(
    t,
    async (job) => {
      void job.transact('add', op.add('order/total', 1), op.put('order/first', ''));
      void job.call('child', 'order', null, { id: 'c' });
      await job.transact('add', op.add('order/total', 10), op.signal('order', 'c', 'hello'));
      await job.sleep('nap', 0);
    },
    { alwaysReplay: true },
  );
  await queue.result('a');
  t.equal(await textOf('order/total'), '11');
  const [first, child] = await Promise.all(
    ['order/first', 'kvd/queue/order/job/c'].map((key) => kv.get(key)),
  );
  t.ok(Number(first?.modRevision) < Number(child?.modRevision));
  t.equal(await kv.count({ prefix: 'kvd/queue/order/signal/' }), 1);
});

t.test('a transaction that fails on the stored data applies nothing, and is retried', async (t) => {
  await kv.put('stock', 'none');
  const handler = async (job: Job): Promise<number> => {
    if (job.attempt === 2) await kv.put('stock', '5');
    await job.transact('sell', op.add('sold', 1), op.add('stock', -1));
    return job.attempt;
  };
  const queue = serve(t, handler, {}, newQueue(), 'work');
  await queue.add(null, { id: 'a', backoffMs: 0 });
  t.equal(await queue.result('a'), 2);
  t.strictSame([await textOf('sold'), await textOf('stock')], ['1', '4']);
});

t.test('a transaction whose outcome cannot be found out is applied once', async (t) => {
  const client = await cluster.connect();
  t.teardown(() => client.close());
  const txn = client.txn.bind(client);
  let isLosing = false;
  // The next transaction is applied, and reports a timeout.
  Reflect.set(client, 'txn', () => {
    const builder = txn();
    if (!isLosing) return builder;
    isLosing = false;
    const run = Reflect.get(builder, 'run') as (...given: unknown[]) => Promise<unknown>;
    Reflect.set(builder, 'run', async (...given: unknown[]) => {
      await run(...given);
      throw new KvdError('KVD_TIMEOUT', 'the response was lost', 'unknown');
    });
    return builder;
  });
  const handler = async (job: Job): Promise<number> => {
    isLosing = job.attempt === 1;
    const charge = (): Promise<void> => job.transact('charge', op.add('charged', 1));
    await charge().catch(charge);
    return job.attempt;
  };
  const queue = serve(t, handler, {}, client.queue('lost'), 'work');
  await queue.add(null, { id: 'a', backoffMs: 0 });
  t.strictSame([await queue.result('a'), await textOf('charged')], [2, '1']);
});

t.test('misuse fails the job in its first attempt, even if the handler catches the error', async (t) => {
  const cases: Readonly<Record<string, readonly [(job: Job) => Promise<unknown>, RegExp]>> = {
    notANumber: [(job) => job.sleep('nap', Number.NaN), /NaN is not a number of ms/],
    tooLong: [(job) => job.sleep('nap', 367 * DAY_MS), /366 days/],
    noName: [(job) => job.sleep(5 as never, 5), /first argument/],
    waitOption: [(job) => job.waitFor('go', { timeout: 5 } as never), /no option 'timeout'/],
    callOption: [(job) => job.call('c', 'other', 1, { timeoutMs: 5 } as never), /timeoutMs/],
    notJson: [(job) => job.call('c', 'other', new Map()), /Map/],
    tooLarge: [(job) => job.call('c', 'other', 'x'.repeat(1_100_000)), /cannot wait for 'c'/],
    ownGroup: [(job) => job.call('c', 'misuse', 1, { group: job.group }), /wait for the parent forever/],
    array: [(job) => job.transact('t', [op.put('a', '')] as never), /a name and operations/],
    sameKey: [(job) => job.transact('t', op.put('a', ''), op.put('a', '')), /was refused/],
    insideStep: [(job) => job.step('s', () => job.sleep('nap', 0)), /inside job.step/],
    background: [(job) => job.waitFor('go', { background: true } as never), /no option 'background'/],
  };
  const queue = serve(
    t,
    (job) => cases[job.id]?.[0](job).catch(() => 'caught'),
    { concurrency: 20, alwaysReplay: true },
    kv.queue('misuse'),
  );
  await Promise.all(Object.keys(cases).map((id) => queue.add(null, { id, group: id, backoffMs: 0 })));
  for (const [id, [, message]] of Object.entries(cases)) {
    await t.rejects(queue.result(id), { message }, id);
    t.equal((await queue.get(id))?.attempt, 1, id);
  }
});

t.test('a PermanentError of another copy of the package, thrown in a step, ends the retries', async (t) => {
  const error = Object.defineProperty(new Error('no consent'), Symbol.for('kvd.permanentError'), {
    value: true,
  });
  const queue = await start(t, (job) => job.step('check', () => Promise.reject(error)));
  await t.rejects(queue.result('a'), { message: /no consent/ });
  t.equal((await queue.get('a'))?.attempt, 1);
  t.equal(await queue.runNow('a'), false);
});

t.test(
  'adds that are not awaited keep their order in a group, across handles, batches and retries',
  async (t) => {
    const numbers = Array.from({ length: 40 }, (_, i) => i);
    const add = (n: number): Promise<unknown> =>
      kv
        .queue('ordered', { group: 'g', maxBackoffMs: 0 })
        .add(n, { id: `${n}`, backoffMs: DAY_MS, ...(n % 10 === 5 && { reason: 'its own transaction' }) });
    await Promise.all(numbers.map(add));
    const seen: unknown[] = [];
    const handler = (job: Job): void => {
      if (job.data === 3 && job.attempt === 1) throw new Error('once more');
      seen.push(job.data);
    };
    await serve(t, handler, { concurrency: 5 }, kv.queue('ordered'), 'work').result('39');
    t.strictSame(seen, numbers);
  },
);

t.test(
  'grouped adds are in flight together only if their transactions have no group in common',
  async (t) => {
    const client = await cluster.connect();
    t.teardown(() => client.close());
    const txn = client.txn.bind(client);
    let [inFlight, inFlightMax] = [0, 0];
    Reflect.set(client, 'txn', () => {
      const builder = txn();
      const run = Reflect.get(builder, 'run') as (...given: unknown[]) => Promise<unknown>;
      Reflect.set(builder, 'run', (...given: unknown[]) => {
        inFlightMax = Math.max(inFlightMax, ++inFlight);
        return run(...given).finally(() => inFlight--);
      });
      return builder;
    });
    const mostInFlight = async (groups: number): Promise<number> => {
      inFlightMax = 0;
      const queue = client.queue(`${groups} groups`);
      await Promise.all(Array.from({ length: 600 }, (_, i) => queue.add(i, { group: `g${i % groups}` })));
      return inFlightMax;
    };
    // A transaction has 256 adds.
    t.strictSame([await mostInFlight(600), await mostInFlight(512), await mostInFlight(256)], [3, 2, 1]);
  },
);

t.test('setConcurrency() is validated, and settings() reports it', async (t) => {
  const queue = newQueue();
  await queue.setConcurrency({ total: 5 });
  t.strictSame((await queue.settings()).concurrency, { total: 5, perGroup: 1 });
  await t.rejects(queue.setConcurrency({ perGroup: 0 }), { code: 'KVD_BAD_REQUEST' });
  await queue.setConcurrency(null);
  t.equal((await queue.settings()).concurrency, undefined);
});

t.test('a call that the token may not make fails the job, even if it is not awaited', async (t) => {
  t.strictSame(warnings, []);
  const auth = (body: object): Promise<Response> =>
    fetch(`http://${follower}/v1/auth`, {
      method: 'POST',
      body: JSON.stringify(body),
      headers: 'create' in body ? { Authorization: 'Bearer kvd_admin' } : {},
    });
  await auth({ enable: { name: 'admin', id: tokenIdOf('kvd_admin') } });
  await auth({ create: { name: 'app', id: tokenIdOf('kvd_app'), write: ['kvd/queue/own/'] } });
  const limited = await connect({ endpoints: [follower], token: 'kvd_app', timeoutMs: 60_000 });
  t.teardown(() => limited.close());
  const handler = (job: Job): unknown => {
    if (job.id === 'child') return undefined;
    if (job.id === 'allowed') return job.call('c', 'own', null, { id: 'child' });
    void job.call('c', 'other');
    return job.id === 'finishes' ? job.finish() : 'done';
  };
  const queue = serve(t, handler, {}, limited.queue('own'));
  await queue.setConcurrency({ total: 1 });
  for (const id of ['allowed', 'returns', 'finishes']) await queue.add(null, { id });
  await queue.result('allowed');
  for (const id of ['returns', 'finishes'])
    await t.rejects(queue.result(id), { message: /cannot wait for 'c'/ }, id);
});
