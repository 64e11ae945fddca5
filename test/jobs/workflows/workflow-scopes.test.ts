/** With `job.nonCancelable()` and `strictCancellation`, a request to cancel stops everything but the compensations, and those finish. */
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Job, op, PermanentError, type Queue, type WorkOptions } from '@kvd/client';
import t from 'tap';
import { until } from '../../support/kvd-process.js';
import {
  DAY_MS,
  kv,
  MODES,
  newLimiter,
  newQueue,
  QUIET,
  raise,
  reaches,
  start,
  startWork,
  waitsFor,
  warnings,
} from './support/workflow-cluster.js';

type Task = () => Promise<unknown>;

const CANCELED = 'KVD_JOB_CANCELED';
const STRICT = { strictCancellation: true };
const codeOf = (error: { code: string }): string => error.code;
const resultOf = (queue: Queue): Promise<unknown> => queue.result('a', { timeoutMs: 30_000 });
const stepsOf = async (queue: Queue): Promise<string[]> =>
  (await queue.history('a'))
    .filter(({ name, type, outcome }) => type === 'step' && outcome === 'done' && name !== 'kvd:skipped')
    .map(({ name }) => name);
const step = (job: Job, name: string): Promise<unknown> => job.step(name, () => undefined);

function untilAborted(signal: AbortSignal, onReady: () => void): Promise<unknown> {
  onReady();
  return once(signal, 'abort').then(() => signal.reason);
}

async function cancelAt(queue: Queue, wait: string): Promise<void> {
  await waitsFor(queue, wait);
  await queue.requestCancel('a');
}

/** Reserves something, and waits for its confirmation. The compensation has a wait between its steps. */
async function book(job: Job, name: string, confirm: Task = () => job.waitFor(name)): Promise<void> {
  await step(job, `reserve ${name}`);
  try {
    await confirm();
  } catch (error) {
    await job.nonCancelable(async (job) => {
      await job.sleep('grace', 1);
      await step(job, `release ${name}`);
    });
    throw error;
  }
}

/** Each goes on to the next name after an error. */
const POOLS: Record<string, (names: string[], task: (name: string) => Promise<unknown>) => Promise<unknown>> =
  {
    'a limiter': (names, task) => {
      const limit = newLimiter();
      return Promise.all(names.map((name) => limit(() => task(name))));
    },
    'a limiter without a combinator': (names, task) => {
      const limit = newLimiter();
      return names.map((name) => limit(() => task(name)).catch(String)).at(-1) as Promise<unknown>;
    },
    'a loop that catches every error': async (names, task) => {
      for (const name of names) await task(name).catch(String);
    },
  };

