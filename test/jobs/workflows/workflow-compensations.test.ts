/** After a request to cancel, a job does not end with half of a compensation done, and the error is not lost in a loser. */
import type { Job, Queue } from '@kvd/client';
import t from 'tap';
import { until } from '../../support/kvd-process.js';
import {
  DAY_MS,
  MODES,
  newLimiter,
  newMutex,
  newQueue,
  raise,
  start,
  waitsFor,
  warnings,
} from './support/workflow-cluster.js';

type Task = () => Promise<unknown>;

const CANCELED = 'KVD_JOB_CANCELED';
const codeOf = (error: { code: string }): string => error.code;
const resultOf = (queue: Queue): Promise<unknown> => queue.result('a', { timeoutMs: 30_000 });
const hasRefunded = async (queue: Queue): Promise<boolean> =>
  (await queue.history('a')).some(({ name, outcome }) => name === 'refund' && outcome === 'done');

async function cancelAt(queue: Queue, wait: string): Promise<void> {
  await waitsFor(queue, wait);
  await queue.requestCancel('a');
}

/** Compensates with a step, then `between`, and then a refund. */
async function saga(job: Job, between: Task): Promise<void> {
  try {
    await job.waitFor('confirmed');
  } catch (error) {
    await job.step('release', () => undefined);
    await job.setProgress('refunding');
    await between();
    await job.step('refund', () => undefined);
    throw error;
  }
}

/** How a handler ends its job once its first branch has the error. */
const ENDS: Record<string, (job: Job, error: unknown) => unknown> = {
  throws: (_, error) => raise(error),
  returns: () => 'ended',
  'calls finishWith()': (job) => job.finishWith('ended'),
  'calls finishWith() without awaiting it': (job) => void job.finishWith('ended').catch(() => undefined),
  'calls finishWith() in a step': (job) =>
    job.step('end', () => job.finishWith('ended')).catch(() => undefined),
  'calls finishIfSignalsRead()': (job) => job.finishIfSignalsRead('ended'),
};

const COMBINATIONS: Record<string, (branches: Promise<unknown>[]) => Promise<unknown>> = {
  'Promise.all()': (branches) => Promise.all(branches),
  'Promise.race()': (branches) => Promise.race(branches),
};

const SHARED_PROMISES: Record<string, (job: Job) => Promise<unknown>> = {
  'a wait': (job) => job.waitFor('approved'),
  'a function': async (job) => job.waitFor('approved'),
};
const ENCLOSURES: Record<string, (task: Task) => Promise<unknown>> = {
  'outside a limiter': (task) => task(),
  'inside a limiter': (task) => newLimiter()(task),
};

/** Each leaves something pending after the error that is no compensation. */
const LEFTOVERS: Record<string, (job: Job) => Promise<unknown>> = {
  'a promise that a listener would resolve': (job) => {
    const listen = async (resolve: (value: unknown) => void): Promise<void> =>
      resolve(await job.waitFor('stop'));
    const stopped = new Promise((resolve) => void listen(resolve).catch(() => undefined));
    return Promise.race([stopped, job.sleep('deadline', DAY_MS)]);
  },
  'a child that has lost a race during the cleanup': async (job) => {
    job.waitFor('note').then(String, () => undefined);
    const notify = async (): Promise<unknown> => job.call('notify', 'unserved', null);
    try {
      await job.sleep('deadline', DAY_MS);
    } finally {
      await Promise.race([notify(), job.sleep('limit', 1)]);
    }
  },
};

