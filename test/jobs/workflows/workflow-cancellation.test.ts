/** A request to cancel reaches every branch that the handler awaits, wherever that branch is, so that each can compensate. */
import type { Job, Queue, WorkOptions } from '@kvd/client';
import t from 'tap';
import { until } from '../../support/kvd-process.js';
import { DAY_MS, MODES, newLimiter, newQueue, raise, start, waitsFor } from './support/workflow-cluster.js';

type Activity = (job: Job, onReady: () => void) => Promise<unknown>;
type Context = { readonly signal: AbortSignal };

const CANCELED = 'KVD_JOB_CANCELED';
const untilAborted = ({ signal }: Context): Promise<unknown> =>
  new Promise((resolve) => signal.addEventListener('abort', resolve));
const codeOf = (error: { code: string }): string => error.code;
const resultOf = (queue: Queue): Promise<unknown> => queue.result('a', { timeoutMs: 30_000 });

const countReleased = async (queue: Queue): Promise<number> =>
  (await queue.history('a')).filter(({ name, outcome }) => name.startsWith('release') && outcome === 'done')
    .length;

/** Books something, waits for its confirmation, and otherwise compensates. */
async function book(job: Job, name: string, activity: () => Promise<unknown>): Promise<void> {
  try {
    await activity();
    await job.waitFor(`${name} confirmed`);
  } catch (error) {
    await job.transact(`undo ${name}`);
    await job.step(`release ${name}`, () => undefined);
    throw error;
  }
}

/** What a branch is doing when the request arrives. */
const ACTIVITIES: Record<string, Activity> = {
  'a wait': async (_, onReady) => onReady(),
  'a step that succeeds': (job, onReady) =>
    job.step('succeed', (context) => {
      onReady();
      return untilAborted(context).then(() => undefined);
    }),
  'a step that stops': (job, onReady) =>
    job.step('stop', (context) => {
      onReady();
      return untilAborted(context).then(() => raise(context.signal.reason));
    }),
  'a backoff': (job, onReady) => job.step('retry', () => raise(onReady()), { backoffMs: DAY_MS }),
};

/** Each leaves a wait behind that nothing awaits until the handler cleans up. */
const LEFT_BEHIND: Record<string, (job: Job, branch: () => Promise<unknown>) => [Promise<unknown>, unknown]> =
  {
    'a function that has lost a race': (job, branch) => {
      const loser = branch();
      return [loser, Promise.race([loser, job.sleep('soon', 1)])];
    },
    'a branch of a failed Promise.all()': (job, branch) => {
      const loser = branch();
      return [loser, Promise.all([loser, job.sleep('soon', 1).then(raise)]).catch(() => undefined)];
    },
    'a call that has lost a race': (job) => {
      const loser = job.waitFor('x');
      return [loser, Promise.race([loser, job.sleep('soon', 1)])];
    },
    'a call that was never awaited': (job) => [job.waitFor('x'), undefined],
    'a function that has lost a race, and sleeps': (job, branch) => {
      const loser = job.sleep('long', DAY_MS).then(branch);
      return [loser, Promise.race([loser, job.sleep('soon', 1)])];
    },
  };

type Saga = (name: string) => Promise<unknown>;
const WAITING_COMPENSATIONS: Record<string, (saga: Saga) => Promise<unknown>[]> = {
  'while other branches await its own': (saga) => {
    const hotel = saga('hotel');
    return [hotel, hotel.then(String), hotel.then(String)];
  },
  'in each task of a limiter': (saga) => {
    const limit = newLimiter();
    return ['hotel', 'car', 'flight'].map((name) => limit(() => saga(name)));
  },
};

