/** Structured workflows on real replicas: repairs, rare cases and bad input. See also patterns.quick.test.ts and structured-property.test.ts. */
import { once } from 'node:events';
import type { Job, Queue, WorkOptions } from '@kvd/client';
import t, { type Test } from 'tap';
import { until } from '../../support/kvd-process.js';
import { newLatch, resultOf, send } from './support/signal-races.js';
import {
  DAY_MS,
  kv,
  newQueue,
  QUIET,
  raise,
  reaches,
  start,
  startWork,
  waitsFor,
} from './support/workflow-cluster.js';

const STRUCTURED = { ...QUIET, structured: true };
const begin = (t: Test, handler: (job: Job) => unknown, options: WorkOptions = {}): Promise<Queue> =>
  start(t, handler, { ...STRUCTURED, ...options });
const namesOf = async (queue: Queue): Promise<string> =>
  (await queue.history('a')).map(({ name }) => name).join();
const untilAborted = (signal: AbortSignal): Promise<never> =>
  once(signal, 'abort').then(() => raise(signal.reason));

for (const culprit of ['a step', 'the code of a branch'])
  t.test(
    `after ${culprit} has failed all(), a retry repeats the steps and children that were canceled`,
    async (t) => {
      let isBroken = true;
      const children = newQueue();
      const worker = children.workflow((job) => job.waitFor('go'), STRUCTURED);
      t.teardown(() => worker.close());
      const check = (): unknown => (isBroken ? raise(new TypeError('broken')) : 'checked');
      const queue = await begin(t, (job) =>
        job.all([
          (job) => job.waitFor('x').then(() => (culprit === 'a step' ? job.step('check', check) : check())),
          (job) =>
            job.step('slow', ({ signal }) => (isBroken ? untilAborted(signal) : 'slow'), {
              interruptible: true,
            }),
          (job) => job.call('child', children, null, { id: 'a' }),
          (job) => job.waitFor('y'),
        ]),
      );
      await waitsFor(children, 'go');
      await send(queue, 'x');
      await t.rejects(resultOf(queue), /broken/);
      isBroken = false;
      await queue.retry('a');
      await waitsFor(children, 'go');
      await Promise.all([send(children, 'go'), send(queue, 'y')]);
      t.strictSame(await resultOf(queue), ['checked', 'slow', 1, 1]);
    },
  );

t.test(
  'an interruptible step that has lost in its backoff leaves no wait behind, and a retry of the job does not repeat it',
  async (t) => {
    let attempts = 0;
    let isBroken = true;
    const queue = await begin(t, async (job) => {
      const { key } = await job.race({
        flaky: (job) =>
          job.step('flaky', () => raise(new Error(`${++attempts}`)), {
            backoffMs: DAY_MS,
            interruptible: true,
          }),
        stopped: (job) => job.waitFor('x'),
      });
      await job.sleep('rest', 2 * DAY_MS);
      return isBroken ? raise(new Error('broken')) : key;
    });
    await waitsFor(queue, 'x');
    await send(queue, 'x');
    await waitsFor(queue, 'rest');
    await queue.runNow('a');
    await t.rejects(resultOf(queue), /broken/);
    isBroken = false;
    await queue.retry('a', { force: true });
    t.strictSame([await resultOf(queue), attempts], ['stopped', 1]);
  },
);

t.test('a compensation that fails in a loser fails the race, and a retry completes it', async (t) => {
  let isBroken = true;
  const undo = (job: Job): Promise<unknown> => job.step('undo', () => isBroken && raise(new Error('broken')));
  const queue = await begin(t, (job) =>
    job.race({
      loser: (job) => job.waitFor('x').catch(() => job.nonCancelable(undo)),
      winner: (job) => job.step('win', () => 1),
    }),
  );
  await t.rejects(resultOf(queue), /broken/);
  isBroken = false;
  await queue.retry('a');
  t.strictSame(await resultOf(queue), { key: 'winner', value: 1 });
});

