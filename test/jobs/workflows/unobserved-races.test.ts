/** A hand-written race is reported even if the wrapper of `then()` has not seen it, and correct handlers are not (rule H12). */
import { EventEmitter, once } from 'node:events';
import { type Job, op } from '@kvd/client';
import t from 'tap';
import { until } from '../../support/kvd-process.js';
import {
  FORWARDED,
  type Handler,
  hasFailed,
  hasWarned,
  io,
  newLatch,
  receive,
  resultOf,
  send,
  STRICT,
  tracesPassLosers,
  warningsOf,
} from './support/signal-races.js';
import {
  DAY_MS,
  kv,
  newLimiter,
  newMutex,
  newQueue,
  outcomesOf,
  passDeadline,
  QUIET,
  start,
  startWork,
  waitsFor,
} from './support/workflow-cluster.js';

const savedThen = Reflect.get(Promise.prototype, 'then');
const nap = async (job: Job): Promise<void> => {
  await job.sleep('nap', DAY_MS);
};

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

/** Each runs `form` when the handler is not reacting. */
const ESCAPES: Record<string, (later: Promise<void>, form: () => void) => unknown> = {
  'after I/O': async (later, form) => {
    await later;
    form();
  },
  'in a callback of other code': (later, form) => {
    outside.once('event', form);
    return later;
  },
};
const outside = new EventEmitter();
/** None of these makes a call while the loser waits, or one whose trace looks like that of a second source of the race. */
const QUIET_FALLBACKS: Record<string, (job: Job, unlocked: Promise<void>) => Promise<unknown>> = {
  'awaits its lock': async (job, unlocked) => {
    await unlocked;
    return receive(job);
  },
  'is in a scope': (job) => job.nonCancelable(receive),
  'is a Promise.all()': (job) => Promise.all([receive(job), Promise.resolve()]),
};

for (const [when, escape] of Object.entries(ESCAPES))
  for (const isStartedEarly of [true, false])
    for (const [what, fallback] of Object.entries(QUIET_FALLBACKS))
      t.test(
        `a race that is formed ${when} without a call is reported, if its loser ${isStartedEarly ? 'is older' : 'is new'} and its fallback ${what}`,
        async (t) => {
          const variants = [
            [start, true, false],
            [start, false, true],
            [startWork, false, false],
          ] as const;
          for (const [begin, strictSignals, isSaved] of variants) {
            const [later, go] = newLatch();
            const handler = (job: Job): Promise<unknown> =>
              new Promise((resolve, reject) => {
                const [turn, giveTurn] = newLatch();
                const [unlocked, unlock] = newLatch();
                const lose = async (): Promise<void> => {
                  await turn;
                  await Promise.all([receive(job), Promise.resolve()]);
                  unlock();
                };
                const early = isStartedEarly ? lose() : undefined;
                void escape(later, () => {
                  const loser = early ?? lose();
                  void (isSaved ? savedThen.call(loser, resolve) : loser.then(resolve));
                });
                const fallBack = async (): Promise<void> => {
                  await job.sleep('delay', DAY_MS);
                  giveTurn();
                  await job.sleep('patience', DAY_MS);
                  resolve(fallback(job, unlocked));
                };
                fallBack().catch(reject);
              });
            const queue = await begin(t, handler, { strictSignals });
            await waitsFor(queue, 'delay');
            go();
            outside.emit('event');
            await passDeadline(queue, 'delay');
            await passDeadline(queue, 'patience');
            await send(queue, 'x');
            await t.resolves(until(async () => hasWarned(queue) || hasFailed(queue), 'a report'));
          }
        },
      );

/** Each waits for one signal x. */
const STARTED: Record<string, (job: Job) => Promise<unknown>> = {
  ...FORWARDED,
  'an input of an earlier race': async (job) => {
    const input = receive(job);
    await Promise.race([input, Promise.resolve()]);
    return input;
  },
};
for (const [what, begin] of Object.entries(STARTED))
  t.test(`a race that a step forms with ${what} of its handler is refused or reported`, async (t) => {
    let isFormed = false;
    const queue = await start(t, async (job) => {
      const [released, release] = newLatch();
      const started = begin(job);
      const lose = async (): Promise<void> => {
        await started;
        release();
      };
      await job.step('race', async () => {
        await io();
        await new Promise((resolve, reject) => {
          resolve(released);
          lose().then(resolve, reject);
          isFormed = true;
        });
      });
      return receive(job);
    });
    await until(async () => isFormed || hasFailed(queue), 'the race');
    await send(queue, 'x');
    await t.resolves(until(async () => hasWarned(queue) || hasFailed(queue), 'a report'));
  });

