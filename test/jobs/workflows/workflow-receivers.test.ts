/** Of several waits for one signal, the oldest receives it, unless it has lost a race. */
import type { Job } from '@kvd/client';
import t from 'tap';
import { MODES, start, waitsFor } from './support/workflow-cluster.js';

const receive = async (job: Job): Promise<string> => String(await job.waitFor('x'));
async function receiveLater(job: Job): Promise<string> {
  await job.waitFor('y');
  return receive(job);
}
/** Unlike `Promise.race()`, the worker cannot observe it. */
const handWrittenRace = (...inputs: Promise<unknown>[]): Promise<unknown> =>
  new Promise((resolve, reject) => {
    for (const input of inputs) input.then(resolve, reject);
  });

/** The first wait for `x` is still needed when the second begins, and loses at the signal `stop`. */
const LATE_LOSERS: Record<string, (job: Job) => Promise<unknown>> = {
  'a later round': async (job) => {
    const stop = job.waitFor('stop').then(() => Promise.reject(new Error('stopped')));
    await Promise.all([receive(job), receiveLater(job), stop]).catch(() => undefined);
    void job.waitFor('end');
    return receive(job);
  },
  'another branch': async (job) => {
    const loser = handWrittenRace(receive(job), job.waitFor('stop')).then(() => job.waitFor('end'));
    return (await Promise.all([loser, receiveLater(job)]))[1];
  },
};

for (const [mode, options] of MODES) {
  t.test(`a branch keeps its turn for a signal when another one's wait loses a race (${mode})`, async (t) => {
    const handler = async (job: Job): Promise<unknown> => {
      const hasty = (): Promise<unknown> =>
        Promise.race([job.waitFor('y'), job.waitFor('x')]).then(() => job.waitFor('x'));
      return Promise.all([job.waitFor('x'), hasty()]);
    };
    const queue = await start(t, handler, options);
    await waitsFor(queue, 'y');
    await queue.signal('a', 'y');
    await waitsFor(queue, 'x#3');
    for (const data of [1, 2]) await queue.signal('a', 'x', data);
    t.strictSame(await queue.result('a'), [1, 2]);
  });

  t.test(
    `of two branches without a race, the one that has waited longer gets a signal (${mode})`,
    async (t) => {
      const queue = await start(t, (job) => Promise.all([receive(job), receiveLater(job)]), options);
      await queue.signal('a', 'y');
      await waitsFor(queue, 'x#2');
      for (const data of [1, 2]) await queue.signal('a', 'x', data);
      t.strictSame(await queue.result('a'), ['1', '2']);
    },
  );

  t.test(`a loser of a hand-written race leaves its signal to the next round (${mode})`, async (t) => {
    const handler = async (job: Job): Promise<unknown> => {
      await handWrittenRace(receive(job), job.sleep('soon', 1));
      return receive(job);
    };
    const queue = await start(t, handler, options);
    await waitsFor(queue, 'x#2');
    await queue.signal('a', 'x', 1);
    t.equal(await queue.result('a'), '1');
  });

  for (const [receiver, handler] of Object.entries(LATE_LOSERS))
    t.test(
      `a wait that keeps its turn, and then loses, leaves its signal to ${receiver} (${mode})`,
      async (t) => {
        const queue = await start(t, handler, options);
        await queue.signal('a', 'y');
        await waitsFor(queue, 'x#2');
        await queue.signal('a', 'stop');
        await waitsFor(queue, 'end');
        await queue.signal('a', 'end');
        await queue.signal('a', 'x', 1);
        t.equal(await queue.result('a', { timeoutMs: 30_000 }), '1');
      },
    );
}