for (const [mode, modeOptions] of MODES) {
  const options = { ...modeOptions, ...STRICT };

  for (const [what, pool] of Object.entries(POOLS))
    t.test(`${what} starts no further task, and its running one compensates (${mode})`, async (t) => {
      const handler = (job: Job): unknown =>
        pool(['hotel', 'car', 'flight'], (name) => book(job, name)).catch(String);
      const queue = await start(t, handler, options);
      await cancelAt(queue, 'hotel');
      await resultOf(queue);
      t.strictSame(await stepsOf(queue), ['reserve hotel', 'release hotel']);
    });

  t.test(`a loser in a limiter does not use up the error (${mode})`, async (t) => {
    let isBehind = false;
    const handler = async (job: Job): Promise<unknown> => {
      const limit = newLimiter();
      await Promise.race([limit(() => job.waitFor('x')), job.sleep('soon', 1)]);
      isBehind = true;
      return limit(() => step(job, 'book')).catch(codeOf);
    };
    const queue = await start(t, handler, options);
    await until(async () => isBehind, 'the end of the race');
    await queue.requestCancel('a');
    t.strictSame([await resultOf(queue), await stepsOf(queue)], [CANCELED, []]);
  });

  t.test(`a step after a handled failure is canceled, and so is a transaction (${mode})`, async (t) => {
    const queue = newQueue();
    const handler = async (job: Job): Promise<unknown> => {
      await job.step('optional', () => raise(new Error('no')), { attempts: 1 }).catch(String);
      await job.step('ask', async ({ signal }) => {
        await queue.requestCancel('a');
        await until(async () => signal.aborted, 'the signal of the step');
      });
      const calls = [step(job, 'next'), job.transact('record', op.put(queue.name, 'x'))];
      const errors = await Promise.all(calls.map((call) => call.catch(codeOf)));
      return [...errors, await job.step('close', () => 'closed', { cancelable: false })];
    };
    await start(t, handler, options, queue);
    t.strictSame(
      [await resultOf(queue), await kv.get(queue.name)],
      [[CANCELED, CANCELED, 'closed'], undefined],
    );
  });

  for (const combinator of ['all', 'race'] as const)
    t.test(`a branch of Promise.${combinator}() behind a shared limiter compensates (${mode})`, async (t) => {
      const limit = newLimiter();
      let hasEnded = false;
      void limit(() => until(async () => hasEnded, 'the end of the handler'));
      const handler = async (job: Job): Promise<unknown> => {
        const branches = [
          book(job, 'car', () => limit(() => step(job, 'pay'))),
          job.sleep('deadline', DAY_MS),
        ];
        const code = await (combinator === 'all' ? Promise.all(branches) : Promise.race(branches)).catch(
          codeOf,
        );
        hasEnded = code === CANCELED;
        return code;
      };
      const queue = await start(t, handler, options);
      await cancelAt(queue, 'deadline');
      t.strictSame([await resultOf(queue), await stepsOf(queue)], [CANCELED, ['reserve car', 'release car']]);
    });

  t.test(
    `the handler gets the result of a child that had ended, and others are canceled (${mode})`,
    async (t) => {
      const children = newQueue();
      const worker = children.workflow(
        (job) => (job.id === 'fast' ? 'booked' : job.waitFor('x').catch(codeOf)),
        QUIET,
      );
      t.teardown(() => worker.close());
      const handler = async (job: Job): Promise<unknown> => {
        const calls = ['fast', 'slow'].map((id) => job.call(id, children, null, { id }));
        await job.waitFor('go').catch(String);
        return Promise.all(calls.map((call) => call.catch(codeOf)));
      };
      const queue = await start(t, handler, options);
      await reaches(children, 'done', 'fast');
      await cancelAt(queue, 'go');
      t.strictSame([await resultOf(queue), await children.result('slow')], [['booked', CANCELED], CANCELED]);
    },
  );

  for (const strictCancellation of [true, false]) {
    const bothOptions = { ...modeOptions, strictCancellation };
    const where = `${mode}, ${strictCancellation ? '' : 'not '}strict`;

    t.test(`a request does not reach the wait or the child of a scope (${where})`, async (t) => {
      const children = newQueue();
      const handler = async (job: Job): Promise<unknown> => {
        const scope = job.nonCancelable((job) =>
          Promise.all([job.waitFor('go'), job.call('child', children)]),
        );
        return [await job.sleep('deadline', DAY_MS).catch(codeOf), await scope];
      };
      const queue = await start(t, handler, bothOptions);
      await cancelAt(queue, 'deadline');
      await until(async () => (await queue.get('a'))?.waits?.deadline === undefined, 'the error');
      await queue.signal('a', 'go', 'sent');
      await start(t, (job) => job.sleep('rest', 1).then(() => 'rested'), { concurrency: 2 }, children);
      t.strictSame(await resultOf(queue), [CANCELED, ['sent', 'rested']]);
    });

    for (const how of ['returns', 'finishes'])
      t.test(`a scope in a limiter takes its signal although the handler ${how} (${where})`, async (t) => {
        const handler = (job: Job): unknown => {
          const refund = (job: Job): Promise<unknown> =>
            newLimiter()(() => job.waitFor('approved')).then(() => step(job, 'refund'));
          const branch = async (): Promise<unknown> =>
            job.waitFor('x').catch(() => job.nonCancelable(refund));
          const end = (): unknown => (how === 'returns' ? 'ended' : job.finishWith('ended'));
          return Promise.all([branch(), job.sleep('deadline', DAY_MS)]).catch(end);
        };
        const queue = await start(t, handler, bothOptions);
        await cancelAt(queue, 'deadline');
        await waitsFor(queue, 'approved');
        await queue.signal('a', 'approved');
        t.strictSame([await resultOf(queue), await stepsOf(queue)], ['ended', ['refund']]);
      });
  }

  for (const [method, begin] of Object.entries({ workflow: start, work: startWork }))
    t.test(
      `a scope of ${method}() ends although it has lost a race, without a request (${mode})`,
      async (t) => {
        const handler = (job: Job): unknown => {
          const branch = async (): Promise<unknown> =>
            job.nonCancelable(async (job) => {
              const answers = [await job.waitFor('answer'), await job.waitFor('answer')];
              await step(job, answers.join());
            });
          return Promise.race([branch(), job.sleep('soon', 1).then(() => 'late')]);
        };
        const queue = await begin(t, handler, modeOptions);
        await until(async () => (await queue.get('a'))?.waits?.soon?.outcome === 'timeout', 'the race');
        for (const answer of ['yes', 'no']) await queue.signal('a', 'answer', answer);
        t.strictSame([await resultOf(queue), await stepsOf(queue)], ['late', ['yes,no']]);
      },
    );
}

