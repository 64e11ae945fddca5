/** Which failures a retry or a release of a structured workflow repeats (docs/internals/WORKFLOWS.md, R3). */
import { type Job, PermanentError, type Queue, type WorkOptions } from '@kvd/client';
import t, { type Test } from 'tap';
import { until } from '../../support/kvd-process.js';
import { resultOf } from './support/signal-races.js';
import { kv, newQueue, QUIET, raise, reaches, start } from './support/workflow-cluster.js';

type Task = (job: Job) => Promise<unknown>;

const STRUCTURED = { structured: true } as const;

/** A step that fails for good the first time. */
function flaky(name: string, effects: string[]): Task {
  return (job) =>
    job.step(name, () => {
      const isFirst = !effects.includes(name);
      effects.push(name);
      if (isFirst) raise(new PermanentError(`${name} is down`));
    });
}

function serve(t: Test, handler: Task): Queue {
  const queue = newQueue();
  const worker = queue.workflow(handler, { ...QUIET, ...STRUCTURED });
  t.teardown(() => worker.close({ timeoutMs: 0 }));
  return queue;
}

const calling =
  (children: Queue): Task =>
  (job) =>
    job.call('child', children, null, { id: 'a' });

t.test('a compensation in a pool inside nonCancelable() makes a retry need from', async (t) => {
  const pay = flaky('pay', []);
  const hold: Task = (job) =>
    job.waitFor('confirmed').catch(async (error: unknown) => {
      await job.nonCancelable((job) => job.all([(job) => job.step('release', () => undefined)]));
      throw error;
    });
  const queue = await start(t, (job) => job.all([hold, pay]), STRUCTURED);
  await reaches(queue, 'failed');
  await t.rejects(queue.retry('a'), { code: 'KVD_BAD_REQUEST', message: /ran 'release'/ });
});

t.test('a retry does not repeat a failure that its branch has handled', async (t) => {
  const effects: string[] = [];
  const card: Task = (job) => flaky('card', effects)(job).catch(() => undefined);
  const mail: Task = (job) => job.waitFor('go').then(() => flaky('mail', effects)(job));
  const queue = await start(t, (job) => job.all([card, mail]), STRUCTURED);
  await reaches(queue, 'suspended');
  await queue.signal('a', 'go');
  await reaches(queue, 'failed');
  await queue.retry('a');
  await resultOf(queue);
  t.strictSame(effects, ['card', 'mail', 'mail']);
});

t.test('a release in a compensation repeats its own failure, but not the one before it', async (t) => {
  const effects: string[] = [];
  const refund: Task = (job) => flaky('refund', effects)(job).catch(() => job.release());
  const ship: Task = (job) => flaky('ship', effects)(job).catch(() => job.nonCancelable(refund));
  await resultOf(await start(t, ship, STRUCTURED));
  t.strictSame(effects, ['ship', 'refund', 'refund']);
});

t.test('a protected release repeats the failure if nothing has been compensated', async (t) => {
  const effects: string[] = [];
  const ship: Task = (job) =>
    flaky('ship', effects)(job).catch(() => job.nonCancelable((job) => job.release()));
  await resultOf(await start(t, ship, STRUCTURED));
  t.strictSame(effects, ['ship', 'ship']);
});

for (const isHandled of [true, false])
  t.test(
    `retryAll() ${isHandled ? 'retries' : 'skips'} the parent of a child that has ${isHandled ? 'handled' : 'thrown'} the cancellation of its own child`,
    async (t) => {
      const leaves = serve(t, (job) => job.waitFor('never'));
      const ship = flaky('ship', []);
      const children = serve(t, async (job) => {
        await calling(leaves)(job).catch((error: unknown) => isHandled || raise(error));
        await ship(job);
      });
      const parents = await start(t, calling(children), STRUCTURED);
      await reaches(leaves, 'suspended');
      await leaves.requestCancel('a');
      await reaches(parents, 'failed');
      t.equal(await parents.retryAll(), isHandled ? 1 : 0);
    },
  );

