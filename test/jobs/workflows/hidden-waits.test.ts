/** A wait that the handler does not visibly await is refused under `strictSignals`, and otherwise reported (rule H12). */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { type Job, op, type Queue, type WaitForOptions } from '@kvd/client';
import t from 'tap';
import { root } from '../../support/cluster.js';
import { until } from '../../support/kvd-process.js';
import {
  DAY_MS,
  follower,
  kv,
  MODES,
  newLimiter,
  newMutex,
  newQueue,
  outcomesOf,
  passDeadline,
  QUIET,
  raise,
  start,
  startWork,
  waitsFor,
  warnings,
} from './support/workflow-cluster.js';

type Task = () => Promise<unknown>;
type Limit = (task: Task) => Promise<unknown>;
type Handler = (job: Job, options: WaitForOptions) => Promise<unknown>;

const STRICT = { strictSignals: true };
const REFUSAL = { code: 'KVD_JOB_FAILED', message: /strictSignals refuses the wait 'x'.*background: true/ };

const resultOf = (queue: Queue): Promise<unknown> => queue.result('a', { timeoutMs: 30_000 });
const io = (): Promise<unknown> => new Promise((resolve) => setImmediate(resolve));
const warningsOf = (queue: Queue): string[] =>
  warnings.filter((message) => message.includes(`queue '${queue.name}'`));
const hasWarned = (queue: Queue): boolean => warningsOf(queue).length > 0;
const hasFailed = async (queue: Queue): Promise<boolean> => (await queue.get('a'))?.state === 'failed';
async function send(queue: Queue, ...names: string[]): Promise<void> {
  for (const [index, name] of names.entries()) await queue.signal('a', name, index + 1);
}

