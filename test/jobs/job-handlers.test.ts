/**
 * What a job handler can rely on: steps, progress, release, stored errors, and closing. All tests connect to a
 * follower.
 */
import { once } from 'node:events';
import { runInNewContext } from 'node:vm';
import type { Job, Worker, WorkOptions } from '@kvd/client';
import t from 'tap';
import { startCluster } from '../support/cluster.js';

t.setTimeout(200_000);

const cluster = await startCluster({ replicas: 3 });
t.teardown(() => cluster.close());
const kv = await cluster.connect(cluster.address(((await cluster.leader()) % 3) + 1));
t.teardown(() => kv.close());
const until = (what: string, holds: () => unknown) =>
  cluster.waitFor(what, async () => ((await holds()) ? true : undefined));
await until('the cluster version', () =>
  kv
    .queue('q')
    .resume()
    .then(
      () => true,
      () => false,
    ),
);

const silent = { onFailed: () => undefined };
const never = (): Promise<never> => new Promise(() => undefined);
const down = (): never => {
  throw Object.assign(new Error('the service is down'), { status: 503 });
};
let queues = 0;

/** Runs one job with three attempts, and resolves with the job's final state in the queue. */
async function runJob(handler: (job: Job) => unknown, options: WorkOptions = {}) {
  const queue = kv.queue(`job-${(queues += 1)}`, { keepMs: 60_000 });
  const worker = queue.work(handler, { ...silent, ...options });
  await queue.add(null, { id: 'a/1', backoffMs: 0 });
  await queue.result('a/1').catch(() => undefined);
  await worker.close();
  return queue.get('a/1');
}

/** Resolves with the next warning of the process that matches. */
async function warning(pattern: RegExp): Promise<string> {
  for (;;) {
    const [{ message }] = (await once(process, 'warning')) as [Error];
    if (pattern.test(message)) return message;
  }
}

t.test('steps inside a finished step do not shift the numbers of later ones', async (t) => {
  const calls: string[] = [];
  const view = await runJob(async (job) => {
    const fetchPage = (page: string) => job.step('fetch', () => (calls.push(page), page));
    const results = [];
    for (const page of ['a', 'b'])
      results.push(
        await job.step(`import ${page}`, async () => {
          await kv.get('other');
          const text = await fetchPage(page);
          return page === 'b' && job.attempt === 1 ? down() : text;
        }),
      );
    results.push(await fetchPage('c'));
    return job.attempt < 3 ? down() : results;
  });
  t.strictSame(view?.result, ['a', 'b', 'c']);
  t.strictSame(calls, ['a', 'b', 'c']);
});

t.test(
  'a step that succeeded on a retry is not run again, whichever errors the handler retries',
  async (t) => {
    class Busy extends Error {}
    for (const isRetried of [() => true, (error: unknown) => error instanceof Busy]) {
      let calls = 0;
      const view = await runJob(
        async (job) => {
          const charge = (): Promise<number> =>
            job
              .step('charge', () => ((calls += 1) < 3 ? Promise.reject(new Busy()) : calls))
              .catch((error: unknown) => (isRetried(error) ? charge() : Promise.reject(error)));
          const receipt = await charge();
          return job.attempt === 1 ? down() : receipt;
        },
        { errorClasses: { Busy } },
      );
      t.match(view, { state: 'done', result: 3, attempt: 2 });
      t.equal(calls, 3);
    }
  },
);

t.test('changing the result of a step does not change what is stored', async (t) => {
  const seen: unknown[] = [];
  await runJob(async (job) => {
    const result = await job.step('list', () => ({ names: ['ann', 'bob'], at: new Date(0) }));
    seen.push(structuredClone(result));
    result.names.shift();
    await job.setProgress(job.attempt);
    await job.step(`later ${job.attempt}`, () => undefined);
    down();
  });
  t.strictSame(seen, Array(3).fill({ names: ['ann', 'bob'], at: '1970-01-01T00:00:00.000Z' }));
});

t.test('a result that cannot be stored fails the job at once, even if the handler catches it', async (t) => {
  const results = [new Map(), 1n, 'x'.repeat(1024 * 1024), { toJSON: down }];
  for (const result of results) {
    let calls = 0;
    const view = await runJob(async (job) => {
      for (let i = 0; i < 3; i += 1) await job.step('notify', () => ((calls += 1), result)).catch(() => null);
    });
    t.match(view, {
      state: 'failed',
      attempt: 1,
      error: /^KvdError: the result of step 'notify' cannot be stored/,
    });
    t.equal(calls, 1);
  }
});