t.test('finish() in a branch waits for the nonCancelable() of another, and not for its own', async (t) => {
  const queue = await begin(t, (job) =>
    job.all([
      (job) => job.nonCancelable((job) => job.waitFor('x').then(() => job.step('undo', String))),
      (job) => job.nonCancelable((_inner) => job.finishWith('finished')),
      (job) => job.waitFor('never'),
    ]),
  );
  await waitsFor(queue, 'x');
  await send(queue, 'x');
  t.strictSame([await resultOf(queue), await namesOf(queue)], ['finished', 'x,undo']);
});

t.test('finishIfSignalsRead() counts the signal that a loser has given back', async (t) => {
  const queue = newQueue();
  await queue.add(null, { id: 'a' });
  await send(queue, 'x', 'y');
  const handler = async (job: Job): Promise<void> => {
    const keys: string[] = [];
    do keys.push((await job.race({ y: (job) => job.waitFor('y'), x: (job) => job.waitFor('x') })).key);
    while (!(await job.finishIfSignalsRead(keys)));
  };
  await start(t, handler, STRUCTURED, queue);
  t.strictSame(await resultOf(queue), ['x', 'y']);
});

t.test(
  'a worker that is closing still lets a branch win against a step that runs until it is canceled',
  async (t) => {
    const queue = newQueue();
    const [running, onRunning] = newLatch();
    const handler = (job: Job): Promise<unknown> =>
      job.race({
        heartbeat: (job) =>
          job.step(
            'heartbeat',
            ({ signal }) => {
              onRunning();
              return untilAborted(signal);
            },
            { interruptible: true },
          ),
        work: (job) => job.waitFor('x').then(() => job.step('work', () => 1)),
      });
    const worker = queue.workflow(handler, STRUCTURED);
    await queue.add(null, { id: 'a' });
    await running;
    await Promise.all([worker.close(), send(queue, 'x')]);
    t.strictSame(await resultOf(queue), { key: 'work', value: 1 });
  },
);

t.test('a request to cancel reaches the child of a replay whose data takes long to validate', async (t) => {
  const validate = async (value: unknown): Promise<{ value: unknown }> => {
    for (let read = 0; read < 5; read += 1) await kv.get('anything');
    return { value };
  };
  const queue = kv.queue(newQueue().name, { schema: { '~standard': { version: 1, validate } } });
  const children = newQueue();
  await start(
    t,
    (job) => job.call('child', children, null, { id: 'a' }),
    { ...STRUCTURED, maxCachedJobs: 0 },
    queue,
  );
  await waitsFor(queue, 'child');
  await queue.requestCancel('a');
  await t.rejects(resultOf(queue), /was asked to cancel/);
  t.equal(await children.get('a'), undefined);
});

t.test('a canceled branch can neither complete nor release the job', async (t) => {
  for (const method of ['finish', 'finishIfSignalsRead', 'release', 'finishWith'] as const) {
    const end = (job: Job): Promise<unknown> =>
      method === 'finishWith' ? job.finishWith('shipped') : job[method]();
    const queue = await begin(t, (job) =>
      job.race({
        loser: (job) =>
          job
            .step('ship', ({ signal }) => untilAborted(signal).catch(String), { interruptible: true })
            .then(() => end(job)),
        winner: (job) => job.step('win', () => 1),
      }),
    );
    t.strictSame(await resultOf(queue), { key: 'winner', value: 1 }, method);
  }
});

t.test('a cancellation fires the signal of a nested step', async (t) => {
  const nest = (job: Job, depth: number): Promise<unknown> =>
    job.step('nest', ({ signal }) => (depth === 0 ? untilAborted(signal) : nest(job, depth - 1)), {
      interruptible: true,
    });
  const queue = await begin(t, (job) =>
    job.race({ loser: (job) => nest(job, 2), winner: (job) => job.step('win', () => 1) }),
  );
  t.strictSame(await resultOf(queue), { key: 'winner', value: 1 });
});

