/** A wait that the handler does not visibly await is refused under `strictSignals`. */
import { type Job } from '@kvd/client';
import t from 'tap';
import { until } from '../../support/kvd-process.js';
import {
  type Handler,
  hasWarned,
  newLatch,
  receive,
  REFUSAL,
  resultOf,
  send,
  STRICT,
} from './support/signal-races.js';
import {
  DAY_MS,
  MODES,
  newLimiter,
  newMutex,
  newQueue,
  start,
  startWork,
  waitsFor,
} from './support/workflow-cluster.js';

type Task = () => Promise<unknown>;
type Limit = (task: Task) => Promise<unknown>;

/** One loop runs all tasks, and starts the first at once. It makes the same calls as a listener. */
function newTaskQueue(): Limit {
  const tasks: Task[] = [];
  const drain = async (): Promise<void> => {
    for (; tasks.length > 0; tasks.shift()) await tasks[0]?.();
  };
  return (task) =>
    new Promise((resolve, reject) => {
      if (tasks.push(() => task().then((value) => resolve(value), reject)) === 1) void drain();
    });
}

const LIMITS: Record<string, () => Limit> = {
  'no limiter': () => (task) => task(),
  'a chain of promises': newLimiter,
  'a task queue': newTaskQueue,
  'a mutex': newMutex,
};
const RACES: Record<string, (inputs: Promise<unknown>[]) => Promise<unknown>> = {
  resolvers: (inputs) =>
    new Promise((resolve, reject) => {
      for (const input of inputs) input.then(resolve, reject);
    }),
  callbacks: (inputs) =>
    new Promise((resolve, reject) => {
      for (const input of inputs) input.then((value) => resolve(value), reject);
    }),
};

for (const [limiter, newLimit] of Object.entries(LIMITS))
  for (const [kind, race] of Object.entries(RACES))
    for (const winner of ['a signal', 'a timer'])
      t.test(`a wait in ${limiter} loses to ${winner} in a race of ${kind}`, async (t) => {
        for (const begin of [start, startWork]) {
          const received: unknown[] = [];
          const [timer, fire] = newLatch();
          const handler = async (job: Job): Promise<unknown> => {
            const limit = newLimit();
            const loser = limit(async () => received.push(await job.waitFor('x')));
            await race([loser, winner === 'a timer' ? timer : job.waitFor('y', { background: true })]);
            return limit(() => job.waitFor('x'));
          };
          const queue = await begin(t, handler, STRICT);
          await until(async () => /suspended|failed/.test(String((await queue.get('a'))?.state)), 'the wait');
          fire();
          await send(queue, 'y', 'x');
          await t.rejects(resultOf(queue), REFUSAL);
          t.strictSame(received, []);
        }
      });

/** Each gives [1, 2] for the signals x, x and y, through waits that are hidden. */
const HIDDEN: Record<string, Handler> = {
  'a listener': async (job, options) => {
    const seen: unknown[] = [];
    const listen = async (): Promise<void> => {
      for (;;) seen.push(await job.waitFor('x', options));
    };
    listen().catch(() => undefined);
    await job.waitFor('y');
    return seen;
  },
  'a pool': async (job, options) => {
    const limit = newLimiter();
    const seen = await Promise.all([1, 2].map(() => limit(() => job.waitFor('x', options))));
    await job.waitFor('y');
    return seen;
  },
  'a function that is awaited after a race that it has lost': async (job, options) => {
    const first = newLimiter()(() => job.waitFor('x', options));
    await Promise.race([first, job.step('ask', () => undefined)]);
    const second = await job.waitFor('x');
    await job.waitFor('y');
    return [await first, second];
  },
};

/** Each gives [1, 2] for two signals x. */
const VISIBLE: Record<string, (job: Job) => Promise<unknown>> = {
  'a sequence': async (job) => [await job.waitFor('x'), await receive(job)],
  'Promise.all()': (job) => Promise.all([receive(job), job.waitFor('x').then(Number)]),
  'Promise.allSettled()': async (job) =>
    (await Promise.allSettled([job.waitFor('x'), receive(job)])).map((each) => 'value' in each && each.value),
  races: async (job) => {
    const stop = job.waitFor('stop');
    const never = async (): Promise<string> => String(await job.waitFor('never'));
    return [await Promise.race([receive(job), stop, never()]), await Promise.any([job.waitFor('x'), stop])];
  },
  'calls that are awaited later': async (job) => {
    const [first, second] = [job.waitFor('x'), job.waitFor('x')];
    await job.step('ask', () => undefined);
    return [await first, await second];
  },
  'a loser that is awaited again': async (job) => {
    const first = job.waitFor('x');
    await Promise.race([first, job.step('ask', () => undefined)]);
    return [await first, await receive(job)];
  },
  'a losing function that is returned': async (job) => {
    const first = async (): Promise<number> => {
      const loser = receive(job);
      await Promise.race([loser, job.step('ask', () => undefined)]);
      return loser;
    };
    return [await first(), await receive(job)];
  },
  'a call with a separate catch()': async (job) => {
    const first = job.waitFor('x');
    first.catch(() => undefined);
    return [await first, await receive(job)];
  },
  'calls that are returned': async (job) => {
    const next = async (): Promise<unknown> => job.waitFor('x');
    return [await next(), await job.waitFor('x').finally(() => undefined)];
  },
  'a callback of finally()': async (job) => {
    const seen: number[] = [];
    // oxlint-disable-next-line typescript/no-misused-promises
    await job.step('ask', () => undefined).finally(async () => seen.push(await receive(job)));
    return [...seen, await receive(job)];
  },
  'a protected scope': (job) => job.nonCancelable(async (job) => [await receive(job), await receive(job)]),
};