/** What a handler calls through a limiter that other jobs use, and what the first run observes. The request follows `onReady`. */
const DELAYED_CALLS: Record<
  string,
  [call: (job: Job, onReady: () => void) => Promise<unknown>, outcome: unknown]
> = {
  'a step that succeeds': [
    (job, onReady) =>
      job.step('reserve', ({ signal }) => untilAborted(signal, onReady).then(() => 'room 12')),
    'room 12',
  ],
  'a step that is interrupted': [
    (job, onReady) => job.step('reserve', ({ signal }) => untilAborted(signal, onReady).then(raise)),
    CANCELED,
  ],
};

for (const strictCancellation of [true, false])
  for (const [what, [call, outcome]] of Object.entries(DELAYED_CALLS))
    t.test(
      `a replay makes ${what} after the request (${strictCancellation ? '' : 'not '}strict)`,
      async (t) => {
        let isReady = false;
        let runs = 0;
        const handler = async (job: Job): Promise<unknown> => {
          const watch = job.waitFor('x').catch(codeOf);
          if (++runs > 1) await watch;
          const onReady = (): void => {
            isReady = true;
          };
          const observed = await call(job, onReady).catch(codeOf);
          await watch;
          await (strictCancellation
            ? job.nonCancelable((job) => job.sleep('replay', 1))
            : job.sleep('replay', 1));
          return observed;
        };
        const queue = await start(t, handler, { strictCancellation, alwaysReplay: true });
        await until(async () => isReady, 'the step');
        await queue.requestCancel('a');
        t.strictSame([await resultOf(queue), runs > 1], [outcome, true]);
      },
    );

t.test(
  'a replay waits for a limiter, however long before the request that delays its first step',
  async (t) => {
    let runs = 0;
    const handler = async (job: Job): Promise<unknown> => {
      // A missing call otherwise fails a replay after 10 s.
      if (++runs === 2) await sleep(11_000);
      return book(job, 'hotel').catch(codeOf);
    };
    const queue = await start(t, handler, { ...STRICT, maxCachedJobs: 0 });
    await cancelAt(queue, 'hotel');
    t.strictSame(
      [await resultOf(queue), await stepsOf(queue)],
      [CANCELED, ['reserve hotel', 'release hotel']],
    );
  },
);

for (const how of ['returns', 'finishes'])
  t.test(
    `a compensation that fails after the handler ${how} fails the job, and a retry completes it`,
    async (t) => {
      let isDown = true;
      const handler = (job: Job): unknown => {
        const release = (job: Job): unknown =>
          job.step('release', () => isDown && raise(new Error('down')), { attempts: 1 });
        const branch = job.waitFor('x').catch(() => job.nonCancelable(release));
        return Promise.all([branch, job.sleep('deadline', DAY_MS)]).catch((): unknown =>
          how === 'returns' ? 'ended' : job.finishWith('ended'),
        );
      };
      const queue = await start(t, handler, STRICT);
      await cancelAt(queue, 'x');
      await t.rejects(resultOf(queue), { message: /down/ });
      isDown = false;
      await queue.retry('a');
      t.strictSame([await resultOf(queue), await stepsOf(queue)], ['ended', ['release']]);
    },
  );

t.test('a retry from a compensation keeps the request, and one from the request forgets it', async (t) => {
  const queue = await start(t, (job) => book(job, 'hotel').then(() => 'booked'), STRICT);
  await cancelAt(queue, 'hotel');
  await t.rejects(resultOf(queue), { message: /asked to cancel/ });
  await queue.retry('a', { from: 'grace' });
  await t.rejects(resultOf(queue), { message: /asked to cancel/ });
  t.strictSame(await stepsOf(queue), ['reserve hotel', 'release hotel']);
  await queue.retry('a', { from: 'kvd:cancel' });
  await queue.signal('a', 'hotel');
  t.equal(await resultOf(queue), 'booked');
});