for (const [mode, options] of MODES) {
  for (const [how, end] of Object.entries(ENDS)) {
    const handlerWith =
      (between: (job: Job) => Promise<unknown>) =>
      async (job: Job): Promise<unknown> => {
        try {
          return await Promise.all([job.sleep('deadline', DAY_MS), saga(job, () => between(job))]);
        } catch (error) {
          return end(job, error);
        }
      };

    t.test(`a branch compensates with steps and a child although the handler ${how} (${mode})`, async (t) => {
      const children = newQueue();
      const queue = await start(
        t,
        handlerWith((job) => job.call('notify', children, null)),
        options,
      );
      await cancelAt(queue, 'deadline');
      await until(async () => (await queue.get('a'))?.waits?.notify !== undefined, 'the child');
      await start(t, () => undefined, {}, children);
      const outcome = await resultOf(queue).catch(codeOf);
      t.strictSame(
        [outcome, await hasRefunded(queue)],
        [how === 'throws' ? 'KVD_JOB_FAILED' : 'ended', true],
      );
    });

    t.test(`a job fails if its handler ${how} while a compensation sleeps (${mode})`, async (t) => {
      const queue = await start(
        t,
        handlerWith((job) => job.sleep('grace', DAY_MS)),
        options,
      );
      await cancelAt(queue, 'deadline');
      await t.rejects(resultOf(queue), { message: /another branch was at 'grace'/ });
    });
  }

  for (const [what, combine] of Object.entries(COMBINATIONS))
    t.test(`a retry completes the compensation that ${what} had left waiting (${mode})`, async (t) => {
      let isRepaired = false;
      const handler = async (job: Job): Promise<unknown> => {
        const branches = [job.sleep('deadline', DAY_MS), saga(job, () => job.waitFor('released'))];
        await combine(branches).catch(() => undefined);
        if (isRepaired) await Promise.allSettled(branches);
        return 'ended';
      };
      const queue = await start(t, handler, options);
      await cancelAt(queue, 'deadline');
      await t.rejects(resultOf(queue), { message: /another branch was at 'released'/ });
      isRepaired = true;
      await queue.retry('a');
      await queue.signal('a', 'released');
      t.strictSame([await resultOf(queue), await hasRefunded(queue)], ['ended', true]);
    });

  t.test(`a branch finishes the job although the handler has returned (${mode})`, async (t) => {
    const handler = (job: Job): unknown => {
      const acknowledged = async (): Promise<unknown> => {
        await job.step('ask', () => undefined);
        return job.waitFor('acknowledged');
      };
      const compensate = async (): Promise<unknown> => {
        await Promise.race([
          acknowledged(),
          job.step('pause', () => undefined).then(() => job.step('give up', () => undefined)),
        ]);
        return job.finishWith('refunded');
      };
      const branch = async (): Promise<unknown> => job.waitFor('confirmed').catch(compensate);
      return Promise.race([branch(), job.sleep('deadline', DAY_MS)]).catch(() => 'ended');
    };
    const queue = await start(t, handler, options);
    await cancelAt(queue, 'deadline');
    t.equal(await resultOf(queue), 'refunded');
  });

  t.test(`branches without a combinator compensate after a race of their own (${mode})`, async (t) => {
    const handler = (job: Job): unknown => {
      const branch = async (name: string, steps: string[]): Promise<void> => {
        await Promise.race([job.waitFor(name), job.sleep(`${name} late`, DAY_MS)]).catch(() => undefined);
        for (const step of steps) await job.step(step, () => undefined);
      };
      // Like p-map, this lets a trace of each branch reach the handler.
      return new Promise((resolve) => {
        void branch('car', ['release', 'notify', 'refund']).then(resolve);
        void branch('hotel', []).then(resolve);
      });
    };
    const queue = await start(t, handler, options);
    await cancelAt(queue, 'hotel');
    await resultOf(queue);
    t.ok(await hasRefunded(queue));
  });

  t.test(`a compensation that waits for a shared limiter is completed (${mode})`, async (t) => {
    const limit = newLimiter();
    let isQueued = false;
    void limit(() => until(async () => isQueued && (await queue.get('a')) !== undefined, 'the compensation'));
    const handler = (job: Job): unknown => {
      const enter = (): Promise<unknown> => {
        isQueued = true;
        return limit(async () => undefined);
      };
      return Promise.all([job.sleep('deadline', DAY_MS), saga(job, enter)]).catch(() => 'ended');
    };
    const queue = await start(t, handler, options);
    await cancelAt(queue, 'deadline');
    t.strictSame([await resultOf(queue), await hasRefunded(queue)], ['ended', true]);
  });

  t.test(`a limiter around a waiting finishWith() gets its slot back (${mode})`, async (t) => {
    const limit = newLimiter();
    const children = newQueue();
    const handler = (job: Job): unknown => {
      const branches = [job.sleep('deadline', DAY_MS), saga(job, () => job.call('notify', children, null))];
      return Promise.all(branches).catch(() => limit(() => job.finishWith('ended')));
    };
    const queue = await start(t, handler, options);
    await cancelAt(queue, 'deadline');
    await waitsFor(queue, 'notify');
    await start(t, () => undefined, {}, children);
    t.strictSame([await resultOf(queue), await limit(async () => 'free')], ['ended', 'free']);
  });

  for (const [what, share] of Object.entries(SHARED_PROMISES))
    for (const [where, enclose] of Object.entries(ENCLOSURES))
      t.test(
        `a handler ${where} that shares ${what} with a loser receives the error once (${mode})`,
        async (t) => {
          const body = async (job: Job): Promise<unknown> => {
            const approval = share(job);
            await Promise.race([(async () => approval)(), job.sleep('remind', 1)]);
            await job.step('remind', () => undefined);
            const code = await approval.catch(codeOf);
            await newLimiter()(() => job.step('release', () => undefined));
            await job.sleep('grace', 1);
            return code;
          };
          const queue = await start(t, (job) => enclose(() => body(job)), options);
          await until(
            async () => (await queue.history('a')).some(({ name }) => name === 'remind#2'),
            'the reminder',
          );
          await queue.requestCancel('a');
          t.equal(await resultOf(queue), CANCELED);
        },
      );

  for (const [what, leave] of Object.entries(LEFTOVERS))
    t.test(`a job completes in spite of ${what} (${mode})`, async (t) => {
      const handler = async (job: Job): Promise<unknown> => {
        try {
          return await leave(job);
        } catch {
          return job.step('undo', () => 'undone');
        }
      };
      const queue = await start(t, handler, options);
      await cancelAt(queue, 'deadline');
      t.equal(await resultOf(queue), 'undone');
    });

  const behindLoser = (newLock: typeof newMutex, onBehind: () => void) => async (job: Job) => {
    const exclusively = newLock();
    const loser = async (): Promise<unknown> =>
      job.waitFor('x').catch((cause) => raise(new Error('stopped', { cause })));
    await Promise.race([exclusively(loser), job.sleep('soon', 1)]);
    onBehind();
    await exclusively(() => job.step('book', () => undefined));
    const code = await job.waitFor('confirmed').catch(codeOf);
    await job.sleep('grace', 1);
    return code;
  };

  for (const [what, newLock] of [
    ['a mutex', newMutex],
    ['a limiter', newLimiter],
  ] as const)
    t.test(`a loser in ${what} does not use up the error unnoticed (${mode})`, async (t) => {
      let isBehind = false;
      const handler = behindLoser(newLock, () => {
        isBehind = true;
      });
      const queue = await start(t, handler, options);
      await until(async () => isBehind, 'the end of the race');
      await queue.requestCancel('a');
      if (newLock === newMutex) t.equal(await resultOf(queue), CANCELED);
      else await t.rejects(resultOf(queue), { message: /may have used up the cancellation.*'confirmed'/ });
    });

  t.test(`a job fails if a compensation waits inside a limiter (${mode})`, async (t) => {
    const handler = (job: Job): unknown => {
      const grace = (): Promise<unknown> => newLimiter()(() => job.sleep('grace', DAY_MS));
      return Promise.all([job.sleep('deadline', DAY_MS), saga(job, grace)]).catch(() => 'ended');
    };
    const queue = await start(t, handler, options);
    await cancelAt(queue, 'deadline');
    await t.rejects(resultOf(queue), { message: /another branch was at 'grace'/ });
  });
}

