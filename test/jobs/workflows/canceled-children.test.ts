/** The child of a canceled branch does not hold up its parent with further attempts (docs/internals/JOBS.md, J12). */
import { once } from 'node:events';
import type { EnqueueOptions, Job, Queue } from '@kvd/client';
import t, { type Test } from 'tap';
import { until } from '../../support/kvd-process.js';
import { newLatch, resultOf } from './support/signal-races.js';
import { DAY_MS, kv, newQueue, QUIET, raise, reaches, start } from './support/workflow-cluster.js';

const aborted = (signal: AbortSignal): Promise<unknown> =>
  signal.aborted ? Promise.resolve() : once(signal, 'abort');
const unavailable = (): never => raise(new Error('503'));

/** The job `a` races the child `k` against a signal. Its result is that of the child, or the code of the call's error. */
async function race(
  t: Test,
  handler: (job: Job) => unknown,
  options: EnqueueOptions = {},
  method: 'work' | 'workflow' = 'work',
) {
  const children = newQueue();
  const attempts: number[] = [];
  const startWorker = (): void => {
    const started = children[method]((job) => {
      attempts.push(job.attempt);
      return handler(job);
    }, QUIET);
    t.teardown(() => started.close({ timeoutMs: 0 }));
  };
  startWorker();
  const parents = await start(
    t,
    async (job) => {
      let end: unknown;
      await job.race({
        child: async (job) => {
          end = await job
            .call('quote', children, null, { id: 'k', attempts: 5, backoffMs: DAY_MS, ...options })
            .catch(({ code }: { code: string }) => code);
        },
        late: (job) => job.waitFor('deadline'),
      });
      return end;
    },
    { structured: true },
  );
  await until(async () => attempts.length > 0, 'the first attempt');
  const lose = async (): Promise<unknown> => {
    await parents.signal('a', 'deadline');
    return resultOf(parents);
  };
  return { children, attempts, lose };
}

const isCanceled = async (queue: Queue): Promise<boolean> => {
  const { state, cancelRequested } = (await queue.get('k')) ?? {};
  return state === 'failed' && cancelRequested === true;
};

t.test('a plain child in its backoff fails without another attempt', async (t) => {
  const { children, attempts, lose } = await race(t, unavailable);
  await reaches(children, 'delayed', 'k');
  t.strictSame([await lose(), attempts, await isCanceled(children)], ['KVD_JOB_CANCELED', [1], true]);
});

t.test('it keeps its id when its parent is retried', async (t) => {
  const children = newQueue();
  const ids: string[] = [];
  let isRepaired = false;
  const worker = children.work(({ id }) => (ids.push(id) && isRepaired ? 'charged' : unavailable()), QUIET);
  t.teardown(() => worker.close());
  const isInBackoff = async () => ids.length > 0 && (await children.get(ids[0] ?? ''))?.state === 'delayed';
  const parents = await start(
    t,
    (job) =>
      job.all([
        (job) => job.call('charge', children, null, { attempts: 5, backoffMs: DAY_MS }),
        (job) =>
          job.step('ship', () => isRepaired || until(isInBackoff, 'the backoff').then(unavailable), {
            attempts: 1,
          }),
      ]),
    { structured: true },
  );
  await reaches(parents, 'failed', 'a');
  isRepaired = true;
  await parents.retry('a');
  t.strictSame(await resultOf(parents), ['charged', true]);
  t.strictSame(ids, [ids[0], ids[0]]);
});

for (const wasAsked of [false, true])
  t.test(
    `the signal of a running one fires, and only from runs it again${wasAsked ? ', also after an ordinary request' : ''}`,
    async (t) => {
      let isRevived = false;
      const { children, attempts, lose } = await race(t, ({ signal }) =>
        isRevived ? signal.aborted : aborted(signal).then(unavailable),
      );
      if (wasAsked) await children.requestCancel('k');
      t.strictSame([await lose(), attempts, await isCanceled(children)], ['KVD_JOB_CANCELED', [1], true]);
      t.equal(await children.retryAll(), 0);
      isRevived = true;
      await children.retry('k', { from: 'kvd:cancel' });
      t.equal(await children.result('k'), false);
    },
  );