t.test(
  'progress updates that are not awaited are coalesced, stored before the job ends, and harmless afterwards',
  async (t) => {
    let ended: Job | undefined;
    const before = await kv.revision();
    const warned = warning(/progress of job 'a\/1' is not stored.*NaN/);
    const view = await runJob((job) => {
      ended = job;
      void job.setProgress(Number.NaN);
      for (let i = 1; i <= 1_000; i += 1) void job.setProgress(i);
    });
    t.match(view, { state: 'done', progress: 1_000 });
    t.ok((await kv.revision()) - before < 20);
    await warned;
    await t.resolves(ended?.setProgress('late') as Promise<void>);
    t.notOk(ended?.signal.aborted);

    const queue = kv.queue('cancelled');
    const begun: Job[] = [];
    const worker = queue.work((job) => (begun.push(job), never()));
    await queue.add(null, { id: 'a' });
    await until('the job', () => begun.length);
    await Promise.all([queue.cancel('a'), begun[0]?.setProgress(1), begun[0]?.setProgress(2)]);
    await t.resolves(begun[0]?.setProgress(3) as Promise<void>);
    await worker.close();
  },
);

t.test('each step is written once, and steps totaling more than 1 MiB are resumed', async (t) => {
  const fromRevision = (await kv.revision()) + 1;
  let calls = 0;
  const view = await runJob(async (job) => {
    const lengths = [];
    for (const letter of 'abc') {
      lengths.push((await job.step(letter, () => ((calls += 1), letter.repeat(400_000)))).length);
      await job.setProgress(letter);
    }
    return job.attempt === 1 ? down() : lengths;
  });
  t.match(view, { result: [400_000, 400_000, 400_000], attempt: 2, progress: 'c' });
  t.equal(calls, 3);
  let bytes = 0;
  for await (const { events } of kv.history({ prefix: `kvd/queue/job-${queues}/`, fromRevision }))
    for (const { value } of events) bytes += value?.length ?? 0;
  t.ok(bytes > 1_200_000 && bytes < 1_210_000, `${bytes} bytes were written`);
});

t.test('steps that a worker of 0.4.0 left in the notes survive new steps and progress', async (t) => {
  const queue = kv.queue('legacy');
  await queue.add(null, { id: 'a', attempts: 4, backoffMs: 0 });
  await kv.put('kvd/queue/legacy/notes/a', '{"progress":0,"steps":{"charge":"old"}}');
  let notes: unknown;
  const worker = queue.work(async (job) => {
    const results = [
      await job.step('pay', () => job.step('charge', () => 'again')),
      await job.step('pack', () => job.attempt),
    ];
    await job.setProgress(job.attempt);
    notes = (await kv.get('kvd/queue/legacy/notes/a'))?.json();
    return job.attempt < 3 ? down() : results;
  });
  t.strictSame(await queue.result('a'), ['old', 1]);
  t.strictSame(notes, { progress: 3, steps: { charge: 'old' } });
  await worker.close();
});

t.test('every attempt gets exactly the stored result of a step', async (t) => {
  const results: unknown[] = [];
  await runJob(async (job) => {
    results.push(await job.step('round', () => Math.round(-0.2)));
    if (job.attempt === 1) down();
  });
  t.ok(results.length === 2 && results.every((result) => Object.is(result, -0)));
});

t.test('notes of any nesting depth do not stop the worker, and are preserved verbatim', async (t) => {
  const queue = kv.queue('deep-notes');
  const key = 'kvd/queue/deep-notes/notes/a';
  const deep = '['.repeat(20_000) + ']'.repeat(20_000);
  const steps = `"steps":{"deep":${deep},"long":12345678901234567890}`;
  await queue.add(null, { id: 'a' });
  await kv.put(key, `{"progress":${deep},${steps}}`);
  const worker = queue.work(async (job) => {
    await job.step('long', down);
    await job.setProgress(1);
    return (await kv.get(key))?.text() === `{"progress":1,${steps}}`;
  });
  t.teardown(() => worker.close());
  t.equal(await queue.result('a', { timeoutMs: 20_000 }), true);
});

t.test('release({ delayMs }) delays the job without using an attempt, awaited or not', async (t) => {
  const queue = kv.queue('released');
  const attempts: number[] = [];
  const worker = queue.work(async (job) => {
    await t.rejects(job.release({ delayMs: Number.NaN }), { code: 'KVD_BAD_REQUEST' });
    if (attempts.push(job.attempt) === 1) await job.release({ delayMs: 20.5 });
    else void job.release({ delayMs: 3_600_000 });
  });
  await queue.add(null, { id: 'a', attempts: 1 });
  await until('the long delay', async () => ((await queue.get('a'))?.startMs ?? 0) > Date.now() + 3_000_000);
  t.match(await queue.get('a'), { state: 'delayed', attempt: 0 });
  t.strictSame(attempts, [1, 1]);
  await worker.close();
});

t.test('the first line of a stored error names its causes', async (t) => {
  const refused = Object.assign(new Error('no connection'), { code: 'ECONNREFUSED' });
  const thrown = new TypeError('x'.repeat(5_000), { cause: new AggregateError([refused, 'too slow']) });
  const view = await runJob(() => Promise.reject(thrown));
  t.match(view?.error, /^TypeError: x+…: no connection \(ECONNREFUSED\); too slow\n +at /);
  const foreign = await runJob(() =>
    runInNewContext('throw new Error("outer", { cause: new Error("inner") })'),
  );
  t.match(foreign?.error, /^Error: outer: inner\n/);
});