t.test(
  'a step that close() has cut off runs again after a request to cancel, and is compensated',
  async (t) => {
    const queue = newQueue();
    const keys: string[] = [];
    const handler = async (job: Job): Promise<void> => {
      for (const name of ['first', 'second'])
        await job.step(
          name,
          ({ idempotencyKey, signal }) => keys.push(idempotencyKey) % 2 === 0 || untilAborted(signal),
        );
      try {
        await job.waitFor('x');
      } finally {
        await job.nonCancelable((job) => job.step('undo', String));
      }
    };
    await queue.add(null, { id: 'a' });
    for (const runs of [1, 3]) {
      const worker = queue.workflow(handler, STRUCTURED);
      await until(async () => keys.length === runs, 'the step');
      await worker.close({ timeoutMs: 0 });
    }
    await queue.requestCancel('a');
    await start(t, handler, STRUCTURED, queue);
    await t.rejects(resultOf(queue), /was asked to cancel/);
    t.strictSame([await namesOf(queue), new Set(keys).size], ['first,kvd:cancel,second,undo', 2]);
  },
);

t.test('canceled children that have not started are deleted, and a retry adds them again', async (t) => {
  let isBroken = true;
  const children = newQueue();
  const queue = await begin(t, (job) =>
    job.all([
      (job) => job.call('queued', children, 1, { id: 'a' }),
      (job) => job.call('delayed', children, 2, { id: 'b', delayMs: isBroken ? DAY_MS : 0 }),
      (job) => job.waitFor('x').then(() => job.step('check', () => isBroken && raise(new Error('broken')))),
    ]),
  );
  await waitsFor(queue, 'delayed');
  await send(queue, 'x');
  await t.rejects(resultOf(queue), /broken/);
  t.strictSame([await children.get('a'), await children.get('b')], [undefined, undefined]);
  isBroken = false;
  const worker = children.work((job) => job.data);
  t.teardown(() => worker.close());
  await queue.retry('a');
  t.strictSame(await resultOf(queue), [1, 2, false]);
});

t.test('a canceled pool compensates only the items whose step has succeeded', async (t) => {
  const released: string[] = [];
  const book = async (job: Job, city: string): Promise<void> => {
    const room = await job.step('reserve', () => city);
    try {
      await job.waitFor(city);
    } catch {
      await job.nonCancelable((job) => job.step('release', () => released.push(room)));
    }
  };
  const branches = ['York', 'Bath', 'Ely'].map((city) => (job: Job) => book(job, city));
  const queue = await start(t, (job) => job.all(branches, { concurrency: 1 }), { structured: true });
  await waitsFor(queue, 'York');
  await queue.requestCancel('a');
  await t.rejects(resultOf(queue), /asked to cancel/);
  t.strictSame(released, ['York']);
});

t.test('a branch without a result is null in the result of the job', async (t) => {
  const run = async (job: Job): Promise<unknown> => ({
    all: await job.all([(job) => job.sleep('nap', 0), (_job) => 1]),
  });
  for (const handler of [run, async (job: Job) => job.finishWith(await run(job))])
    t.strictSame(await resultOf(await begin(t, handler)), { all: [null, 1] });
});

t.test('a worker that is closing starts no further step of a pool inside a race', async (t) => {
  const queue = newQueue();
  const ends: (() => void)[] = [];
  const branches = ['x', 'y', 'z'].map(
    (name) => (job: Job) => job.step(name, () => new Promise<void>((resolve) => ends.push(resolve))),
  );
  const worker = queue.workflow(
    (job) =>
      job.race({
        pool: (job) => job.all(branches, { concurrency: 2 }),
        late: (job) => job.sleep('due', DAY_MS),
      }),
    STRUCTURED,
  );
  await queue.add(null, { id: 'a' });
  await until(async () => ends.length === 2, 'two steps');
  const closed = worker.close();
  for (const [index, end] of ends.entries()) {
    end();
    await until(async () => (await queue.history('a')).length > index, 'the outcome');
  }
  await closed;
  t.equal(await namesOf(queue), 'x,y');
});

