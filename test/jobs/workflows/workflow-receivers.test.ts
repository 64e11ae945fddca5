/** Of several waits for one signal, the oldest receives it, unless it has lost a race. */
import { type Job, op, type Queue, type WorkOptions } from '@kvd/client';
import t, { type Test } from 'tap';
import { kv, MODES, newQueue, QUIET, raise, start, waitsFor, warnings } from './support/workflow-cluster.js';

const receive = async (job: Job): Promise<string> => String(await job.waitFor('x'));
async function receiveLater(job: Job): Promise<string> {
  await job.waitFor('y');
  return receive(job);
}
/** Unlike `Promise.race()`, the worker cannot observe it. */
const handWrittenRace = (...inputs: Promise<unknown>[]): Promise<unknown> =>
  new Promise((resolve, reject) => {
    for (const input of inputs) input.then(resolve, reject);
  });

/** Its promise has two subscribers, so that an async stack trace ends there. */
function limit<T>(task: () => Promise<T>): Promise<T> {
  const result = Promise.resolve().then(task);
  result.catch(() => undefined);
  return result;
}

const raceOfCallbacks = (...inputs: Promise<unknown>[]): Promise<unknown> =>
  new Promise((resolve) => {
    for (const input of inputs) void input.then((value) => resolve(value));
  });

type Handler = (job: Job) => Promise<unknown>;

/** Both waits for `x` are needed, and no trace shows that for the first. The signal `y` precedes the second. */
const HIDDEN_RECEIVERS: Record<string, Handler> = {
  'is inside a limiter': (job) => Promise.all([limit(() => receive(job)), receiveLater(job)]),
  'is awaited last': async (job) => {
    const first = receive(job);
    const second = await receiveLater(job);
    return [await first, second];
  },
  'began together with a step': async (job) => {
    await job.waitFor('y');
    const receivers = [];
    for (const name of ['ann', 'bob']) {
      receivers.push(receive(job));
      await job.step(`ask ${name}`, () => undefined);
    }
    return Promise.all(receivers);
  },
};
const pool: Handler = (job) => Promise.all([limit(() => receive(job)), limit(() => receiveLater(job))]);

/** At the signal `y`, each leaves a wait for `x` behind, and no trace leads from that to the race. */
const TRACED_AT_FIRST: Record<string, Handler> = {
  'a hand-written race': (job) => handWrittenRace(receive(job), job.waitFor('y')),
  'a failed Promise.all()': (job) => {
    const fail = async (): Promise<never> => raise(await job.waitFor('y'));
    return Promise.all([receive(job), fail()]).catch(() => undefined);
  },
};
const NEVER_TRACED: Record<string, Handler> = {
  'a race with a limiter': (job) => Promise.race([limit(() => receive(job)), job.waitFor('y')]),
  'a race of two limiters': (job) =>
    Promise.race([limit(() => receive(job)), limit(async () => String(await job.waitFor('y')))]),
  'a race of callbacks': (job) => raceOfCallbacks(receive(job), job.waitFor('y')),
  'a hand-written race inside a limiter': (job) =>
    limit(() => handWrittenRace(receive(job), job.waitFor('y'))),
};

const withNextRound =
  (race: Handler): Handler =>
  async (job) => {
    await race(job);
    return receive(job);
  };

/** Like start(), for a worker of `work()`. */
async function startWork(t: Test, handler: Handler, options: WorkOptions): Promise<Queue> {
  const queue = newQueue();
  const worker = queue.work(handler, { ...QUIET, ...options });
  t.teardown(() => worker.close({ timeoutMs: 0 }));
  await queue.add(null, { id: 'a' });
  return queue;
}