t.test('a running one that completes anyway gives its result', async (t) => {
  const { lose } = await race(t, ({ signal }) => aborted(signal).then(() => 'quoted'));
  t.equal(await lose(), 'quoted');
});

t.test('one whose worker is lost does not start again', async (t) => {
  const [fired, onFired] = newLatch();
  const { children, attempts, lose } = await race(
    t,
    ({ signal }) => aborted(signal).then(() => new Promise(() => onFired())),
    { attempts: 1_000 },
  );
  const lost = lose();
  await fired;
  const prefix = `kvd/queue/${children.name}/`;
  const claim = (await children.get('k'))?.claim ?? 0;
  const [worker] = await kv.list({ prefix: `${prefix}worker/` });
  const started = `${prefix}started/${worker?.key.split('/').at(-1)}`;
  await until(async () => Number((await kv.get(started))?.text()) >= claim, 'the start report');
  await kv.delete(worker?.key ?? '');
  t.strictSame([await lost, attempts, await isCanceled(children)], ['KVD_JOB_CANCELED', [1], true]);
});

t.test('a child of work() with a step starts no new attempt either', async (t) => {
  const { children, attempts, lose } = await race(t, (job) => job.step('prepare', String).then(unavailable));
  await reaches(children, 'delayed', 'k');
  t.strictSame([await lose(), attempts, await isCanceled(children)], ['KVD_JOB_CANCELED', [1], true]);
});

t.test(
  'a workflow whose attempt has timed out in its first step still finds out what that did',
  async (t) => {
    const { children, lose } = await race(
      t,
      (job) =>
        job.step('reserve', ({ signal }) => aborted(signal).then(() => 'room 12'), { interruptible: true }),
      { attemptTimeoutMs: 3_000 },
      'workflow',
    );
    await reaches(children, 'delayed', 'k');
    t.equal(await lose(), 'room 12');
  },
);

for (const how of ['requestCancel', 'cancel'] as const)
  t.test(`retryAll() of the parents does not undo ${how}() of a child`, async (t) => {
    const children = newQueue();
    const worker = children.workflow((job) => job.waitFor('paid'), { ...QUIET, structured: true });
    t.teardown(() => worker.close());
    const parents = await start(t, (job) => job.call('order', children, null, { id: 'k' }), {
      structured: true,
    });
    await reaches(children, 'suspended', 'k');
    await children[how]('k');
    await reaches(parents, 'failed', 'a');
    t.equal(await parents.retryAll(), 0);
    await t.rejects(parents.retry('a'), { message: /'from' set to '(kvd:cancel|order)'/ });
    if (how === 'requestCancel') await children.retry('k', { from: 'kvd:cancel' });
    await parents.retry('a', { from: 'order', [how === 'cancel' ? 'undone' : 'standing']: ['order'] });
    await reaches(children, 'suspended', 'k');
  });

t.test('a child of work() that was canceled twice before it started runs when its parent does', async (t) => {
  const children = newQueue();
  const parents = await start(t, (job) => job.call('order', children, null, { id: 'k' }));
  const workUntilParentIs = async (state: 'failed' | 'done'): Promise<void> => {
    const worker = children.work(() => 'shipped', QUIET);
    t.teardown(() => worker.close());
    await reaches(parents, state, 'a');
    await worker.close();
  };
  await reaches(children, 'waiting', 'k');
  await children.requestCancel('k');
  await workUntilParentIs('failed');
  await children.retry('k', { from: 'kvd:cancel' });
  await parents.requestCancel('a');
  await reaches(parents, 'suspended', 'a');
  await workUntilParentIs('failed');

  await parents.retry('a', { from: 'kvd:cancel', standing: ['order'] });
  await workUntilParentIs('done');
  t.equal(await parents.result('a'), 'shipped');
});