for (const [mode, options] of MODES) {
  for (const [first, one] of Object.entries(ACTIVITIES))
    for (const [second, other] of Object.entries(ACTIVITIES))
      t.test(`both branches compensate, with one in ${first} and one in ${second} (${mode})`, async (t) => {
        const ready = new Set<number>();
        const handler = async (job: Job): Promise<unknown> => {
          const branches = [one, other].map((activity, index) =>
            book(job, `room ${index}`, () => activity(job, () => void ready.add(index))),
          );
          await Promise.all(branches).catch(() => Promise.allSettled(branches));
          return Promise.all(branches.map((branch) => branch.catch(codeOf)));
        };
        const queue = await start(t, handler, options);
        await until(async () => ready.size === 2, 'both branches');
        await queue.requestCancel('a');
        t.strictSame(await resultOf(queue), [CANCELED, CANCELED]);
        t.equal(await countReleased(queue), 2);
      });

  for (const [what, leave] of Object.entries(LEFT_BEHIND))
    t.test(`cleanup code can await ${what} (${mode})`, async (t) => {
      const handler = async (job: Job): Promise<unknown> => {
        const [leftover, race] = leave(job, () => book(job, 'room', async () => undefined));
        await race;
        await job.waitFor('go').catch(() => undefined);
        const [[outcome]] = await Promise.all([Promise.allSettled([leftover]), job.sleep('beside', 1)]);
        await job.waitFor('refunded');
        return outcome.status === 'rejected' && codeOf(outcome.reason);
      };
      const queue = await start(t, handler, options);
      await waitsFor(queue, 'go');
      await queue.requestCancel('a');
      await waitsFor(queue, 'refunded');
      await queue.signal('a', 'refunded');
      t.equal(await resultOf(queue), CANCELED);
    });

  t.test(`cleanup code gets the lock that a stopped loser holds (${mode})`, async (t) => {
    const handler = async (job: Job): Promise<unknown> => {
      let unlock!: () => void;
      const unlocked = new Promise<void>((resolve) => {
        unlock = resolve;
      });
      const holder = async (): Promise<unknown> => job.waitFor('x').finally(unlock);
      await Promise.race([holder(), job.sleep('soon', 1)]);
      await job.waitFor('go').catch(() => unlocked);
      await job.step('undo', () => undefined);
      await job.sleep('rest', 1);
      return 'undone';
    };
    const queue = await start(t, handler, options);
    await waitsFor(queue, 'go');
    await queue.requestCancel('a');
    t.equal(await resultOf(queue), 'undone');
  });

  t.test(`no step of a fan-out starts after the request (${mode})`, async (t) => {
    const ran: string[] = [];
    let isRunning = false;
    const handler = async (job: Job): Promise<unknown> => {
      await ACTIVITIES['a step that succeeds']?.(job, () => {
        isRunning = true;
      });
      const send = (to: string): unknown => job.step('send', () => ran.push(to)).catch(codeOf);
      return Promise.all(['ann', 'bob'].map(send));
    };
    const queue = await start(t, handler, options);
    await until(async () => isRunning, 'the step');
    await queue.requestCancel('a');
    t.strictSame([await resultOf(queue), ran], [[CANCELED, CANCELED], []]);
  });

  t.test(`a compensation is completed although another branch passes a sleep (${mode})`, async (t) => {
    let hasSlept = false;
    const queue = newQueue();
    const handler = async (job: Job): Promise<unknown> => {
      const compensate = async (): Promise<string> => {
        await job.step('undo 1', async () => {
          await queue.signal('a', 'go');
          await until(async () => hasSlept, 'the other branch');
          await queue.requestCancel('a');
        });
        return job.step('undo 2', () => 'undone');
      };
      const other = async (): Promise<unknown> => {
        await job.waitFor('go');
        hasSlept = true;
        return job.waitFor('never');
      };
      const saga = job.step('book', () => raise(new Error('no')), { attempts: 1 }).catch(compensate);
      return Promise.all([saga, other().catch(codeOf)]);
    };
    await start(t, handler, options, queue);
    t.strictSame(await resultOf(queue), ['undone', CANCELED]);
  });

  for (const combinator of ['race', 'all'] as const)
    t.test(
      `a job does not end while a branch of Promise.${combinator}() compensates (${mode})`,
      async (t) => {
        const handler = (job: Job): unknown => {
          const branches = [book(job, 'room', async () => undefined), job.sleep('deadline', DAY_MS)];
          return combinator === 'all' ? Promise.all(branches) : Promise.race(branches);
        };
        const queue = await start(t, handler, options);
        await waitsFor(queue, 'deadline');
        await queue.requestCancel('a');
        await t.rejects(resultOf(queue), { message: /asked to cancel/ });
        t.equal(await countReleased(queue), 1);
      },
    );

  t.test(`a task that a limiter starts after the error receives it at its wait (${mode})`, async (t) => {
    const handler = async (job: Job): Promise<unknown> => {
      const limit = newLimiter();
      const confirm = (name: string) => (): Promise<unknown> =>
        book(job, name, () =>
          Promise.race([job.waitFor(`${name} ready`), job.sleep(`${name} late`, DAY_MS)]),
        );
      await Promise.allSettled(['hotel', 'car'].map((name) => limit(confirm(name))));
      return job.sleep('rest', 1).then(() => 'rested');
    };
    const queue = await start(t, handler, options);
    await waitsFor(queue, 'hotel ready');
    await queue.requestCancel('a');
    t.strictSame([await resultOf(queue), await countReleased(queue)], ['rested', 2]);
  });

  for (const [where, branchesOf] of Object.entries(WAITING_COMPENSATIONS))
    t.test(`a compensation can wait ${where} (${mode})`, async (t) => {
      const handler = async (job: Job): Promise<unknown> => {
        const saga = async (name: string): Promise<string> => {
          await job.waitFor(name).catch(() => job.sleep('grace', 1));
          return job.step('refund', () => 'refunded');
        };
        const outcomes = await Promise.allSettled(branchesOf(saga));
        return outcomes.map(({ status }) => status);
      };
      const queue = await start(t, handler, options);
      await waitsFor(queue, 'hotel');
      await queue.requestCancel('a');
      t.strictSame(await resultOf(queue), ['fulfilled', 'fulfilled', 'fulfilled']);
    });

  t.test(`a branch compensates to its end although another one awaits it (${mode})`, async (t) => {
    const handler = (job: Job): unknown => {
      const room = book(job, 'room', async () => undefined);
      return Promise.all([room, room.then(String), job.sleep('deadline', DAY_MS)]);
    };
    const queue = await start(t, handler, options);
    await waitsFor(queue, 'deadline');
    await queue.requestCancel('a');
    await t.rejects(resultOf(queue), { message: /asked to cancel/ });
    t.equal(await countReleased(queue), 1);
  });

  t.test(`a listener does not take the error from a handler that is in a limiter (${mode})`, async (t) => {
    const limit = newLimiter();
    let hasListenerFailed = false;
    void limit(() => until(async () => hasListenerFailed, 'the error of the listener'));
    const handler = async (job: Job): Promise<unknown> => {
      job.waitFor('note').then(String, () => {
        hasListenerFailed = true;
      });
      await limit(() => job.step('charge', () => undefined));
      return job.waitFor('confirmed').catch(codeOf);
    };
    const queue = await start(t, handler, options);
    await waitsFor(queue, 'note');
    await queue.requestCancel('a');
    t.equal(await resultOf(queue), CANCELED);
  });

  t.test(`a compensation that has lost its own race does not delay the end (${mode})`, async (t) => {
    const handler = async (job: Job): Promise<unknown> => {
      const undo = async (): Promise<unknown> => job.call('undo', 'unserved', null);
      await job.waitFor('x').catch(() => Promise.race([undo(), job.sleep('limit', 1)]));
      return 'ended';
    };
    const queue = await start(t, handler, options);
    await waitsFor(queue, 'x');
    await queue.requestCancel('a');
    t.equal(await resultOf(queue), 'ended');
  });

  t.test(`a job that ends with the error does not run the tasks that are queued (${mode})`, async (t) => {
    let sent = 0;
    const handler = (job: Job): unknown => {
      const limit = newLimiter();
      const send = (): Promise<unknown> =>
        job.step('send', (context) => (++sent === 1 ? untilAborted(context).then(() => null) : null));
      return Promise.all(Array.from({ length: 20 }, () => limit(send)));
    };
    const queue = await start(t, handler, options);
    await until(async () => sent === 1, 'the first step');
    await queue.requestCancel('a');
    await t.rejects(resultOf(queue), { message: /asked to cancel/ });
    t.ok(sent <= 2, `${sent} steps ran`);
  });

  t.test(`an async function that is compiled to then() calls receives the error (${mode})`, async (t) => {
    const handler = (job: Job): unknown =>
      new Promise((resolve) => {
        job.waitFor('x').then(
          (value) => resolve(value),
          (error) => resolve(codeOf(error)),
        );
      });
    const queue = await start(t, handler, options);
    await waitsFor(queue, 'x');
    await queue.requestCancel('a');
    t.equal(await resultOf(queue), CANCELED);
  });
}