const OVERLAPS: [message: RegExp, handler: (job: Job) => Promise<unknown>][] = [
  [
    /sleep\('nap'\).*waitFor\('x'\).*job\.race\(\)/,
    (job) => Promise.race([job.waitFor('x'), job.sleep('nap', 1)]),
  ],
  [/waitFor\('x'\).*step\('ask'\)/, (job) => Promise.all([job.step('ask', String), job.waitFor('x')])],
  [/waitFor\('x'\) was called while job\.race\(\)/, (job) => job.race({ outer: (_job) => job.waitFor('x') })],
  [
    /nonCancelable\(\).*waitFor\('x'\)/,
    (job) => Promise.all([job.all([(job) => job.waitFor('x')]), job.nonCancelable(String)]),
  ],
];
t.test('an overlap fails the job even if the handler catches it, and keeps the signal', async (t) => {
  for (const [message, handler] of OVERLAPS) {
    let isCorrected = false;
    const queue = newQueue();
    await queue.add(null, { id: 'a' });
    await send(queue, 'x');
    await start(t, (job) => (isCorrected ? job.waitFor('x') : handler(job).catch(String)), STRUCTURED, queue);
    await t.rejects(resultOf(queue), message);
    isCorrected = true;
    await queue.retry('a');
    t.equal(await resultOf(queue), 1);
  }
});

t.test('branches without calls, and ordinary promises', async (t) => {
  const queue = await begin(t, async (job) => {
    const step = job.step('step', String);
    await step;
    const pair: [number, string] = await job.all([(_job) => 1, async (job) => job.id]);
    const winner = await job.race({ never: (job) => job.waitFor('x'), now: (_job) => 1 });
    return [Object.getPrototypeOf(step) === Promise.prototype, await job.all([]), pair, winner];
  });
  t.strictSame(await resultOf(queue), [true, [], [1, 'a'], { key: 'now', value: 1 }]);
});

t.test('a loser that catches its cancellation in an endless loop fails the job', async (t) => {
  const stubborn = async (job: Job): Promise<never> => {
    for (;;) await job.sleep('nap', DAY_MS).catch(String);
  };
  const queue = await begin(t, (job) => job.race({ stubborn, now: (_job) => 1 }));
  await reaches(queue, 'failed');
  await t.rejects(resultOf(queue), /keeps calling job\.sleep\('nap'\)/);
});

t.test('invalid arguments and options are refused', async (t) => {
  const mistakes: [RegExp, (job: Job) => unknown][] = [
    [/race takes an object of functions/, (job) => job.race({})],
    [/race takes an object of functions/, (job) => job.race([String] as never)],
    [/race takes an object of functions/, (job) => job.race({ promise: Promise.resolve() as never })],
    [/all takes an array of functions/, (job) => job.all(null as never)],
    [/0 is not a positive integer/, (job) => job.all([], { concurrency: 0 })],
    [/no option 'limit'/, (job) => job.all([], { limit: 1 } as never)],
    [/cannot be called inside a step/, (job) => job.step('outer', () => job.all([]))],
  ];
  for (const [message, handler] of mistakes) await t.rejects(resultOf(await begin(t, handler)), message);
  await t.rejects(resultOf(await startWork(t, (job) => job.all([]))), /needs a worker of queue\.workflow/);
  t.throws(() => newQueue().work(String, STRUCTURED), /only queue\.workflow\(\)/);
  const removed = { structured: /job\.race/, strictCancellation: /Remove it/, strictSignals: /Remove it/ };
  for (const [name, advice] of Object.entries(removed))
    t.throws(() => newQueue().workflow(String, { [name]: false }), advice);
});