t.test('a compensation that is lost in Promise.allSettled() is reported', async (t) => {
  const handler = async (outer: Job): Promise<unknown> => {
    await outer.waitFor('x').catch(String);
    const traced = (...args: [Job]): unknown =>
      args[0].step('refund', () => raise(new Error('down')), { attempts: 1 });
    return Promise.allSettled([
      outer.nonCancelable(traced),
      outer.nonCancelable((_job) => step(outer, 'release')),
    ]).then(() => 'ended');
  };
  const queue = await start(t, handler, STRICT);
  await cancelAt(queue, 'x');
  await resultOf(queue);
  t.match(
    warnings.filter((message) => message.includes(`'${queue.name}'`)),
    [/'release' .* on the outer job/, /has failed \(down\)/],
  );
});

for (const [method, begin] of Object.entries({ workflow: start, work: startWork }))
  t.test(`a replay of ${method}() makes the calls that precede the request first`, async (t) => {
    const children = newQueue();
    const handler = async (job: Job): Promise<unknown> => {
      const watch = job.waitFor('x').catch(codeOf);
      // This takes longer than loading the history.
      for (let read = 0; read < 10; read += 1) await kv.get('anything');
      await job.sleep('soon', 1);
      const child = await job.call('child', children, null, { id: 'a' }).catch(codeOf);
      return [await watch, child];
    };
    const queue = await begin(t, handler, { ...STRICT, maxCachedJobs: 0 });
    await cancelAt(queue, 'child');
    await until(async () => (await children.history('a')).length > 0, 'the request to the child');
    await start(t, (job) => job.waitFor('x'), {}, children);
    t.strictSame(await resultOf(queue), [CANCELED, CANCELED]);
    t.match(await children.history('a'), [{ name: 'kvd:cancel' }]);
    t.match(await queue.history('a'), [{ name: 'soon' }]);
  });

t.test(
  'a retry from a step that has succeeded after the request runs it, and its compensation',
  async (t) => {
    const ran: string[] = [];
    const queue = newQueue();
    const handler = async (job: Job): Promise<unknown> => {
      await job.step('reserve', async ({ signal }) => {
        if (ran.push('reserve') > 1) return;
        await queue.requestCancel('a');
        await until(async () => signal.aborted, 'the signal of the step');
      });
      const release = (job: Job): unknown => job.step('release', () => ran.push('release'));
      return job.waitFor('x').catch((error: unknown) => job.nonCancelable(release).then(() => raise(error)));
    };
    await start(t, handler, STRICT, queue);
    await reaches(queue, 'failed');
    await queue.retry('a', { from: 'reserve' });
    await reaches(queue, 'failed');
    t.strictSame(ran, ['reserve', 'release', 'reserve', 'release']);
  },
);

const fail = (job: Job): unknown => job.step('mail', () => raise(new Error('down')), { attempts: 1 });

t.test('a scope can handle the failure of a nested one after the handler has ended', async (t) => {
  const handler = (job: Job): unknown => {
    void job.nonCancelable((job) => job.nonCancelable(fail).catch(() => step(job, 'fallback')));
    return 'ended';
  };
  const queue = await start(t, handler);
  t.strictSame([await resultOf(queue), await stepsOf(queue)], ['ended', ['fallback']]);
});

t.test('a scope that fails does not replace a permanent error of the handler', async (t) => {
  const handler = (job: Job): unknown => {
    void job.nonCancelable((job) => job.step('mail', () => raise(new Error('down'))));
    throw new PermanentError('declined');
  };
  const queue = await startWork(t, handler);
  await t.rejects(resultOf(queue), { message: /declined/ });
  t.equal((await queue.get('a'))?.attempt, 1);
});

t.test('finish() in a scope rejects if another scope fails meanwhile', async (t) => {
  const handler = (job: Job): unknown => {
    void job.nonCancelable(fail);
    return job.nonCancelable((job) => job.finish());
  };
  await t.rejects(resultOf(await start(t, handler)), { message: /down/ });
});

t.test('a scope can finish the job, also from a nested scope', async (t) => {
  const handler = (job: Job): unknown =>
    job
      .waitFor('x')
      .catch(() => job.nonCancelable((job) => job.nonCancelable((job) => job.finishWith(job.id))));
  const queue = await start(t, handler, STRICT);
  await cancelAt(queue, 'x');
  t.equal(await resultOf(queue), 'a');
});

t.test('a scope has the data that a schema has produced', async (t) => {
  const validate = (value: unknown): { value: unknown } => ({ value: { wrapped: value } });
  const schema = { '~standard': { version: 1, vendor: 'test', validate } } as const;
  const queue = kv.queue(newQueue().name, { schema });
  const worker = queue.workflow((job) => job.nonCancelable(({ data }) => data), QUIET);
  t.teardown(() => worker.close());
  await queue.add(7, { id: 'a' });
  t.strictSame(await queue.result('a'), { wrapped: 7 });
});