t.test('a race whose loser the handler of another job has started is reported', async (t) => {
  const [later, go] = newLatch();
  const queue = await start(t, (job) => {
    const [released, release] = newLatch();
    const started = receive(job);
    const lose = async (): Promise<void> => {
      await started;
      release();
    };
    return new Promise((resolve) => {
      resolve(released.then(() => receive(job)));
      outside.once('job', () => {
        const loser = lose();
        void later.then(() => void loser.then(resolve));
      });
    });
  });
  await waitsFor(queue, 'x');
  await resultOf(await start(t, () => outside.emit('job')));
  go();
  await send(queue, 'x');
  await t.resolves(until(async () => hasWarned(queue) || hasFailed(queue), 'a report'));
});

/** Each is pending while the handler receives its signals, and no wait leads to it. */
const SHARED_WITH_STEP: Record<string, (job: Job) => Promise<unknown>> = {
  'the abort of the job': (job) => once(job.signal, 'abort'),
  'a callback of a step': (job) => job.step('endless', () => once(job.signal, 'abort')).then(String),
  'an async function': nap,
};
for (const [what, begin] of Object.entries(SHARED_WITH_STEP))
  t.test(`a step may race ${what}, which its handler has begun`, async (t) => {
    const received: number[] = [];
    const handler = async (job: Job): Promise<unknown> => {
      const shared = begin(job);
      await job.step('ask', () => Promise.race([io(), shared]));
      received.push(await receive(job), await receive(job));
      return shared;
    };
    const queue = await start(t, handler, STRICT);
    await send(queue, 'x', 'x');
    await until(() => received.length > 0, 'the signals');
    t.strictSame([received, warningsOf(queue)], [[1, 2], []]);
  });

t.test('a handler may return a call, also behind a schema', async (t) => {
  const validate = (value: unknown): Promise<{ value: unknown }> => io().then(() => ({ value }));
  for (const schema of [undefined, { '~standard': { version: 1, vendor: 'test', validate } } as const]) {
    const queue = kv.queue(newQueue().name, { schema });
    const worker = queue.workflow((job) => job.waitFor('x'), { ...QUIET, ...STRICT });
    t.teardown(() => worker.close({ timeoutMs: 0 }));
    await queue.add(null, { id: 'a' });
    await send(queue, 'x');
    t.strictSame([await resultOf(queue), warningsOf(queue)], [1, []]);
  }
});

t.test('I/O that a handler starts, and other code awaits, is no bypass once it has ended', async (t) => {
  const buffered: Promise<unknown>[] = [];
  const handler = async (job: Job): Promise<unknown> => {
    buffered.push(io().then(io));
    return [await receive(job), await receive(job)];
  };
  const queue = await start(t, handler, STRICT);
  await waitsFor(queue, 'x');
  await Promise.all(buffered);
  await send(queue, 'x', 'x');
  t.strictSame([await resultOf(queue), warningsOf(queue)], [[1, 2], []]);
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

t.test('a warning about one kind of bypass does not suppress that about another', async (t) => {
  const queue = newQueue();
  const worker = queue.work(async (job) => {
    await (job.id === 'a' ? returnManyPromises() : io());
    return [await receive(job), await receive(job)];
  }, QUIET);
  t.teardown(() => worker.close({ timeoutMs: 0 }));
  for (const id of ['a', 'b']) {
    await queue.add(null, { id });
    for (const value of [1, 2]) await queue.signal(id, 'x', value);
    await queue.result(id);
  }
  const advice = warningsOf(queue).map((each) => /strictSignals|inside of steps/.exec(each)?.[0]);
  t.strictSame(advice, tracesPassLosers ? ['strictSignals', 'inside of steps'] : []);
});

t.test('two kinds of bypass in one run of a handler are both reported', async (t) => {
  const queue = newQueue();
  await queue.add(null, { id: 'a' });
  await send(queue, 'x', 'x');
  const worker = queue.workflow(async (job) => {
    await io();
    await job.step('ask', () => undefined);
    await new Promise((resolve) => void savedThen.call(Promise.resolve(), resolve));
    return [await receive(job), await receive(job)];
  }, QUIET);
  t.teardown(() => worker.close({ timeoutMs: 0 }));
  await resultOf(queue);
  const advice = warningsOf(queue).map((each) => /saved reference|inside of steps/.exec(each)?.[0]);
  t.strictSame(new Set(advice), new Set(tracesPassLosers ? ['inside of steps', 'saved reference'] : []));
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
