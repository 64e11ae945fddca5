/** With `job.nonCancelable()`, a request to cancel stops everything but the compensations, and those finish. */
import { once } from 'node:events';
import { type Job, PermanentError, type Queue } from '@kvd/client';
import t from 'tap';
import { until } from '../../support/kvd-process.js';
import {
  DAY_MS,
  kv,
  newQueue,
  QUIET,
  raise,
  start,
  startWork,
  waitsFor,
} from './support/workflow-cluster.js';

type Task = () => Promise<unknown>;

const CANCELED = 'KVD_JOB_CANCELED';
const codeOf = (error: { code: string }): string => error.code;
const resultOf = (queue: Queue): Promise<unknown> => queue.result('a', { timeoutMs: 30_000 });
const stepsOf = async (queue: Queue): Promise<string[]> =>
  (await queue.history('a'))
    .filter(({ name, type, outcome }) => type === 'step' && outcome === 'done' && name !== 'kvd:skipped')
    .map(({ name }) => name);
const step = (job: Job, name: string): Promise<unknown> => job.step(name, () => undefined);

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

t.test(
  `a compensation that fails after the handler returns fails the job, and a retry completes it`,
  async (t) => {
    let isDown = true;
    const handler = (job: Job): unknown => {
      const release = (job: Job): unknown =>
        job.step('release', () => isDown && raise(new Error('down')), { attempts: 1 });
      const branch = job.sleep('x', DAY_MS).catch(() => job.nonCancelable(release));
      return Promise.all([branch, job.sleep('deadline', DAY_MS)]).catch((): unknown => 'ended');
    };
    const queue = await start(t, handler);
    await cancelAt(queue, 'x');
    await t.rejects(resultOf(queue), { message: /down/ });
    isDown = false;
    await queue.retry('a');
    t.strictSame([await resultOf(queue), await stepsOf(queue)], ['ended', ['release']]);
  },
);

t.test('a retry from a compensation keeps the request, and one from the request forgets it', async (t) => {
  const queue = await start(t, (job) => book(job, 'hotel').then(() => 'booked'));
  await cancelAt(queue, 'hotel');
  await t.rejects(resultOf(queue), { message: /asked to cancel/ });
  await queue.retry('a', { from: 'grace' });
  await t.rejects(resultOf(queue), { message: /asked to cancel/ });
  t.strictSame(await stepsOf(queue), ['reserve hotel', 'release hotel']);
  await t.rejects(queue.retry('a', { from: 'kvd:cancel' }), /would not repeat 'reserve hotel'/);
  await queue.retry('a', { from: 'kvd:cancel', force: true });
  await queue.signal('a', 'hotel');
  t.equal(await resultOf(queue), 'booked');
});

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

t.test('a scope can finish the job, also from a nested scope', async (t) => {
  const handler = (job: Job): unknown =>
    job
      .waitFor('x')
      .catch(() => job.nonCancelable((job) => job.nonCancelable((job) => job.finishWith(job.id))));
  const queue = await start(t, handler);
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
    void book(job, 'hotel', () =>
      job.step('pay', ({ signal }) => (onReady(), once(signal, 'abort').then(() => raise(signal.reason))), {
        interruptible: true,
      }),
    );
    return job.sleep('deadline', DAY_MS).catch(codeOf);
  };
  const queue = await start(t, handler);
  await until(async () => isReady, 'the step');
  await queue.requestCancel('a');
  t.strictSame([await resultOf(queue), await stepsOf(queue)], [CANCELED, ['reserve hotel', 'release hotel']]);
});

const MISTAKES: Record<string, [handler: (job: Job) => unknown, message: RegExp]> = {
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
    /keeps calling job\.waitFor\('x'\)/,
  ],
};

for (const [what, [handler, message]] of Object.entries(MISTAKES))
  t.test(`${what} fails a canceled job with a message`, async (t) => {
    const queue = await start(t, handler);
    await cancelAt(queue, 'x');
    await t.rejects(resultOf(queue), { message });
  });