t.test('a function that nothing awaits can throw the error after its compensation', async (t) => {
  let isReady = false;
  const onReady = (): void => {
    isReady = true;
  };
  const handler = (job: Job): unknown => {
    void book(job, 'hotel', () => job.step('pay', ({ signal }) => untilAborted(signal, onReady).then(raise)));
    return job.sleep('deadline', DAY_MS).catch(codeOf);
  };
  const queue = await start(t, handler, STRICT);
  await until(async () => isReady, 'the step');
  await queue.requestCancel('a');
  t.strictSame([await resultOf(queue), await stepsOf(queue)], [CANCELED, ['reserve hotel', 'release hotel']]);
});

const MISTAKES: Record<string, [handler: (job: Job) => unknown, message: RegExp]> = {
  'a compensation outside of a scope': [
    (job) => job.waitFor('x').catch(() => step(job, 'release')),
    /step 'release' has not run, because job\.nonCancelable\(\) does not protect it/,
  ],
  'a function without a parameter': [
    (job) => job.waitFor('x').catch(() => job.nonCancelable(() => step(job, 'release'))),
    /takes a function with a parameter/,
  ],
  'a scope inside a step': [
    (job) =>
      job.waitFor('x').catch(() => job.step('s', () => job.nonCancelable(String), { cancelable: false })),
    /cannot be called inside a step/,
  ],
  'a loop that never throws the error': [
    async (job) => {
      for (;;) await job.waitFor('x').catch(String);
    },
    /keeps calling 'x'/,
  ],
  'a scope that calls finish() on the outer job': [
    (job) => job.waitFor('x').catch(() => job.nonCancelable((_inner) => job.finish())),
    /finish\(\) waits for a function of job\.nonCancelable\(\)/,
  ],
  'a branch of Promise.race() that never ends': [
    (job) => Promise.race([job.waitFor('x'), new Promise(() => undefined)]).catch(String),
    /another branch was waiting for something other than a call/,
  ],
  'a branch of Promise.all() that never ends': [
    (job) => Promise.all([job.waitFor('x'), new Promise(() => undefined)]).catch(String),
    /another branch was waiting for something other than a call/,
  ],
};

// These cases share one test, because several take 10 s.
t.test('a job whose handler would hang, or skip a compensation, fails with a message', async (t) => {
  const cases = Object.entries(MISTAKES).map(async ([what, [handler, message]]) => {
    const queue = await start(t, handler, STRICT);
    await cancelAt(queue, 'x');
    await t.rejects(resultOf(queue), { message }, what);
  });
  const stoppedByScope = async (): Promise<void> => {
    const handler = async (job: Job): Promise<unknown> => {
      let isStopped = false;
      const poll = job.nonCancelable(async (job) => {
        await job.step('poll', () => until(async () => isStopped, 'the other branch'));
      });
      const code = await job.waitFor('x').catch(codeOf);
      isStopped = true;
      return poll.then(() => code);
    };
    const queue = await start(t, handler, STRICT);
    await until(async () => (await queue.get('a'))?.waits?.x !== undefined, 'the wait');
    await queue.requestCancel('a');
    t.equal(await resultOf(queue), CANCELED, 'a step of a scope delays the error only for a while');
  };
  await Promise.all([...cases, stoppedByScope()]);
});

t.test('without strictCancellation, a job that goes on after the error is reported', async (t) => {
  const warningsOf = async (handler: (job: Job) => unknown): Promise<string[]> => {
    const queue = await start(t, (job) => job.waitFor('x').catch(() => handler(job)));
    await cancelAt(queue, 'x');
    await waitsFor(queue, 'next');
    await queue.signal('a', 'next');
    await resultOf(queue);
    return warnings.filter((message) => message.includes(`'${queue.name}'`));
  };
  const next = (job: Job): Promise<unknown> => job.waitFor('next');
  const manySteps = (job: Job): Promise<unknown> =>
    Promise.all(Array.from({ length: 100 }, () => step(job, 'send'))).then(() => job.nonCancelable(next));
  t.match(await warningsOf(next), [/has caught its cancellation, and waits at 'next'/]);
  t.match(await warningsOf(manySteps), [/has caught its cancellation, and has made 100 further calls/]);
  t.strictSame(await warningsOf((job) => job.nonCancelable(next)), []);
});

t.test('strictCancellation must be a boolean', async (t) => {
  const options = { strictCancellation: 'yes' } as unknown as WorkOptions;
  t.throws(() => newQueue().workflow(String, options), { code: 'KVD_BAD_REQUEST' });
});
