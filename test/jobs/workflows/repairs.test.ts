/** The guarantees of a repair (docs/guide/GUARANTEES.md), in the situations that the explorer's programs cannot express. */
import { type Job, op, PermanentError, type Queue } from '@kvd/client';
import t, { type Test } from 'tap';
import { until } from '../../support/kvd-process.js';
import { newLatch, resultOf } from './support/signal-races.js';
import { kv, newQueue, QUIET, raise, reaches, start } from './support/workflow-cluster.js';

type Task = (job: Job) => Promise<unknown>;

/** Steps that record their keys, and fail while they are among `down`. */
function services(...names: string[]) {
  const down = new Set(names);
  const calls: { readonly name: string; readonly key: string }[] = [];
  const step =
    (name: string): Task =>
    (job) =>
      job.step(name, ({ idempotencyKey }) => {
        calls.push({ name, key: idempotencyKey });
        if (down.has(name)) raise(new PermanentError(`${name} is down`));
      });
  const keysOf = (name: string): string[] => calls.filter((call) => call.name === name).map(({ key }) => key);
  return { down, step, keysOf, effects: () => calls.map(({ name }) => name) };
}

const undoing =
  (body: Task, undo: Task): Task =>
  (job) =>
    body(job).catch((error: unknown) => job.nonCancelable(undo).then(() => raise(error)));

function serve(t: Test, handler: Task): Queue {
  const queue = newQueue();
  const worker = queue.workflow(handler, QUIET);
  t.teardown(() => worker.close({ timeoutMs: 0 }));
  return queue;
}

const calling =
  (children: Queue): Task =>
  (job) =>
    job.call('child', children, null, { id: 'a' });

const failure = (queue: Queue): Promise<unknown> =>
  resultOf(queue).then(() => raise(new Error('it has completed')), String);

t.test(
  'the retry of a canceled job repeats the compensation of a grandchild, and waits for it',
  async (t) => {
    const { down, step, effects } = services('return');
    const leaves = serve(
      t,
      undoing((job) => job.waitFor('delivered'), step('return')),
    );
    const roots = await start(t, undoing(calling(serve(t, calling(leaves))), step('notify')));
    await reaches(leaves, 'suspended');
    await roots.requestCancel('a');
    await failure(roots);
    down.clear();
    await roots.retry('a');
    await failure(roots);
    t.strictSame(effects(), ['return', 'notify', 'return']);
    await t.rejects(roots.retry('a'), { message: /no compensation has failed/ });
  },
);

t.test('a compensation whose fallback has succeeded is not repeated', async (t) => {
  const { step } = services('refund');
  const refund: Task = (job) => step('refund')(job).catch(() => step('send a cheque')(job));
  const queue = await start(
    t,
    undoing((job) => job.waitFor('paid'), refund),
  );
  await reaches(queue, 'suspended');
  await queue.requestCancel('a');
  await failure(queue);
  await t.rejects(queue.retry('a'), { message: /no compensation to repeat/ });
});

t.test('a retry is refused once a cancellation has completed the compensation of a failure', async (t) => {
  const { down, step, effects } = services('ship', 'refund');
  const queue = await start(t, (job) =>
    step('pay')(job).then(() => undoing(step('ship'), step('refund'))(job)),
  );
  t.match(await failure(queue), /refund is down/);
  down.delete('refund');
  await queue.requestCancel('a');
  t.match(await failure(queue), /ship is down/);
  await t.rejects(queue.retry('a'), {
    message:
      /no compensation to repeat.*the earliest step that 'refund' has undone(?!.*'from' set to 'kvd:cancel')/,
  });
  t.match(await failure(queue), /ship is down/);
  down.clear();
  await queue.retry('a', { from: 'pay', revoke: 'kvd:cancel', standing: ['ship'] });
  await resultOf(queue);
  t.strictSame(effects(), ['pay', 'ship', 'refund', 'refund', 'pay', 'ship']);
});

t.test('op.retry() does not revive a canceled job', async (t) => {
  const { step, effects } = services();
  const queue = await start(t, (job) => job.waitFor('go').then(() => step('dose')(job)));
  await reaches(queue, 'suspended');
  await queue.requestCancel('a');
  await failure(queue);
  await kv
    .txn()
    .then(op.signal(queue.name, 'a', 'go'), op.retry(queue.name, 'a'))
    .commit();
  await failure(queue);
  t.strictSame(effects(), []);
});

for (const isProtected of [false, true])
  t.test(
    `after a cancellation, finishIfSignalsRead() commits ${isProtected ? 'inside' : 'nothing outside'} nonCancelable()`,
    async (t) => {
      const finish: Task = (job) => job.finishIfSignalsRead('over', op.put(`finished/${isProtected}`, ''));
      const queue = await start(t, (job) =>
        job.waitFor('go').catch(() => (isProtected ? job.nonCancelable(finish) : finish(job))),
      );
      await reaches(queue, 'suspended');
      await queue.requestCancel('a');
      await reaches(queue, isProtected ? 'done' : 'failed');
      t.equal((await kv.get(`finished/${isProtected}`)) !== undefined, isProtected);
    },
  );

t.test('a signal that has already arrived keeps a transaction in its race from being sent', async (t) => {
  const queue = await start(t, async (job) => {
    await job.waitFor('go');
    const branches = {
      enroll: (job: Job) => job.transact('enroll', op.put('enrolled', '')),
      withdrawn: (job: Job) => job.waitFor('withdraw'),
    };
    return (await job.race(branches)).key;
  });
  await queue.signal('a', 'withdraw');
  await queue.signal('a', 'go');
  t.strictSame([await resultOf(queue), await kv.get('enrolled')], ['withdrawn', undefined]);
});

