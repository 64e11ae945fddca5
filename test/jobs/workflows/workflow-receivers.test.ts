/** Of several waits for one signal, the oldest receives it, unless it has lost a race. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Job, op, type Queue } from '@kvd/client';
import t from 'tap';
import { until } from '../../support/kvd-process.js';
import {
  DAY_MS,
  kv,
  MODES,
  newQueue,
  QUIET,
  raise,
  start,
  startWork,
  waitsFor,
} from './support/workflow-cluster.js';

const receive = async (job: Job, name = 'x'): Promise<string> => String(await job.waitFor(name));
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
  'is in a pool': (job) => Promise.all([limit(() => receive(job)), limit(() => receiveLater(job))]),
  'is in a pool whose other task has ended': (job) => {
    const other = limit(() => job.waitFor('y'));
    const all = Promise.all([limit(() => receive(job)), other, limit(() => other.then(() => receive(job)))]);
    return all.then(([first, , second]) => [first, second]);
  },
  'is in a pool of callbacks': (job) =>
    new Promise((resolve) => {
      const results: string[] = [];
      const task = async (name: string): Promise<void> => {
        if (name === 'later') await job.waitFor('y');
        const value = String(await job.waitFor('x'));
        await job.step('record', () => undefined);
        results[Number(name === 'later')] = value;
        if (Object.keys(results).length === 2) resolve(results);
      };
      for (const name of ['first', 'later']) void task(name);
    }),
  'is in a pool that races a set': async (job) => {
    const running = new Set([receive(job), receive(job, 'y')]);
    const [first] = running;
    await Promise.race(running);
    return Promise.all([first, receive(job)]);
  },
};

const failAt = async (job: Job, name: string): Promise<never> => raise(await job.waitFor(name));

const FAILED_ALLS: Record<string, Handler> = {
  'an async function': (job) => Promise.all([receive(job), failAt(job, 'y')]).catch(() => undefined),
  'a call': (job) => Promise.all([receive(job), job.waitFor('y').then(raise)]).catch(() => undefined),
};

/** At the signal `y`, each leaves a wait for `x` behind. */
const VISIBLE_RACES: Record<string, Handler> = {
  'a race of an iterator': (job) => Promise.race([receive(job), receive(job, 'y')].values()),
  'a race after a timer': async (job) => {
    await sleep(5);
    return Promise.race([receive(job), job.waitFor('y')]);
  },
  'a race inside a limiter': (job) => limit(() => Promise.race([receive(job), job.waitFor('y')])),
};

/** The next round begins at once, or after the signal `go`. */
const withNextRound =
  (race: Handler, isLate = false): Handler =>
  async (job) => {
    await race(job);
    if (isLate) await job.waitFor('go');
    return receive(job);
  };

/** Sends `y`, and once the job waits for `next`, `x` twice and `go`. Returns the job's result. */
async function resultOf(queue: Queue, next = 'x#2'): Promise<unknown> {
  await queue.signal('a', 'y');
  await waitsFor(queue, next);
  const signals = [1, 2].map((data) => op.signal(queue.name, 'a', 'x', data));
  await kv
    .txn()
    .then(...signals, ...(next === 'go' ? [op.signal(queue.name, 'a', 'go')] : []))
    .commit();
  return queue.result('a', { timeoutMs: 30_000 });
}

/** What a handler does between starting a function and awaiting it. */
const STARTED_EARLY: Record<string, Handler> = {
  'starting another': async (job) => void receive(job, 'y'),
  'a step in a limiter': (job) => limit(() => job.step('ask', () => undefined)),
  'a function with a call': async (job) => receive(job, 'y').then(String),
  'a callback': (job) => raceOfCallbacks(job.waitFor('y')),
  'a failed Promise.all()': (job) =>
    Promise.all([receive(job, 'z'), failAt(job, 'y')]).catch(() => undefined),
  'a race with a promise that never settles': (job) =>
    Promise.race([job.waitFor('y'), new Promise(() => undefined)]),
};