/** Each has a step that ends only after the error, or never. `onReady` tells when to ask. */
const STEPS_THAT_DO_NOT_END: Record<string, Activity> = {
  'awaits an interrupted step': (job, onReady) => {
    const first = (async () => ACTIVITIES['a step that stops']?.(job, onReady))();
    return Promise.allSettled([first, job.step('second', () => first)]).then(() => first);
  },
  'runs until another branch has the error': async (job, onReady) => {
    let stop!: () => void;
    const stopped = new Promise<void>((resolve) => {
      stop = resolve;
    });
    const late = book(job, 'late', () => job.step('monitor', () => stopped));
    await book(job, 'early', async () => ACTIVITIES['a step that succeeds']?.(job, onReady)).catch(() =>
      stop(),
    );
    return late;
  },
  'is awaited by cleanup code': async (job, onReady) => {
    let stop!: () => void;
    const stopped = new Promise<void>((resolve) => {
      stop = resolve;
    });
    const early = book(job, 'early', async () => ACTIVITIES['a step that succeeds']?.(job, onReady));
    const branches = [early, job.step('monitor', () => stopped)];
    await Promise.all(branches).catch(() => stop());
    await Promise.allSettled(branches);
    await job.sleep('grace', 1).catch(() => raise(new Error('canceled twice')));
    return early;
  },
  'loses its race to the error': (job, onReady) =>
    Promise.race([
      job.step('monitor', () => new Promise(() => undefined)),
      book(job, 'early', async () => ACTIVITIES['a step that succeeds']?.(job, onReady)),
    ]),
  'is on hold after a failed Promise.all()': async (job, onReady) => {
    const retried = job.step('retried', () => raise(new Error('busy')), { backoffMs: DAY_MS });
    const refused = job.step('refused', () => raise(new Error('no')), { attempts: 1 });
    await Promise.all([retried, refused]).catch(onReady);
    return job.waitFor('operator');
  },
};