/** Sends `y`, and then `x` twice. Returns the job's result, and whether the worker has warned of a guess. */
async function outcomeOf(queue: Queue): Promise<{ result: unknown; hasWarned: boolean }> {
  await queue.signal('a', 'y');
  await waitsFor(queue, 'x#2');
  await kv
    .txn()
    .then(...[1, 2].map((data) => op.signal(queue.name, 'a', 'x', data)))
    .commit();
  const result = await queue.result('a', { timeoutMs: 30_000 });
  const isGuess = (message: string): boolean =>
    message.includes(`queue '${queue.name}'`) && message.includes('may have lost a race');
  return { result, hasWarned: warnings.some(isGuess) };
}

/** The first wait for `x` is still needed when the second begins, and loses at the signal `stop`. */
const LATE_LOSERS: Record<string, (job: Job) => Promise<unknown>> = {
  'a later round': async (job) => {
    const stop = job.waitFor('stop').then(() => Promise.reject(new Error('stopped')));
    await Promise.all([receive(job), receiveLater(job), stop]).catch(() => undefined);
    void job.waitFor('end');
    return receive(job);
  },
  'another branch': async (job) => {
    const loser = handWrittenRace(receive(job), job.waitFor('stop')).then(() => job.waitFor('end'));
    return (await Promise.all([loser, receiveLater(job)]))[1];
  },
};

for (const [mode, options] of MODES) {
  t.test(`a branch keeps its turn for a signal when another one's wait loses a race (${mode})`, async (t) => {
    const handler = async (job: Job): Promise<unknown> => {
      const hasty = (): Promise<unknown> =>
        Promise.race([job.waitFor('y'), job.waitFor('x')]).then(() => job.waitFor('x'));
      return Promise.all([job.waitFor('x'), hasty()]);
    };
    const queue = await start(t, handler, options);
    await waitsFor(queue, 'y');
    await queue.signal('a', 'y');
    await waitsFor(queue, 'x#3');
    for (const data of [1, 2]) await queue.signal('a', 'x', data);
    t.strictSame(await queue.result('a'), [1, 2]);
  });

  t.test(
    `of two branches without a race, the one that has waited longer gets a signal (${mode})`,
    async (t) => {
      const queue = await start(t, (job) => Promise.all([receive(job), receiveLater(job)]), options);
      t.strictSame(await outcomeOf(queue), { result: ['1', '2'], hasWarned: false });
    },
  );

  for (const [first, handler] of Object.entries(HIDDEN_RECEIVERS))
    t.test(`the older wait goes first if it ${first} (${mode})`, async (t) => {
      for (const begin of [start, startWork])
        t.strictSame((await outcomeOf(await begin(t, handler, options))).result, ['1', '2']);
    });

  t.test(`two receivers in a pool lose no signal, and work() keeps their order (${mode})`, async (t) => {
    const { result, hasWarned } = await outcomeOf(await start(t, pool, options));
    t.strictSame([(result as string[]).toSorted(), hasWarned], [['1', '2'], true]);
    t.strictSame((await outcomeOf(await startWork(t, pool, options))).result, ['1', '2']);
  });

  for (const [name, race] of Object.entries({ ...TRACED_AT_FIRST, ...NEVER_TRACED }))
    t.test(
      `the loser of ${name} leaves its signal to the next round, or work() warns (${mode})`,
      async (t) => {
        const handler = withNextRound(race);
        t.strictSame(await outcomeOf(await start(t, handler, options)), { result: '1', hasWarned: true });
        const { result, hasWarned } = await outcomeOf(await startWork(t, handler, options));
        t.ok(hasWarned);
        if (name in TRACED_AT_FIRST) t.equal(result, '1');
      },
    );

  for (const [receiver, handler] of Object.entries(LATE_LOSERS))
    t.test(
      `a wait that keeps its turn, and then loses, leaves its signal to ${receiver} (${mode})`,
      async (t) => {
        const queue = await start(t, handler, options);
        await queue.signal('a', 'y');
        await waitsFor(queue, 'x#2');
        await queue.signal('a', 'stop');
        await waitsFor(queue, 'end');
        await queue.signal('a', 'end');
        await queue.signal('a', 'x', 1);
        t.equal(await queue.result('a', { timeoutMs: 30_000 }), '1');
      },
    );
}