/** Each keeps the promise of a function that loses, and takes its value after the signal `go`. */
const KEPT_LOSERS: Record<string, Handler> = {
  'a limiter': async (job) => {
    const first = limit(() => receive(job));
    await Promise.race([first, job.waitFor('y')]);
    await job.waitFor('go');
    return [await first, await receive(job)];
  },
  'a failed Promise.all()': async (job) => {
    const branches = [receive(job), failAt(job, 'y')];
    const go = job.waitFor('go');
    const [first] = await Promise.all(branches).catch(async () => {
      await Promise.all([go, Promise.allSettled(branches)]);
      return branches;
    });
    return [await first, await receive(job)];
  },
  'a new callback in each round': async (job) => {
    const first = receive(job);
    await Promise.race([first.then(String), job.waitFor('y')]);
    await Promise.race([first.then(String), job.sleep('remind', 1)]);
    await job.waitFor('go');
    return [await first.then(String), await receive(job)];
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
      t.strictSame(await resultOf(queue), ['1', '2']);
    },
  );

  for (const [first, handler] of Object.entries(HIDDEN_RECEIVERS))
    t.test(`the older wait goes first if it ${first} (${mode})`, async (t) => {
      for (const begin of [start, startWork])
        t.strictSame(await resultOf(await begin(t, handler, options)), ['1', '2']);
    });

  for (const [through, handler] of Object.entries(KEPT_LOSERS))
    t.test(`a loser behind ${through} drops no signal if it is awaited again (${mode})`, async (t) => {
      t.strictSame(await resultOf(await start(t, handler, options), 'go'), ['1', '2']);
    });

  for (const [when, next] of [
    ['at once', 'x#2'],
    ['after the signal', 'go'],
  ]) {
    for (const [name, race] of Object.entries(VISIBLE_RACES))
      t.test(`the loser of ${name} leaves its signal to a round that begins ${when} (${mode})`, async (t) => {
        for (const begin of [start, startWork]) {
          const queue = await begin(t, withNextRound(race, next === 'go'), options);
          t.strictSame(await resultOf(queue, next), '1');
        }
      });

    for (const [name, race] of Object.entries(FAILED_ALLS))
      t.test(
        `if ${name} fails Promise.all(), a round that begins ${when} gets the signal (${mode})`,
        async (t) => {
          const handler = withNextRound(race, next === 'go');
          t.equal(await resultOf(await start(t, handler, options), next), '1');
          const queue = await startWork(t, handler, options);
          t.strictSame(await resultOf(queue, next), '2', 'the order of 0.5.0');
        },
      );
  }

  t.test(`a listener that settles the loser of a race drops no signal (${mode})`, async (t) => {
    const handler: Handler = async (job) => {
      const seen: string[] = [];
      let notify!: () => void;
      const changed = new Promise<void>((resolve) => {
        notify = resolve;
      });
      void (async () => {
        for (;;) {
          seen.push(await receive(job));
          notify();
        }
      })();
      await Promise.race([changed, job.waitFor('y')]);
      await job.waitFor('go');
      return seen;
    };
    const queue = await start(t, handler, options);
    t.strictSame(await resultOf(queue, 'go'), ['1', '2']);
  });

  for (const [what, meanwhile] of Object.entries(STARTED_EARLY))
    t.test(`a function that is awaited after ${what} is no loser (${mode})`, async (t) => {
      const handler: Handler = async (job) => {
        const first = receive(job);
        await meanwhile(job);
        await job.waitFor('go');
        return [await first, await receive(job)];
      };
      t.strictSame(await resultOf(await start(t, handler, options), 'go'), ['1', '2']);
    });

  for (const combinator of ['all', 'allSettled'] as const)
    t.test(`a function in a limiter that ${combinator}() awaits later is no loser (${mode})`, async (t) => {
      const handler: Handler = async (job) => {
        const first = limit(() => receive(job));
        await limit(() => job.step('ask', () => undefined));
        await (Promise[combinator] as typeof Promise.all).call(Promise, [first, job.waitFor('go')]);
        return receive(job);
      };
      t.equal(await resultOf(await start(t, handler, options), 'go'), '2');
    });

  t.test(
    `a function in the background that has had its signal does not fail a later wait (${mode})`,
    async (t) => {
      const handler: Handler = async (job) => {
        const note = async (): Promise<unknown> => {
          const value = await job.waitFor('x');
          await job.step('record', String);
          return value;
        };
        const first = note();
        await receive(job, 'y');
        await job.waitFor('go');
        const second = await job.waitFor('x');
        return [await first, second];
      };
      const queue = await start(t, handler, options);
      for (const name of ['y', 'x']) await queue.signal('a', name, 1);
      await until(async () => (await queue.history('a')).some(({ name }) => name === 'record'), 'the step');
      for (const name of ['go', 'x']) await queue.signal('a', name, 2);
      t.strictSame(await queue.result('a', { timeoutMs: 30_000 }), [1, 2]);
    },
  );

  t.test(`the tasks of a limiter that wait for one signal are no losers (${mode})`, async (t) => {
    const handler: Handler = async (job) => {
      const [first, second] = [1, 2].map(() => limit(() => job.waitFor('x')));
      await receive(job, 'y');
      await job.step('notify', () => undefined);
      return [await first, await second];
    };
    const queue = await start(t, handler, options);
    await queue.signal('a', 'y');
    await until(async () => (await queue.history('a')).some(({ name }) => name === 'notify'), 'the step');
    t.strictSame(await resultOf(queue), [1, 2]);
  });

  t.test(`work() keeps the turn of a wait that is awaited after a hand-written race (${mode})`, async (t) => {
    const handler: Handler = async (job) => {
      const first = receive(job);
      await handWrittenRace(first, job.waitFor('y'));
      const second = receive(job);
      return [await first, await second];
    };
    t.strictSame(await resultOf(await startWork(t, handler, options)), ['1', '2']);
  });

  t.test(
    `a wait that keeps its turn, and then loses, leaves its signal to a later round (${mode})`,
    async (t) => {
      const handler: Handler = async (job) => {
        await Promise.all([receive(job), receiveLater(job), failAt(job, 'stop')]).catch(() => undefined);
        await job.waitFor('end');
        return receive(job);
      };
      const queue = await start(t, handler, options);
      await queue.signal('a', 'y');
      await waitsFor(queue, 'x#2');
      await queue.signal('a', 'stop');
      await waitsFor(queue, 'end');
      await queue.signal('a', 'x', 1);
      await queue.signal('a', 'end');
      t.equal(await queue.result('a', { timeoutMs: 30_000 }), '1');
    },
  );
}