function newLatch(): [opened: Promise<void>, open: () => void] {
  let open!: () => void;
  const opened = new Promise<void>((resolve) => {
    open = resolve;
  });
  return [opened, open];
}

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
        for (const begin of [start, startWork])
          for (const strictSignals of [true, false]) {
            const received: unknown[] = [];
            const [timer, fire] = newLatch();
            const handler = async (job: Job): Promise<unknown> => {
              const limit = newLimit();
              const loser = limit(async () => received.push(await job.waitFor('x')));
              await race([loser, winner === 'a timer' ? timer : job.waitFor('y', { background: true })]);
              return limit(() => job.waitFor('x'));
            };
            const queue = await begin(t, handler, { strictSignals });
            await until(
              async () => /suspended|failed/.test(String((await queue.get('a'))?.state)),
              'the wait',
            );
            fire();
            await send(queue, 'y', 'x');
            if (strictSignals) {
              await t.rejects(resultOf(queue), REFUSAL);
              t.strictSame(received, []);
            } else await t.resolves(until(async () => hasWarned(queue) || hasFailed(queue), 'a report'));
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

const receive = async (job: Job): Promise<number> => Number(await job.waitFor('x'));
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

/** Each waits for one signal x. */
const FORWARDED: Record<string, (job: Job) => Promise<unknown>> = {
  'a call': (job) => job.waitFor('x'),
  'an async function': receive,
  'a function that runs a step first': async (job) => {
    await job.step('prepare', () => undefined);
    return receive(job);
  },
  'a callback': (job) => job.step('prepare', () => undefined).then(() => receive(job)),
  'a subclass of Promise': (job) => class extends Promise<unknown> {}.resolve(receive(job)),
  'a race': (job) => Promise.race([job.waitFor('x'), job.waitFor('never')]),
  'a Promise.all()': (job) => Promise.all([receive(job), job.step('ask', () => undefined)]),
};
const ABANDONED: Record<string, (job: Job) => Promise<unknown>> = {
  'a call that is never awaited': (job) => {
    void job.waitFor('x');
    return job.waitFor('x');
  },
};
for (const [what, loser] of Object.entries(FORWARDED))
  for (const limiter of ['no limiter', 'a chain of promises'])
    ABANDONED[`${what} that has lost to a pending fallback in ${limiter}`] = (job) =>
      new Promise((resolve, reject) => {
        const fallback = (): void => resolve(LIMITS[limiter]?.()(() => job.waitFor('x')));
        loser(job).then(resolve, reject);
        job.sleep('patience', 1).then(fallback, reject);
      });
for (const [what, handler] of Object.entries(ABANDONED))
  t.test(`${what} is refused or reported`, async (t) => {
    for (const begin of [start, startWork]) {
      await t.rejects(resultOf(await begin(t, handler, STRICT)), /strictSignals refuses the wait 'x/);
      const queue = await begin(t, handler);
      await waitsFor(queue, 'x#2');
      await send(queue, 'x');
      // A newer V8 ends a trace at a resolver that has been used, and rule H7 then fails the job.
      await t.resolves(until(async () => hasWarned(queue) || hasFailed(queue), 'a report'));
    }
  });

for (const [what, loser] of Object.entries(FORWARDED))
  t.test(`${what} that has lost to a timer before a replay is refused or reported`, async (t) => {
    for (const strictSignals of [true, false]) {
      let fire: (() => void) | undefined;
      const handler = async (job: Job): Promise<unknown> => {
        await new Promise((resolve, reject) => {
          loser(job).then(resolve, reject);
          fire ??= () => resolve(undefined);
        });
        return job.waitFor('x');
      };
      const queue = await start(t, handler, { strictSignals, alwaysReplay: true });
      if (strictSignals) {
        await t.rejects(resultOf(queue), REFUSAL);
        continue;
      }
      await waitsFor(queue, 'x');
      fire?.();
      await waitsFor(queue, 'x#2');
      await send(queue, 'x');
      await t.resolves(until(async () => hasWarned(queue) || hasFailed(queue), 'a report'));
    }
  });

t.test(
  'a function that is forwarded before its first call is refused, also after a slow schema',
  async (t) => {
    const validate = (value: unknown): Promise<{ value: unknown }> =>
      new Promise((resolve) => setImmediate(resolve, { value }));
    for (const method of ['workflow', 'work'] as const)
      for (const schema of [undefined, { '~standard': { version: 1, vendor: 'test', validate } } as const]) {
        const queue = kv.queue(newQueue().name, { schema });
        const handler = (job: Job): Promise<unknown> =>
          new Promise((resolve, reject) => void newMutex()(() => receive(job)).then(resolve, reject));
        const worker = queue[method](handler, { ...QUIET, ...STRICT });
        t.teardown(() => worker.close({ timeoutMs: 0 }));
        await queue.add(null, { id: 'a' });
        await t.rejects(resultOf(queue), REFUSAL);
      }
  },
);

t.test('strictSignals reports a handler that continues unobserved, but not the I/O of a step', async (t) => {
  const pauses: [(job: Job) => Promise<unknown>, boolean][] = [
    [io, true],
    [(job) => job.step('ask', () => undefined).then(io), true],
    [(job) => job.step('ask', () => io().then(() => job.step('nested', io))), false],
    [(job) => job.setProgress(1), false],
    [(job) => job.transact('note', op.put('note', '')), false],
    [(job) => job.finishIfSignalsRead(), false],
  ];
  for (const [pause, isReported] of pauses)
    for (const method of ['workflow', 'work'] as const) {
      const queue = newQueue();
      await queue.add(null, { id: 'a' });
      await send(queue, 'x');
      const worker = queue[method]((job) => pause(job).then(() => receive(job)), { ...QUIET, ...STRICT });
      t.teardown(() => worker.close({ timeoutMs: 0 }));
      t.strictSame([await resultOf(queue), hasWarned(queue)], [1, isReported], `${method}: ${String(pause)}`);
    }
});

/** True if an async stack trace passes a `new Promise` that is decided but pending. Only then can a bypass hide a loser. */
const tracesPassLosers = await new Promise<boolean>((report) => {
  const trace = (): void => report(/awaitsRace/.test(String(new Error().stack)));
  const race = new Promise((resolve) => {
    resolve(new Promise(() => undefined));
    void io().then(trace).then(resolve);
  });
  void (async function awaitsRace() {
    await race;
  })();
});
const savedThen = Reflect.get(Promise.prototype, 'then');
const nap = async (job: Job): Promise<void> => {
  await job.sleep('nap', DAY_MS);
};

type Forward = (loser: () => Promise<unknown>, resolve: (value: unknown) => void) => unknown;
/** Each is a way to forward a promise that the wrapper of then() does not see. */
const UNOBSERVED: Record<string, [before: () => unknown, forward: Forward]> = {
  'through a saved reference': [() => undefined, (loser, resolve) => savedThen.call(loser(), resolve)],
  'before its first call, after I/O': [io, (loser, resolve) => Promise.resolve().then(loser).then(resolve)],
};
/** Each is pending when the signal x comes. */
const FALLBACKS: Record<string, (job: Job) => Promise<unknown>> = {
  'a call': (job) => job.waitFor('y'),
  'an async function': async (job) => Number(await job.waitFor('y')),
  'a race': (job) => Promise.race([job.waitFor('y'), nap(job)]),
  'a Promise.all()': (job) => Promise.all([job.step('ask', () => undefined), job.waitFor('y')]),
  'a protected scope': (job) => job.nonCancelable((job) => job.waitFor('y')),
};
const raceWith =
  (way: (typeof UNOBSERVED)[string], loser: Handler, fallback: Handler) =>
  async (job: Job): Promise<unknown> => {
    const [before, forward] = way;
    await before();
    await new Promise((resolve, reject) => {
      forward(() => loser(job, {}), resolve);
      Promise.resolve()
        .then(() => job.sleep('patience', 1))
        .then(() => resolve(fallback(job, {})), reject);
    });
    return job.waitFor('x');
  };

for (const [how, way] of Object.entries(UNOBSERVED)) {
  const cases = [
    ...Object.keys(FORWARDED).map((loser) => [loser, 'an async function'] as const),
    ...Object.keys(FALLBACKS).map((fallback) => ['an async function', fallback] as const),
    ['a Promise.all()', 'a Promise.all()'] as const,
  ];
  for (const [loser, fallback] of cases)
    t.test(`${loser} that is forwarded ${how} and loses to ${fallback} is refused or reported`, async (t) => {
      const handler = raceWith(way, FORWARDED[loser] as Handler, FALLBACKS[fallback] as Handler);
      for (const begin of [start, startWork])
        for (const strictSignals of [true, false]) {
          const queue = await begin(t, handler, { strictSignals });
          await until(async () => {
            const { state, waits } = (await queue.get('a')) ?? {};
            return state === 'failed' || (waits?.x !== undefined && waits.y !== undefined);
          }, 'the fallback');
          await send(queue, 'x', 'y');
          await t.resolves(until(async () => hasWarned(queue) || hasFailed(queue), 'a report'));
        }
    });

  t.test(`a function that is forwarded ${how} and holds the mutex of its fallback is reported`, async (t) => {
    for (const begin of [start, startWork]) {
      const queue = await begin(t, async (job) => {
        await job.step('begin', () => undefined);
        const mutex = newMutex();
        const task = (): Promise<unknown> => mutex(() => receive(job));
        return raceWith(way, task, task)(job);
      });
      await until(async () => (await outcomesOf(queue)).join().includes('patience'), 'the fallback');
      await send(queue, 'x');
      await t.resolves(until(async () => hasWarned(queue) || hasFailed(queue), 'a report'));
    }
  });

  t.test(`strictSignals reports forwarding ${how}, even if the fallback makes no call`, async (t) => {
    for (const begin of [start, startWork]) {
      const handler = raceWith(way, receive, () => new Promise(() => undefined));
      const queue = await begin(t, handler, STRICT);
      await t.resolves(until(async () => hasWarned(queue) || hasFailed(queue), 'a report'));
    }
  });
}

t.test('a race that is formed after I/O, of functions that were started before, is reported', async (t) => {
  for (const begin of [start, startWork])
    for (const strictSignals of [true, false]) {
      const [pause, endPause] = newLatch();
      const after = async (job: Job, name: string): Promise<void> => {
        await job.sleep(name, DAY_MS);
      };
      const handler = async (job: Job): Promise<unknown> => {
        const loser = after(job, 'delay').then(() => receive(job));
        const patience = after(job, 'patience');
        await pause;
        return new Promise((resolve, reject) => {
          loser.then(resolve, reject);
          patience.then(() => resolve(receive(job)), reject);
        });
      };
      const queue = await begin(t, handler, { strictSignals });
      await waitsFor(queue, 'patience');
      endPause();
      await passDeadline(queue, 'delay');
      await passDeadline(queue, 'patience');
      await send(queue, 'x');
      await t.resolves(until(async () => hasWarned(queue) || hasFailed(queue), 'a report'));
    }
});

/** The loser makes its first call after it has been forwarded. The fallback makes none while the loser holds the mutex. */
function raceForMutex(job: Job): Promise<unknown> {
  const mutex = newMutex();
  return new Promise((resolve, reject) => {
    mutex(() => receive(job)).then(resolve, reject);
    job.sleep('patience', 1).then(() => resolve(mutex(() => receive(job))), reject);
  });
}
/** Only a stack trace tells each of these returned promises from forwarding. */
async function returnManyPromises(): Promise<void> {
  const returnPromise = async (): Promise<void> => Promise.resolve();
  for (let count = 0; count < 20_000; count++) await returnPromise();
}

/** What a worker of work() has done before the job with the race, and in that job before the race. */
const PASTS: Record<string, [earlierJob: (job: Job) => unknown, beforeRace?: (job: Job) => unknown]> = {
  'no call': [() => undefined],
  'a wait for a signal': [(job) => job.waitFor('y', { timeoutMs: 0 })],
  'a busy job': [returnManyPromises],
  'a busy job and a step': [returnManyPromises, (job) => job.step('ask', () => undefined)],
  'a busy start of the same job': [() => undefined, returnManyPromises],
};
for (const [past, [earlierJob, beforeRace]] of Object.entries(PASTS))
  t.test(`work() reports a race that is formed before its waitFor, after ${past}`, async (t) => {
    const queue = newQueue();
    const worker = queue.work(async (job) => {
      if (job.id !== 'a') return earlierJob(job);
      await beforeRace?.(job);
      return raceForMutex(job);
    }, QUIET);
    t.teardown(() => worker.close({ timeoutMs: 0 }));
    await queue.result((await queue.add(null)).id);
    await queue.add(null, { id: 'a' });
    await until(async () => (await outcomesOf(queue)).join().includes('patience'), 'the fallback');
    await send(queue, 'x');
    await t.resolves(until(async () => hasWarned(queue) || hasFailed(queue), 'a report'));
  });

t.test('work() keeps observing its handlers once one has waited for a signal', async (t) => {
  const queue = newQueue();
  const worker = queue.work(async (job) => {
    const first = await receive(job);
    await returnManyPromises();
    return [first, await receive(job)];
  }, QUIET);
  t.teardown(() => worker.close({ timeoutMs: 0 }));
  for (const id of ['a', 'b']) {
    await queue.add(null, { id });
    for (const value of [1, 2]) await queue.signal(id, 'x', value);
    t.strictSame([await queue.result(id), warningsOf(queue)], [[1, 2], []]);
  }
});

t.test('a shared limiter, and a saved then() inside a step, are no bypass', async (t) => {
  const limit = newLimiter();
  const queue = await start(t, async (job) => {
    void limit(io);
    await limit(() => job.step('ask', () => undefined));
    const [opened, open] = newLatch();
    const slow = job.step('slow', async () => {
      await opened;
      await savedThen.call(Promise.resolve(), String);
    });
    const first = await receive(job);
    open();
    await slow;
    return [first, await receive(job)];
  });
  await send(queue, 'x', 'x');
  t.strictSame([await resultOf(queue), warningsOf(queue)], [[1, 2], []]);
});

t.test('I/O outside of steps is reported only if an undeclared wait shares its signal', async (t) => {
  const cases: [names: string[], background: boolean, isReported: boolean][] = [
    [['x', 'x'], false, tracesPassLosers],
    [['x', 'x'], true, false],
    [['x', 'y'], false, false],
  ];
  for (const [names, background, isReported] of cases)
    for (const begin of [start, startWork]) {
      const queue = await begin(t, async (job) => {
        await io();
        const values = [];
        for (const name of names) values.push(await job.waitFor(name, { background }));
        return values;
      });
      await send(queue, ...names);
      t.strictSame(await resultOf(queue), [1, 2]);
      if (isReported) t.match(warningsOf(queue), [/'x#2'.*only inside of steps.*background: true/]);
      else t.strictSame(warningsOf(queue), []);
    }
});

/** In each, another call is pending when the first of two signals x comes. Each gives [1, 2]. */
const CONCURRENT: Record<string, (job: Job) => Promise<unknown>> = {
  'nested branches': async (job) => {
    const branch = async (): Promise<unknown> => (await Promise.all([receive(job), job.waitFor('y')]))[0];
    return (await Promise.all([branch(), Promise.all([job.waitFor('y'), receive(job)])]))
      .flat()
      .filter((each) => Number(each) < 3);
  },
  'a race of a call and a function': async (job) => [
    await Promise.race([job.waitFor('x'), nap(job)]),
    await Promise.race([receive(job), job.waitFor('never')]),
  ],
  'a race of two functions': async (job) => [
    await Promise.race([receive(job), nap(job)]),
    await Promise.race([receive(job), nap(job)]),
  ],
  'a race with a thenable': async (job) => {
    // oxlint-disable-next-line unicorn/no-thenable
    const thenable = { then: (onFulfilled: () => void) => void nap(job).then(onFulfilled, onFulfilled) };
    return [await Promise.race([job.waitFor('x'), thenable]), await receive(job)];
  },
  'two protected scopes': (job) => Promise.all([job.nonCancelable(receive), job.nonCancelable(receive)]),
  'a function that is awaited later': async (job) => {
    const later = (async () => Number(await job.waitFor('y')))();
    const first = await receive(job);
    await later;
    return [first, await receive(job)];
  },
};
for (const [what, handler] of Object.entries(CONCURRENT))
  t.test(`the traces of ${what} are not taken for a hand-written race, also after I/O`, async (t) => {
    for (const begin of [start, startWork])
      for (const before of [() => Promise.resolve(), io]) {
        const queue = await begin(t, (job) => before().then(() => handler(job)));
        await waitsFor(queue, 'x');
        await send(queue, 'x', 'x');
        // The job may have completed.
        for (const value of [3, 4]) await queue.signal('a', 'y', value).catch(() => undefined);
        const expected = before === io ? /unread|only inside of steps/ : /unread/;
        t.strictSame(
          [await resultOf(queue), warningsOf(queue).filter((each) => !expected.test(each))],
          [[1, 2], []],
        );
      }
  });

t.test('a step whose body awaits another step is not taken for a hand-written race', async (t) => {
  const [released, release] = newLatch();
  const [begun, onBegun] = newLatch();
  const handler = async (job: Job): Promise<unknown> => {
    const slow = job.step('slow', () => released);
    const outer = job.step('outer', async () => {
      onBegun();
      await slow;
    });
    const values = [await receive(job), await receive(job)];
    release();
    await outer;
    return values;
  };
  const queue = await start(t, handler);
  await begun;
  await send(queue, 'x', 'x');
  t.strictSame([await resultOf(queue), hasWarned(queue)], [[1, 2], false]);
});

t.test('forwarding in evaluated code is refused', async (t) => {
  // oxlint-disable-next-line no-eval
  const forward = eval('(promise) => new Promise((resolve) => promise.then(resolve))');
  await t.rejects(resultOf(await start(t, (job) => forward(receive(job)), STRICT)), REFUSAL);
});

/** `worker` is code that starts a worker for `queue`, whose job has the signal x. `before` runs before kvd is loaded. */
async function resultInNewProcess(worker: string, flags: string[] = [], before = ''): Promise<string> {
  const queue = newQueue();
  await queue.add(null, { id: 'a' });
  await send(queue, 'x');
  const program = `${before}
const { connect } = await import('@kvd/client');
const kv = await connect({ endpoints: '${follower}', timeoutMs: 60_000 });
const queue = kv.queue('${queue.name}');
${worker}
console.log(String(await queue.result('a').catch(({ message }) => message)));
await kv.close();`;
  const args = [...flags, '--input-type=module', '--eval', program];
  return (await promisify(execFile)(process.execPath, args, { cwd: `${root}/test` })).stdout;
}

const HOSTS: Record<string, [flags: string[], before: string, inHandler: string]> = {
  'frozen built-in objects': [['--frozen-intrinsics'], '', ''],
  'a fixed formatter for stack traces': [
    [],
    "Object.defineProperty(Error, 'prepareStackTrace', { value: undefined, writable: false });",
    '',
  ],
  'a wrapper of then() that is added during a job': [
    [],
    '',
    'const { then } = Promise.prototype; Promise.prototype.then = function (a, b) { return then.call(this, a, b); };',
  ],
};
for (const [host, [flags, before, inHandler]] of Object.entries(HOSTS))
  t.test(`a workflow with strictSignals completes in a process with ${host}`, async (t) => {
    const worker = `const receive = async (job) => await job.waitFor('x');
queue.workflow(async (job) => { ${inHandler} return receive(job); }, { strictSignals: true });`;
    t.equal(await resultInNewProcess(worker, flags, before), '1\n');
  });

t.test(
  'work() stops wrapping then() when that gets costly, until a handler waits for a signal',
  async (t) => {
    const worker = `const { then } = Promise.prototype;
queue.work(async (job) => {
  const wrapped = [];
  const check = () => wrapped.push(Promise.prototype.then !== then);
  check();
  for (let count = 0; count < 20_000; count++) await (async () => Promise.resolve())();
  check();
  await job.step('ask', () => undefined);
  check();
  const signal = job.waitFor('x');
  check();
  return [...wrapped, await signal].join();
});`;
    t.equal(await resultInNewProcess(worker), `${tracesPassLosers},false,false,true,1\n`);
  },
);

t.test('work() reports a function that was forwarded before the first waitFor of its process', async (t) => {
  const worker = `queue.work((job) => new Promise((resolve) => {
  const patience = job.step('ask', () => undefined);
  const receive = async (...steps) => {
    await patience;
    for (const step of steps) await job.step(step, () => undefined);
    return await job.waitFor('x');
  };
  receive().then(resolve);
  patience.then(() => resolve(receive('fall back')));
}));
console.log(await new Promise((resolve) => process.once('warning', ({ message }) => resolve(message))));
process.exit();`;
  t.match(await resultInNewProcess(worker), /a signal from 'x#2'/);
});

t.test(
  'the first job of work() in a process may wait twice for a signal, also after a slow schema',
  async (t) => {
    const worker = `process.on('warning', ({ message }) => console.log(message));
const validate = (value) => new Promise((resolve) => setImmediate(resolve, { value }));
kv.queue(queue.name, { schema: { '~standard': { version: 1, vendor: 'test', validate } } }).work(async (job) => {
  await job.step('ask', () => undefined);
  return [await job.waitFor('x'), await job.waitFor('x', { timeoutMs: 0 })].join();
});`;
    t.equal(await resultInNewProcess(worker), '1,\n');
  },
);

t.test('the built-in objects are restored when the last worker has closed', async (t) => {
  const worker = `const builtIns = () => [Promise.prototype.then, Promise.race, Promise.__lookupGetter__(Symbol.species)];
const before = builtIns();
const worker = queue.workflow((job) => job.waitFor('x'));
await queue.result('a');
await worker.close();
console.log(builtIns().map((each, index) => each === before[index]).join());`;
  t.equal(await resultInNewProcess(worker), 'true,true,true\n1\n');
});

t.test('a getter of Promise[Symbol.species] that is defined during a job outlasts the worker', async (t) => {
  const worker = `const get = function () { return this; };
const worker = queue.workflow((job) => {
  Object.defineProperty(Promise, Symbol.species, { get });
  return job.waitFor('x');
});
await queue.result('a');
await worker.close();
console.log(Promise.__lookupGetter__(Symbol.species) === get);`;
  t.equal(await resultInNewProcess(worker), 'true\n1\n');
});

t.test('frozen built-in objects are reported if a handler waits twice for a signal', async (t) => {
  const worker = `process.on('warning', ({ message }) => console.log(message));
queue.workflow(async (job) => [await job.waitFor('x'), await job.waitFor('x', { timeoutMs: 0 })].join());`;
  const output = await resultInNewProcess(worker, ['--frozen-intrinsics']);
  t.equal(/'x#2'.*do not freeze/.test(output), tracesPassLosers, output);
});

t.test('a forwarded function that has visibly lost takes no signal', async (t) => {
  const queue = await start(t, async (job) => {
    const wrapped = new Promise((resolve, reject) => void receive(job).then(resolve, reject));
    await Promise.race([wrapped, job.waitFor('y')]);
    return job.waitFor('x');
  });
  await send(queue, 'y', 'x');
  t.strictSame([await resultOf(queue), hasWarned(queue)], [2, false]);
});

t.test('forwarding has the same outcomes in the same order inside and outside of a handler', async (t) => {
  const then = Reflect.get(Promise.prototype, 'then');
  const observe = async (): Promise<unknown[]> => {
    const seen: unknown[] = [];
    const record = (name: string, promise: Promise<unknown>): Promise<unknown> =>
      promise.then(
        (value) => seen.push(`${name} gave ${String(value)}`),
        (error) => seen.push(`${name} threw ${error}`),
      );
    for (const input of [
      () => Promise.resolve(1),
      () => Promise.reject(2),
      () => Promise.resolve(3).then(Number),
    ])
      for (const onRejected of [undefined, () => 4, raise, () => Promise.resolve(5)]) {
        const target = new Promise((resolve) => void record('then()', input().then(resolve, onRejected)));
        void record('the target', target);
        for (let tick = 0; tick < 8; tick++) seen.push(await Promise.resolve(tick));
      }
    return seen;
  };
  const queue = await start(t, observe);
  t.strictSame(await resultOf(queue), await observe());
  t.equal(Reflect.get(Promise.prototype, 'then'), then, 'the method is restored');
});

for (const end of ['return', 'finishIfSignalsRead'])
  t.test(`${end} reports a listener that it interrupts, and waits for a protected one`, async (t) => {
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
      if (!isProtected) await until(async () => hasWarned(queue), 'the warning');
      t.strictSame([isShipped, hasWarned(queue)], [isProtected, !isProtected]);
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