t.test('a job fails if a branch keeps running steps after its handler has ended', async (t) => {
  const handler = async (job: Job): Promise<unknown> => {
    const endless = async (): Promise<never> => {
      for (;;) await job.transact('again');
    };
    return Promise.all([job.sleep('deadline', DAY_MS), saga(job, endless)]).catch(() => 'ended');
  };
  const queue = await start(t, handler);
  await cancelAt(queue, 'deadline');
  await t.rejects(resultOf(queue), { message: /another branch was at 'again#\d+'/ });
});

t.test('a job fails if a branch of Promise.all() makes no further call', async (t) => {
  const handler = (job: Job): unknown => {
    const branches = [job.sleep('deadline', DAY_MS), saga(job, () => new Promise(() => undefined))];
    return Promise.all(branches).catch(() => 'ended');
  };
  const queue = await start(t, handler);
  await cancelAt(queue, 'deadline');
  await t.rejects(resultOf(queue), { message: /another branch was waiting for something other than a call/ });
});

t.test('a call that a branch makes after the end of a canceled job is reported', async (t) => {
  let proceed!: () => void;
  const ended = new Promise<void>((resolve) => {
    proceed = resolve;
  });
  const handler = (job: Job): unknown =>
    Promise.race([job.sleep('deadline', DAY_MS), saga(job, () => ended), ended]).catch(() => 'ended');
  const queue = await start(t, handler);
  await cancelAt(queue, 'deadline');
  t.equal(await resultOf(queue), 'ended');
  proceed();
  const isReported = (message: string): boolean =>
    message.includes(`'${queue.name}', a branch has made a call after`);
  await until(async () => warnings.some(isReported), 'the warning');
});
