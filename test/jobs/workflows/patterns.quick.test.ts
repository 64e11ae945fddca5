/** The patterns of the guide to workflows, on real replicas: a reminder, a listener, and a pool that compensates. */
import type { Job, Queue, WorkOptions } from '@kvd/client';
import t, { type Test } from 'tap';
import { resultOf, send } from './support/signal-races.js';
import { DAY_MS, kv, MODES, newQueue, QUIET, start, waitsFor } from './support/workflow-cluster.js';

const STRUCTURED = { ...QUIET, structured: true };
const begin = (t: Test, handler: (job: Job) => unknown, options: WorkOptions = {}): Promise<Queue> =>
  start(t, handler, { ...STRUCTURED, ...options });
const namesOf = async (queue: Queue): Promise<string> =>
  (await queue.history('a')).map(({ name }) => name).join();

async function book(job: Job, city: string): Promise<unknown> {
  await job.step(`reserve ${city}`, String);
  try {
    return await job.waitFor(city);
  } catch (error) {
    await job.nonCancelable((job) => job.step(`release ${city}`, String));
    throw error;
  }
}

for (const [mode, options] of MODES) {
  t.test(`the wait of an earlier round leaves its signal to the next (${mode})`, async (t) => {
    const handler = async (job: Job): Promise<unknown> => {
      for (let round = 1; ; round += 1) {
        const { key, value } = await job.race({
          approved: (job) => job.waitFor<number>('x'),
          reminder: (job) => job.sleep('week', DAY_MS),
        });
        if (key === 'approved') return [round, value?.toFixed()];
      }
    };
    const queue = await begin(t, handler, options);
    await waitsFor(queue, 'week');
    await queue.runNow('a');
    await waitsFor(queue, 'x#2');
    t.notMatch(
      (await kv.get(`kvd/queue/${queue.name}/suspended/a`))?.text(),
      /untilMs/,
      'it needs no recheck',
    );
    await send(queue, 'x');
    t.strictSame(await resultOf(queue), [2, '1']);
  });

  t.test(`a listener receives the signals that were sent before the winner's (${mode})`, async (t) => {
    const queue = newQueue();
    await queue.add(null, { id: 'a' });
    await send(queue, 'x', 'x', 'x', 'close', 'x');
    const handler = async (job: Job): Promise<unknown> => {
      const seen: unknown[] = [];
      const listen = async (job: Job): Promise<never> => {
        for (;;) seen.push(await job.waitFor('x'));
      };
      await job.race({ listen, closed: (job) => job.waitFor('close') });
      return [seen, await job.waitFor('x')];
    };
    await start(t, handler, { ...STRUCTURED, ...options }, queue);
    t.strictSame(await resultOf(queue), [[1, 2, 3], 5]);
  });

  t.test(`a canceled pool compensates, and a retry from the start completes it (${mode})`, async (t) => {
    const branches = ['x', 'y', 'z'].map((city) => (job: Job) => book(job, city));
    const queue = await begin(
      t,
      (job) => job.all(branches, { concurrency: 2 }).catch(() => job.step('notify', String)),
      options,
    );
    await waitsFor(queue, 'y');
    await queue.requestCancel('a');
    await t.rejects(resultOf(queue), /was asked to cancel/);
    t.equal(await namesOf(queue), 'reserve x,reserve y,kvd:cancel,release x,release y,kvd:skipped');
    await t.rejects(queue.retry('a', { force: true }), { code: 'KVD_BAD_REQUEST' }, 'it stays canceled');
    await queue.retry('a', { from: 'reserve x', revoke: 'kvd:cancel' });
    await send(queue, 'z', 'y', 'x');
    t.strictSame(await resultOf(queue), [3, 2, 1]);
  });
}