t.test(
  'the refusal of a retry names a child that has compensated too, and following it completes the job',
  async (t) => {
    const saga =
      (task: Task): Task =>
      async (job) => {
        await job.step('do', () => undefined);
        await task(job).catch(async (error: unknown) => {
          await job.nonCancelable((job) => job.step('undo', () => undefined));
          throw error;
        });
      };
    const children = serve(t, saga(flaky('ship', [])));
    const parents = await start(t, saga(calling(children)), STRUCTURED);
    await reaches(parents, 'failed');
    await t.rejects(parents.retry('a', { from: 'do', standing: ['child'] }), {
      message: `job 'a' of queue '${children.name}' ran 'undo'`,
    });
    await children.retry('a', { from: 'do', standing: ['ship'] });
    await parents.retry('a', { from: 'do', standing: ['child'] });
    await t.resolves(resultOf(parents));
  },
);

/** The job `a` calls a child that charges, and then fails once. `data` returns the data of the call. */
async function failInChild(t: Test, data: () => unknown) {
  const effects: string[] = [];
  const children = serve(t, async (job) => {
    await job.step('charge', () => effects.push('charge'));
    await flaky('ship', effects)(job);
    return job.data;
  });
  const parents = await start(t, (job) => job.call('order', children, data()), STRUCTURED);
  await reaches(parents, 'failed');
  return { parents, charges: () => effects.filter((effect) => effect === 'charge').length };
}

for (const hasRecord of [true, false])
  t.test(
    `a retry keeps a failed child whose data has changed${hasRecord ? '' : ', also if the worker has left no record'}`,
    async (t) => {
      let data = 'old';
      const { parents, charges } = await failInChild(t, () => data);
      if (!hasRecord)
        for (const { key } of await kv.list({ prefix: `kvd/queue/${parents.name}/step/a/` }))
          await kv.delete(key);
      data = 'new';
      await parents.retry('a');
      t.strictSame([await resultOf(parents), charges()], ['old', 1]);
    },
  );

for (const [statement, expected] of [
  ['standing', ['old', 1]],
  ['undone', ['new', 2]],
] as const)
  t.test(
    `a retry with from ${statement === 'undone' ? 'replaces' : 'keeps'} a failed child that is ${statement}`,
    async (t) => {
      let data = 'old';
      const { parents, charges } = await failInChild(t, () => data);
      data = 'new';
      await parents.retry('a', { from: 'order', [statement]: ['order'] });
      t.strictSame([await resultOf(parents), charges()], expected);
    },
  );

/** The job `a` fails while its child holds a room. */
async function failBesideChild(t: Test, options: WorkOptions) {
  const effects: string[] = [];
  const children = serve(t, async (job) => {
    await job.step('reserve', () => effects.push('reserve'));
    await job
      .waitFor('confirmed')
      .catch(() => job.nonCancelable((job) => job.step('release', () => effects.push('release'))));
  });
  const pay = flaky('pay', []);
  const parents = await start(
    t,
    (job) => Promise.all([job.call('room', children, null, { id: 'a', keepMs: 0 }), pay(job)]),
    options,
  );
  await reaches(parents, 'failed');
  await reaches(children, 'suspended');
  return { parents, children, effects };
}

t.test('a retry with from is refused until a running child has ended', async (t) => {
  const { parents, children, effects } = await failBesideChild(t, STRUCTURED);
  await t.rejects(parents.retry('a', { from: 'pay' }), {
    code: 'KVD_BAD_REQUEST',
    message: `child job 'a' of queue '${children.name}' has not ended`,
  });
  await children.requestCancel('a');
  await until(
    async () => (await parents.get('a'))?.waits?.['room']?.outcome !== undefined,
    'the end of the child',
  );
  await parents.retry('a', { from: 'pay', standing: ['pay'] });
  await until(async () => effects.length === 3, 'the new child');
  t.strictSame(effects, ['reserve', 'release', 'reserve']);
});