t.test(
  'a handler that blocks the event loop for longer than ttlMs causes a warning and an error that say so',
  async (t) => {
    const queue = kv.queue('blocked');
    const warned = warning(/job 'a' of queue 'blocked' may run again/);
    const block = () => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_500);
    const stall = async (job: Job) => (block(), once(job.signal, 'abort'));
    let onFailed = (_job: Job, _error: unknown): void => undefined;
    const failure = new Promise((resolve) => (onFailed = (_, error) => resolve(error)));
    const worker = queue.work(stall, { ttlMs: 1_000, onFailed });
    await queue.add(null, { id: 'a', attempts: 1 });
    t.match(await warned, /event loop of this process was blocked.*ttlMs is 1000/);
    await t.rejects(queue.result('a'), { message: /was blocked for longer than its ttlMs/ });
    t.match(await failure, { cause: { message: /event loop of this process was blocked/ } });
    await worker.close();
  },
);

t.test('drop() removes a completed job, and leaves an unfinished one', async (t) => {
  const queue = kv.queue('dropped', { keepMs: 60_000 });
  await queue.add(null, { id: 'a' });
  await t.rejects(queue.drop('a'), { code: 'KVD_NOT_FOUND' });
  const worker = queue.work((job) => job.step('only', () => 'done'));
  await queue.result('a');
  await worker.close();
  await queue.drop('a');
  t.equal(await kv.count({ prefix: 'kvd/queue/dropped/' }), 0);
});

t.test('a handler or onFailed may await close(), and its job ends as usual', async (t) => {
  const queue = kv.queue<string>('closing', { keepMs: 60_000 });
  const ended: string[] = [];
  await Promise.all(['closes', 'also closes', 'slow'].map((id) => queue.add(id, { id })));
  let begun = 0;
  const worker: Worker<string> = queue.work(
    async (job) => {
      begun += 1;
      await until('all handlers', () => begun === 3);
      await (job.id === 'slow' ? kv.put('other', '') : worker.close());
      return ended.push(job.id);
    },
    { concurrency: 3 },
  );
  t.equal(await queue.result('slow'), 1, 'close() has waited for the other job');
  await Promise.all([queue.result('closes'), queue.result('also closes')]);
  await until(
    'the end of the worker',
    async () => (await kv.count({ prefix: 'kvd/queue/closing/worker/' })) === 0,
  );

  await queue.add('fails', { attempts: 1 });
  await new Promise<void>((resolve) => {
    const failing: Worker<string> = queue.work(down, {
      onFailed: async () => resolve(await failing.close()),
    });
  });
});

t.test('a step may await close(), too', async (t) => {
  const queue = kv.queue('closing-step');
  await queue.add(null, { id: 'a' });
  const worker: Worker = queue.work(async (job) => {
    await job.step('stop', () => worker.close());
    return 'closed';
  });
  t.teardown(() => worker.close({ timeoutMs: 0 }));
  t.equal(await queue.result('a', { timeoutMs: 20_000 }), 'closed');
});

t.test('close() that a handler calls without awaiting it waits for that handler', async (t) => {
  const queue = kv.queue('starting', { keepMs: 60_000 });
  await queue.add(null, { id: 'a' });
  const state = await new Promise((resolve) => {
    const worker: Worker = queue.work(async () => {
      void worker.close().then(async () => resolve((await queue.get('a'))?.state));
      for (let i = 0; i < 5; i += 1) await kv.put('other', '');
    });
  });
  t.equal(state, 'done');
});

t.test('close() honors its timeout while onFailed hangs', async (t) => {
  const queue = kv.queue('hanging');
  let isCalled = false;
  const worker = queue.work(down, { onFailed: () => ((isCalled = true), never()) });
  await queue.add(null, { attempts: 1 });
  await until('onFailed', () => isCalled);
  await t.resolves(worker.close({ timeoutMs: 10 }));
  await until(
    'the end of the worker',
    async () => (await kv.count({ prefix: 'kvd/queue/hanging/worker/' })) === 0,
  );
});

t.test('close() returns while the cluster is down, long before the lease expires', async (t) => {
  const queue = kv.queue('outage');
  const options = { ttlMs: 600_000 };
  const begun: Job[] = [];
  const busy = queue.work((job) => (begun.push(job), never()), options);
  await queue.add(null);
  await until('the job', () => begun.length);
  const idle = queue.work(never, options);
  await until('both workers', async () => (await kv.count({ prefix: 'kvd/queue/outage/worker/' })) === 2);
  await Promise.all([1, 2, 3].map((id) => cluster.kill(id)));
  const starting = queue.work(never, options);
  const startMs = performance.now();
  await Promise.all([busy, idle, starting].map((worker) => worker.close({ timeoutMs: 100 })));
  t.ok(performance.now() - startMs < 4_000, 'sooner than one request times out');
  t.match(begun[0]?.signal.reason, { code: 'KVD_CLOSED' });
  t.notOk([busy, idle, starting].some(({ signal }) => signal.aborted));
});
