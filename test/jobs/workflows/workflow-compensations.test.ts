/** After a request to cancel, a job does not end with half of a compensation done, and the error is not lost in a loser. */
import type { Job, Queue } from '@kvd/client';
import t from 'tap';
import { until } from '../../support/kvd-process.js';
import { DAY_MS, MODES, newLimiter, newQueue, raise, start, waitsFor } from './support/workflow-cluster.js';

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
  'calls finishIfSignalsRead()': (job) => job.finishIfSignalsRead('ended'),
};

const COMBINATIONS: Record<string, (branches: Promise<unknown>[]) => Promise<unknown>> = {
  'Promise.all()': (branches) => Promise.all(branches),
  'Promise.race()': (branches) => Promise.race(branches),
  'a loop': async (branches) => {
    for (const branch of branches) branch.catch(() => undefined);
    for (const branch of branches) await branch;
  },
};

/** Each hides what happens inside it from the worker, or lets it see that. */
const LOCKS: Record<string, () => (task: Task) => Promise<unknown>> = {
  'a limiter': newLimiter,
  'a mutex': () => {
    let unlocked = Promise.resolve();
    return async (task) => {
      const previous = unlocked;
      let unlock!: () => void;
      unlocked = new Promise((resolve) => {
        unlock = resolve;
      });
      await previous;
      try {
        return await task();
      } finally {
        unlock();
      }
    };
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
      await waitsFor(queue, 'notify');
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

  t.test(`a listener that waits again after the error does not fail the job (${mode})`, async (t) => {
    const handler = async (job: Job): Promise<unknown> => {
      const listen = async (): Promise<never> => {
        for (;;) await job.waitFor('note').catch(() => undefined);
      };
      const acknowledged = async (): Promise<unknown> => job.waitFor('acknowledged');
      try {
        return await Promise.race([listen(), job.waitFor('confirmed')]);
      } catch {
        await Promise.race([acknowledged(), job.sleep('limit', 1)]);
        return 'ended';
      }
    };
    const queue = await start(t, handler, options);
    await cancelAt(queue, 'confirmed');
    t.equal(await resultOf(queue), 'ended');
  });

  for (const [what, newLock] of Object.entries(LOCKS)) {
    const leaveLoser = (job: Job, exclusively: (task: Task) => Promise<unknown>): Promise<unknown> =>
      Promise.race([exclusively(async () => job.waitFor('x')), job.sleep('soon', 1)]);

    t.test(`a loser in ${what} does not use up the error of a handler behind it (${mode})`, async (t) => {
      let isBehind = false;
      const handler = async (job: Job): Promise<unknown> => {
        const exclusively = newLock();
        await leaveLoser(job, exclusively);
        isBehind = true;
        await exclusively(() => job.step('book', () => undefined));
        const code = await job.waitFor('confirmed').catch(codeOf);
        await job.sleep('grace', 1);
        return code;
      };
      const queue = await start(t, handler, options);
      await until(async () => isBehind, 'the end of the race');
      await queue.requestCancel('a');
      t.equal(await resultOf(queue), CANCELED);
    });

    t.test(`a handler in ${what} beside such a loser receives the error once (${mode})`, async (t) => {
      const handler = async (job: Job): Promise<unknown> => {
        await leaveLoser(job, newLock());
        const code = await newLock()(async () => job.waitFor('confirmed')).catch(codeOf);
        await job.sleep('grace', 1);
        return code;
      };
      const queue = await start(t, handler, options);
      await cancelAt(queue, 'confirmed');
      t.equal(await resultOf(queue), CANCELED);
    });
  }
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
