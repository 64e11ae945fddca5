/** After a request to cancel, a handler learns what its children have done, and the history lists what has not been done. */
import { type Job, op, type Queue } from '@kvd/client';
import t, { type Test } from 'tap';
import { until } from '../../support/kvd-process.js';
import { kv, MODES, newQueue, QUIET, raise, reaches, start, waitsFor } from './support/workflow-cluster.js';

const CANCELED = 'KVD_JOB_CANCELED';
const codeOf = (error: { code: string }): string => error.code;
const resultOf = (queue: Queue): Promise<unknown> => queue.result('a', { timeoutMs: 30_000 });
const skippedBy = async (queue: Queue): Promise<unknown> =>
  (await queue.history('a')).find(({ name }) => name === 'kvd:skipped')?.value;
const isAsked = (children: Queue, id: string): Promise<void> =>
  until(async () => (await children.history(id)).length > 0, `the request to ${id}`);

/** The child `car` fails with the cancellation. Any other completes in spite of it, at the signal `go`. */
function serve(t: Test, children: Queue): void {
  const handler = (job: Job): unknown =>
    job.id === 'car' ? job.waitFor('x') : job.nonCancelable((job) => job.waitFor('go'));
  const worker = children.workflow(handler, QUIET);
  t.teardown(() => worker.close());
}

for (const [mode, options] of MODES) {
  t.test(`a child that completes after the error is undone (${mode})`, async (t) => {
    const children = newQueue();
    const released: unknown[] = [];
    const book = (id: string) => async (job: Job) => {
      const booking = await job.call(id, children, null, { id });
      try {
        await job.waitFor('confirmed');
      } finally {
        await job.nonCancelable((job) => job.step('release', () => released.push(booking)));
      }
    };
    serve(t, children);
    const queue = await start(t, (job) => job.all([book('hotel'), book('car')]).catch(codeOf), options);
    await waitsFor(queue, 'car');
    for (const id of ['hotel', 'car']) await reaches(children, 'suspended', id);
    await queue.requestCancel('a');
    await reaches(children, 'failed', 'car');
    await children.signal('hotel', 'go', 'room 12');
    t.strictSame([await resultOf(queue), released], [CANCELED, ['room 12']]);
  });

  t.test(`the error names the failure of a child, and from continues that child (${mode})`, async (t) => {
    const children = newQueue();
    serve(t, children);
    const queue = await start(t, (job) => job.call('car', children, null, { id: 'car' }), options);
    await reaches(children, 'suspended', 'car');
    await queue.requestCancel('a');
    await t.rejects(resultOf(queue), { message: /'a' was asked to cancel.*child job 'car'.* has failed/ });
    await queue.retry('a', { from: 'kvd:cancel' });
    await children.signal('car', 'x', 'booked');
    t.equal(await resultOf(queue), 'booked');
  });

  t.test(`a fan-out ends with its last child, and deleting a child ends that wait (${mode})`, async (t) => {
    const children = newQueue();
    const handler = (job: Job): unknown =>
      Promise.all(['car', 'hotel'].map((id) => job.call(id, children, null, { id }))).catch(codeOf);
    serve(t, children);
    const queue = await start(t, handler, options);
    for (const id of ['car', 'hotel']) await reaches(children, 'suspended', id);
    await queue.requestCancel('a');
    await reaches(children, 'failed', 'car');
    await isAsked(children, 'hotel');
    await reaches(queue, 'suspended');
    await children.cancel('hotel', { force: true });
    t.strictSame([await resultOf(queue), await skippedBy(queue)], [CANCELED, undefined]);
  });

  t.test(
    `the history lists the calls whose errors a handler discards before it throws (${mode})`,
    async (t) => {
      const handler = async (job: Job): Promise<unknown> => {
        await job.waitFor('x').catch(String);
        await Promise.allSettled([
          job.step('release', String),
          job.transact('record', op.put('released', '')),
          job.call('refund', 'refunds'),
        ]);
        await job.nonCancelable((job) => job.sleep('grace', 1));
        throw new Error('ended');
      };
      const queue = await start(t, handler, options);
      await waitsFor(queue, 'x');
      await queue.requestCancel('a');
      await reaches(queue, 'failed');
      t.strictSame(await skippedBy(queue), ['release', 'record', 'refund']);
    },
  );
}

t.test('a retry forgets the list of skipped calls', async (t) => {
  const handler = (job: Job): unknown => job.waitFor('x').finally((): unknown => job.step('release', String));
  const queue = await start(t, handler);
  await waitsFor(queue, 'x');
  await queue.requestCancel('a');
  await reaches(queue, 'failed');
  t.strictSame(await skippedBy(queue), ['release']);
  await queue.retry('a', { from: 'kvd:cancel' });
  await queue.signal('a', 'x', 'sent');
  t.strictSame([await resultOf(queue), await skippedBy(queue)], ['sent', undefined]);
});

t.test('a child that has compensated is retried with its own `from`, and then its parent', async (t) => {
  const children = newQueue();
  const saga = (job: Job): unknown =>
    job.waitFor('x').finally((): unknown => job.step('release', String, { cancelable: false }));
  const worker = children.workflow(saga, QUIET);
  t.teardown(() => worker.close());
  const queue = await start(t, (job) => job.call('car', children, null, { id: 'car' }));
  await reaches(children, 'suspended', 'car');
  await queue.requestCancel('a');
  await reaches(queue, 'failed');
  await children.retry('car', { from: 'kvd:cancel' });
  await reaches(children, 'suspended', 'car');
  await queue.retry('a', { from: 'kvd:cancel', standing: ['car'] });
  await waitsFor(queue, 'car');
  await children.signal('car', 'x', 'booked');
  t.equal(await resultOf(queue), 'booked');
});

t.test('every child of a large fan-out is asked, also if one of them denies its link', async (t) => {
  const children = newQueue();
  const ids = Array.from({ length: 150 }, (_, index) => `c${index}`);
  const handler = (job: Job): unknown => Promise.all(ids.map((id) => job.call(id, children, null, { id })));
  const queue = await start(t, handler);
  await waitsFor(queue, 'c149');
  // The same link in other bytes fails the comparison, as that of a child which has just ended does.
  const key = `kvd/queue/${children.name}/parent/c0`;
  await kv.put(key, `${(await kv.get(key))?.text()} `);
  await queue.requestCancel('a');
  await until(async () => (await children.status()).waiting === 1, 'the deletion of the unstarted children');
  t.strictSame(await children.history('c0'), []);
});

t.test('a parent sees what its child has thrown, and needs `from` once it has compensated', async (t) => {
  const children = newQueue();
  const worker = children.workflow(
    (job) => job.waitFor('x').catch(() => raise(new RangeError('no refund'))),
    QUIET,
  );
  t.teardown(() => worker.close());
  let cause: unknown;
  const handler = (job: Job): unknown =>
    job.call('car', children, null, { id: 'car' }).catch(async (error: Error) => {
      cause = error.cause;
      await job.nonCancelable((job) => job.step('release', String).then(() => job.sleep('grace', 1)));
      throw error;
    });
  const queue = await start(t, handler);
  await reaches(children, 'suspended', 'car');
  await queue.requestCancel('a');
  await reaches(queue, 'failed');
  t.type(cause, RangeError);
  await t.rejects(queue.retry('a', { force: true }), {
    message: /was canceled.*the earliest step that 'release' has undone/,
  });
});
