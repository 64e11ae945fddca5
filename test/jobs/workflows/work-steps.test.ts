/** The steps of `queue.work()`, whose job is retried as a whole (docs/internals/WORKFLOWS.md, H15 and H16; JOBS.md, J12). */
import { once } from 'node:events';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Job, Queue } from '@kvd/client';
import t, { type Test } from 'tap';
import { until } from '../../support/kvd-process.js';
import { resultOf } from './support/signal-races.js';
import { DAY_MS, kv, newQueue, QUIET, raise, reaches } from './support/workflow-cluster.js';

const down = (): never => raise(new Error('down'));

async function start(t: Test, handler: (job: Job, queue: Queue) => unknown, backoffMs = 0): Promise<Queue> {
  const queue = newQueue();
  const worker = queue.work((job) => handler(job, queue), QUIET);
  t.teardown(() => worker.close({ timeoutMs: 0 }));
  await queue.add(null, { id: 'a', backoffMs });
  return queue;
}

const REPEATED_NAMES: Record<string, (job: Job, send: () => Promise<unknown>) => Promise<unknown>> = {
  'in a loop': (_, send) => send().then(send),
  concurrently: (_, send) => Promise.all([send(), send()]),
  'inside another step': (job, send) => job.step('outer', () => send().then(send)),
  'by a transaction': (job, send) => send().then(() => job.transact('send')),
};
for (const [how, handler] of Object.entries(REPEATED_NAMES))
  t.test(`a name that is used twice ${how} fails the job before the second call runs`, async (t) => {
    let sent = 0;
    const queue = await start(t, (job) => handler(job, () => job.step('send', () => ++sent)).catch(String));
    await t.rejects(resultOf(queue), { message: /'send' was called twice.*a name of its own/ });
    t.match(await queue.get('a'), { attempt: 1 });
    t.ok(sent <= 1);
  });

t.test('only the code that catches the error of a step may call it again', async (t) => {
  const retrying = (pause: () => Promise<unknown>) => async (job: Job) => {
    await job.step('charge', down).catch(pause);
    return job.step('charge', () => 'paid');
  };
  t.equal(
    await resultOf(
      await start(
        t,
        retrying(async () => undefined),
      ),
    ),
    'paid',
  );
  await t.rejects(resultOf(await start(t, retrying(nextTurn))), { message: /called twice/ });
});

t.test('an error is final once a later step has begun, until a retry names an earlier step', async (t) => {
  const effects: string[] = [];
  const queue = await start(t, async (job) => {
    await job.step('reserve', () => effects.push('reserve'));
    try {
      return await job.step('charge', () => (effects.push('charge') === 2 ? down() : 'paid'));
    } catch (error) {
      await job.step('release', () => (job.attempt === 1 ? down() : effects.push('release')));
      throw error;
    }
  });
  await t.rejects(resultOf(queue), { message: /down/ });
  t.strictSame(effects, ['reserve', 'charge', 'release'], 'the failed compensation is repeated');
  await t.rejects(queue.retry('a'), { code: 'KVD_BAD_REQUEST', message: /'release'/ });
  await queue.retry('a', { from: 'reserve', standing: ['charge'] });
  t.equal(await resultOf(queue), 'paid');
  t.strictSame(effects.slice(3), ['reserve', 'charge']);
});

t.test('a fallback is not followed by the step that it has replaced', async (t) => {
  const effects: string[] = [];
  const queue = await start(t, async (job) => {
    const how = await job
      .step('card', () => (job.attempt === 1 ? down() : effects.push('card')))
      .catch(() => job.step('invoice', () => (effects.push('invoice'), 'by invoice')));
    return job.attempt === 1 ? down() : how;
  });
  t.strictSame([await resultOf(queue), effects], ['by invoice', ['invoice']]);
});

t.test('a step that has begun before the error does not make it final', async (t) => {
  const queue = await start(t, (job) =>
    Promise.all([
      job.step('a', () => (job.attempt === 1 ? down() : 'a')),
      job.step('b', () => nextTurn('b')),
    ]),
  );
  t.strictSame(await resultOf(queue), ['a', 'b']);
});

t.test('a sleep, a wait, a child and a patch need a workflow', async (t) => {
  const calls: ((job: Job) => Promise<unknown>)[] = [
    (job) => job.sleep('nap', 1),
    (job) => job.waitFor('go'),
    (job) => job.call('child', 'children'),
    (job) => job.patched('new'),
  ];
  for (const call of calls) {
    const queue = await start(t, (job) => job.step('first', String).then(() => call(job)));
    await t.rejects(resultOf(queue), { message: /needs a worker of queue\.workflow\(\)/ });
    t.match(await queue.get('a'), { attempt: 1 });
  }
});

for (const hasStep of [false, true]) {
  t.test(
    `a job ${hasStep ? 'with' : 'without'} a step that is canceled in its backoff does not run again`,
    async (t) => {
      let runs = 0;
      const handler = async (job: Job): Promise<void> => {
        runs += 1;
        if (hasStep) await job.step('label', String);
        down();
      };
      const queue = await start(t, handler, DAY_MS);
      await reaches(queue, 'delayed');
      await queue.requestCancel('a');
      await queue.runNow('a');
      await t.rejects(resultOf(queue), { message: /asked to cancel/ });
      t.equal(runs, 1);
    },
  );

  t.test(
    `a canceled attempt ${hasStep ? 'with' : 'without'} a step is the last, whatever it throws`,
    async (t) => {
      let runs = 0;
      const queue = await start(t, async (job, own) => {
        runs += 1;
        if (hasStep) await job.step('label', String);
        await own.requestCancel('a');
        down();
      });
      await reaches(queue, 'failed');
      t.equal(runs, 1);
    },
  );
}

t.test('a compensation whose worker is lost is completed', async (t) => {
  const effects: string[] = [];
  const queue = await start(t, (job) =>
    job
      .step('book', ({ signal }) => (effects.push('book'), once(signal, 'abort').then(down)), {
        interruptible: true,
      })
      .catch(() =>
        job.nonCancelable((job) =>
          job.step('undo', () => (effects.push('undo') === 2 ? new Promise(() => undefined) : 'undone')),
        ),
      ),
  );
  await until(async () => effects.length === 1, 'the step');
  await queue.requestCancel('a');
  await until(async () => effects.length === 2, 'the compensation');
  const [worker] = await kv.list({ prefix: `kvd/queue/${queue.name}/worker/` });
  await kv.delete(worker?.key ?? '');
  t.strictSame([await resultOf(queue), effects], ['undone', ['book', 'undo', 'undo']]);
});

t.test('so is the compensation of a job that was canceled between two steps', async (t) => {
  let undos = 0;
  const queue = await start(t, async (job, own) => {
    await job.step('book', String);
    await own.requestCancel('a');
    await job.setProgress('booked');
    return job
      .step('ship', ({ signal }) => once(signal, 'abort').then(down), { interruptible: true })
      .catch(() =>
        job.nonCancelable((job) =>
          job.step('undo', () => (++undos === 1 ? new Promise(() => undefined) : 'undone')),
        ),
      );
  });
  await until(async () => undos === 1, 'the compensation');
  const [worker] = await kv.list({ prefix: `kvd/queue/${queue.name}/worker/` });
  await kv.delete(worker?.key ?? '');
  t.equal(await resultOf(queue), 'undone');
});