type Timer = (callback: (value: undefined) => void) => void;

/** Starts a job whose own timer fires while it waits for `x`, and sends one `x` when it waits for `next`. */
async function signalAfterTimer(
  begin: (handler: Handler) => Promise<Queue>,
  handler: (job: Job, onTimer: Timer) => Promise<unknown>,
): Promise<Queue> {
  let fire!: (value: undefined) => void;
  const queue = await begin((job) =>
    handler(job, (callback) => {
      fire = callback;
    }),
  );
  await waitsFor(queue, 'x');
  fire(undefined);
  await waitsFor(queue, 'x#2');
  await queue.signal('a', 'x', 1);
  return queue;
}

/** Both waits are needed, although code continues by itself between them. */
const SELF_RESUMED: Record<string, (job: Job, onTimer: Timer) => Promise<unknown>> = {
  'the handler': async (job, onTimer) => {
    const first = receive(job);
    await new Promise(onTimer);
    return Promise.all([first, receive(job)]);
  },
  'the handler, for a second time,': async (job, onTimer) => {
    const first = receive(job);
    await new Promise(onTimer);
    const second = receive(job);
    await kv.get('anything');
    return Promise.all([first, second]);
  },
  'another branch, beside a pool,': (job, onTimer) => {
    const other = async (): Promise<void> => {
      await new Promise(onTimer);
      await job.step('note', String);
    };
    const pool = [1, 2].map(() => limit(() => receive(job)));
    return Promise.all([...pool, other()]).then((results) => results.slice(0, 2));
  },
  'a branch beside a limiter': (job, onTimer) => {
    const other = async (): Promise<unknown> => {
      await new Promise(onTimer);
      return job.waitFor('x').then(String);
    };
    return Promise.all([limit(() => receive(job)), other()]);
  },
  'a limiter that other jobs use': (job, onTimer) =>
    Promise.all([limit(() => receive(job)), limit(() => new Promise(onTimer).then(() => receive(job)))]),
};
for (const [who, handler] of Object.entries(SELF_RESUMED))
  t.test(`a wait that is awaited is no loser when ${who} continues by itself`, async (t) => {
    const queue = await signalAfterTimer((each) => start(t, each), handler);
    await queue.signal('a', 'x', 2);
    t.strictSame(await queue.result('a', { timeoutMs: 30_000 }), ['1', '2']);
  });