t.test('a retry gives back the signal that a canceled branch has received in its cleanup', async (t) => {
  const { down, step } = services('pay');
  const hold = undoing(
    (job) => job.waitFor('confirmed'),
    (job) => job.waitFor('note'),
  );
  const queue = await start(t, (job) => job.all([hold, step('pay')]).then(() => job.waitFor('note')));
  await queue.signal('a', 'note', 'kept');
  await failure(queue);
  down.clear();
  await queue.signal('a', 'confirmed');
  await queue.retry('a');
  t.equal(await resultOf(queue), 'kept');
});

t.test('retryAll() skips a child whose parent has completed without it', async (t) => {
  const children = serve(t, services('ship').step('ship'));
  await resultOf(await start(t, (job) => calling(children)(job).catch(() => 'shipped otherwise')));
  t.equal(await children.retryAll(), 0);
});

t.test('a child that has been dropped is added again only with from', async (t) => {
  const { down, step } = services('ship');
  const children = serve(t, step('ship'));
  const parents = await start(t, calling(children));
  await failure(parents);
  await children.drop('a');
  down.clear();
  for (const force of [false, true])
    await t.rejects(parents.retry('a', { force }), { message: /'from' set to 'child'/ });
  await t.rejects(parents.retry('a', { from: 'child', standing: ['child'] }), /done or gone/);
  await parents.retry('a', { from: 'child', undone: ['child'] });
  await t.resolves(resultOf(parents));
});

t.test('force also repairs a job whose record an earlier release has written', async (t) => {
  const { down, step, effects } = services('pay');
  const queue = await start(t, (job) =>
    step('pay')(job).finally((): unknown => job.nonCancelable(step('audit'))),
  );
  await failure(queue);
  const record = (await kv.list({ prefix: `kvd/queue/${queue.name}/step/a/` })).at(-1);
  const isNew = (name: string): boolean => name === 'forced' || name === 'compensations';
  await kv.put(
    record?.key ?? '',
    JSON.stringify(record?.json(), (name, value: unknown) => (isNew(name) ? undefined : value)),
  );
  down.clear();
  await queue.retry('a', { force: true });
  await resultOf(queue);
  t.strictSame(effects(), ['pay', 'audit', 'pay']);
});

t.test('a compensation keeps its key in a pool that has fewer compensations after a retry', async (t) => {
  const { down, step, keysOf } = services('car', 'refund');
  const queue = await start(t, (job) => {
    const undos: Task[] = [];
    const book: Task = async (job) => {
      for (const [name, undo] of Object.entries({ charge: 'refund', room: 'release', car: 'return' })) {
        await step(name)(job);
        undos.unshift(step(undo));
      }
    };
    return undoing(book, (job) => job.all(undos, { concurrency: 1 }))(job);
  });
  await failure(queue);
  down.add('room');
  await queue.retry('a', { from: 'room', undone: ['room', 'release'], standing: ['car', 'refund'] });
  await failure(queue);
  const [first, ...others] = keysOf('refund');
  t.strictSame(others, [first]);
});

t.test('the guess in the record of release 0.11.0 is no statement', async (t) => {
  const { step } = services('charge');
  const queue = await start(t, undoing(step('charge'), step('audit')));
  await failure(queue);
  const last = (await kv.list({ prefix: `kvd/queue/${queue.name}/step/` })).at(-1);
  await kv.put(last?.key ?? '', last?.text().replace('"needsFrom"', '"compensated":["charge"],$&') ?? '');
  await t.rejects(queue.retry('a', { from: 'charge' }), /would repeat 'charge'/);
});

/** The keys below `kvd/queue/` that have this text, now or in the history. */
async function keysWith(text: string): Promise<string[]> {
  const keys: string[] = [];
  for await (const { events } of kv.history({ prefix: 'kvd/queue/' }))
    for (const event of events)
      if (event.type === 'put' && event.text().includes(text)) keys.push(Buffer.from(event.key).toString());
  return keys;
}

t.test('erasing a child erases its error from its ancestors, which can still be repaired', async (t) => {
  let isKnown = false;
  const leaves = serve(t, async () => isKnown || raise(new Error('no address for Ada Byron')));
  const parents = serve(t, calling(leaves));
  const roots = await start(t, calling(parents));
  t.match(await failure(roots), 'Ada Byron');
  t.not((await keysWith('Ada Byron')).length, 0);
  await leaves.erase('a');
  t.strictSame(await keysWith('Ada Byron'), []);
  isKnown = true;
  await t.rejects(roots.retry('a'), { message: `job 'a' of queue '${parents.name}' has called a child` });
  await parents.retry('a', { from: 'child', undone: ['child'] });
  await roots.retry('a');
  t.equal(await resultOf(roots), true);
});

t.test(
  'a parent that is compensating does not store the error of a child that is erased meanwhile',
  async (t) => {
    const [erased, onErased] = newLatch();
    let isCompensating = false;
    const children = serve(t, async () => raise(new Error('no address for Mary Somerville')));
    const undo: Task = (job) => job.step('undo', () => ((isCompensating = true), erased));
    const parents = await start(t, undoing(calling(children), undo));
    await until(async () => isCompensating, 'the compensation');
    await children.erase('a');
    onErased();
    await failure(parents);
    t.strictSame(await keysWith('Mary Somerville'), []);
  },
);