// These cases share one test, because most take 10 s.
t.test('a step that does not end delays the error only for a while', async (t) => {
  const run = async (activity: Activity, options: WorkOptions): Promise<unknown> => {
    let isReady = false;
    const handler = async (job: Job): Promise<unknown> => {
      const code = await activity(job, () => {
        isReady = true;
      }).catch(codeOf);
      await job.sleep('replay', 100);
      return code;
    };
    const queue = await start(t, handler, options);
    await until(async () => isReady, 'the step');
    await queue.requestCancel('a');
    return queue.result('a', { timeoutMs: 60_000 });
  };
  const cases = Object.entries(STEPS_THAT_DO_NOT_END).flatMap(([what, activity]) =>
    MODES.map(async ([mode, options]) =>
      t.equal(await run(activity, options), CANCELED, `${what} (${mode})`),
    ),
  );
  await Promise.all(cases);
});

t.test('a job whose step is backing off is not replayed because its handler is evicted', async (t) => {
  let runs = 0;
  const handler = (job: Job): unknown => {
    runs += 1;
    return job
      .step('send', () => raise(new Error('busy')), { backoffMs: 300, attempts: 2 })
      .catch(() => null);
  };
  await resultOf(await start(t, handler, { maxCachedJobs: 0 }));
  t.ok(runs <= 2, `the handler has run ${runs} times`);
});