t.test('a limiter that is used twice beside a step is not refused', async (t) => {
  const twice = async (job: Job): Promise<unknown> => [
    await limit(() => receive(job)),
    await limit(() => receive(job)),
  ];
  const queue = await start(t, (job) => Promise.all([twice(job), job.step('note', () => 0)]));
  await waitsFor(queue, 'x');
  for (const data of [1, 2]) await queue.signal('a', 'x', data);
  t.strictSame(await queue.result('a', { timeoutMs: 30_000 }), [['1', '2'], 0]);
});

t.test('a loser that blocks the handler gets its signal although a timer has fired since', async (t) => {
  const handler: Handler = async (job) => {
    let unlock!: (value: string) => void;
    const unlocked = new Promise((resolve) => {
      unlock = resolve;
    });
    const loser = async (): Promise<void> => unlock(await receive(job));
    await Promise.race([loser(), job.waitFor('y')]);
    const note = job.waitFor('z');
    await sleep(1);
    await Promise.all([note, job.step('note', String)]);
    return unlocked;
  };
  const queue = await start(t, handler);
  await waitsFor(queue, 'y');
  for (const name of ['y', 'z', 'x']) await queue.signal('a', name, 1);
  t.equal(await queue.result('a', { timeoutMs: 30_000 }), '1');
});

t.test('Promise.all() in a workflow keeps async stack traces, on which close() relies', async (t) => {
  const queue = newQueue();
  const worker = queue.workflow(async (job) => {
    await job.step('first', () => undefined);
    await Promise.all([worker.close({ timeoutMs: DAY_MS }), Promise.resolve()]);
    return 'closed';
  }, QUIET);
  await queue.add(null, { id: 'a' });
  t.equal(await queue.result('a', { timeoutMs: 30_000 }), 'closed');
});

t.test(
  'jobs whose steps end together continue one at a time, so no loser is held against another',
  async (t) => {
    const queue = newQueue();
    let continuing = 0;
    const handler = async (job: Job): Promise<number> => {
      let most = 0;
      for (let round = 0; round < 10; round += 1) {
        await job.step('step', () => undefined);
        continuing += 1;
        for (let microtask = 0; microtask < 100; microtask += 1)
          most = Math.max(most, await Promise.resolve(continuing));
        continuing -= 1;
      }
      return most;
    };
    const jobs = await Promise.all(Array.from({ length: 20 }, () => queue.add(null)));
    const worker = queue.workflow(handler, { ...QUIET, concurrency: jobs.length });
    t.teardown(() => worker.close({ timeoutMs: 0 }));
    t.strictSame(new Set(await Promise.all(jobs.map(({ id }) => queue.result(id)))), new Set([1]));
  },
);
