/** Which failures a retry or a release of a structured workflow repeats (docs/internals/WORKFLOWS.md, H5). */
import { type Job, PermanentError } from '@kvd/client';
import t from 'tap';
import { resultOf } from './support/signal-races.js';
import { raise, reaches, start } from './support/workflow-cluster.js';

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