for (const [mode, options] of MODES) {
  for (const [name, handler] of Object.entries(HIDDEN)) {
    t.test(`${name} is refused until it is declared, and then has all its signals (${mode})`, async (t) => {
      let background = false;
      const queue = await start(t, (job) => handler(job, { background }), { ...options, ...STRICT });
      await t.rejects(resultOf(queue), REFUSAL, 'before any signal comes');
      await send(queue, 'x', 'x', 'y');
      background = true;
      await queue.retry('a');
      t.strictSame([await resultOf(queue), hasWarned(queue)], [[1, 2], false]);
    });

    t.test(`${name} that is declared is not taken for a loser (${mode})`, async (t) => {
      const queue = await start(t, (job) => handler(job, { background: true }), options);
      await waitsFor(queue, 'x');
      await send(queue, 'x', 'x', 'y');
      t.strictSame([await resultOf(queue), hasWarned(queue)], [[1, 2], false]);
    });
  }

  for (const [name, handler] of Object.entries(VISIBLE))
    t.test(`the waits of ${name} need no declaration (${mode})`, async (t) => {
      for (const begin of [start, startWork]) {
        const queue = await begin(t, handler, { ...options, ...STRICT });
        await waitsFor(queue, 'x');
        await send(queue, 'x', 'x');
        t.strictSame([await resultOf(queue), hasWarned(queue)], [[1, 2], false]);
      }
    });
}

t.test('a forwarded function that has visibly lost takes no signal', async (t) => {
  const queue = await start(t, async (job) => {
    const wrapped = new Promise((resolve, reject) => void receive(job).then(resolve, reject));
    await Promise.race([wrapped, job.waitFor('y')]);
    return job.waitFor('x');
  });
  await send(queue, 'y', 'x');
  t.strictSame([await resultOf(queue), hasWarned(queue)], [2, false]);
});

for (const end of ['return', 'finishIfSignalsRead'])
  t.test(`${end} interrupts a listener, and waits for a protected one`, async (t) => {
    for (const isProtected of [false, true]) {
      let isShipped = false;
      const order = async (job: Job): Promise<void> => {
        await job.step('charge', () => undefined);
        await job.sleep('pack', isProtected ? 1 : DAY_MS);
        isShipped = await job.step('ship', () => true);
      };
      const queue = await start(t, async (job) => {
        const signal = job.waitFor('x', { background: true });
        await new Promise((resolve) => {
          const listener = (): Promise<void> => {
            resolve(undefined);
            return isProtected ? job.nonCancelable(order) : order(job);
          };
          signal.then(listener).catch(() => undefined);
        });
        if (end !== 'return') await job.finishIfSignalsRead(null);
      });
      await send(queue, 'x');
      await resultOf(queue);
      t.equal(isShipped, isProtected);
    }
  });

t.test('a declared wait that visibly loses a race takes no signal', async (t) => {
  const queue = await start(t, async (job) => {
    await Promise.race([job.waitFor('x', { background: true }), job.waitFor('y')]);
    return job.waitFor('x');
  });
  await send(queue, 'y', 'x');
  t.equal(await resultOf(queue), 2);
});

t.test('hidden waits for different signals cause no warning', async (t) => {
  const limit = newLimiter();
  const queue = await start(t, (job) =>
    Promise.all(['x', 'y'].map((name) => limit(() => job.waitFor(name)))),
  );
  await send(queue, 'x', 'y');
  t.strictSame([await resultOf(queue), hasWarned(queue)], [[1, 2], false]);
});

t.test('both options take only true or false', async (t) => {
  t.throws(() => newQueue().workflow(String, { strictSignals: 1 as never }), /strictSignals: expected true/);
  const queue = await start(t, (job) => job.waitFor('x', { background: 'yes' as never }));
  await t.rejects(resultOf(queue), /background: expected true or false/);
});
