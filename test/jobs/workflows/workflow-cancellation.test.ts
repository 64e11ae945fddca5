/** A request to cancel reaches every branch that the handler awaits, wherever that branch is, so that each can compensate. */
import type { Job, Queue } from '@kvd/client';
import t from 'tap';
import { until } from '../../support/kvd-process.js';
import { DAY_MS, MODES, raise, reaches, start, waitsFor } from './support/workflow-cluster.js';

type Activity = (job: Job, onReady: () => void) => Promise<unknown>;
type Context = { readonly signal: AbortSignal };

const untilAborted = ({ signal }: Context): Promise<unknown> =>
  new Promise((resolve) => signal.addEventListener('abort', resolve));
const codeOf = (error: { code: string }): string => error.code;
const resultOf = (queue: Queue): Promise<unknown> => queue.result('a', { timeoutMs: 30_000 });

/** Books something, waits for its confirmation, and otherwise compensates. */
async function book(job: Job, name: string, activity: () => Promise<unknown>): Promise<void> {
  try {
    await activity();
    await job.waitFor(`${name} confirmed`);
  } catch (error) {
    await job.transact(`undo ${name}`);
    await job.step(`release ${name}`, () => undefined);
    throw error;
  }
}

/** What a branch is doing when the request arrives. */
const ACTIVITIES: Record<string, Activity> = {
  'a wait': async (_, onReady) => onReady(),
  'a step that succeeds': (job, onReady) =>
    job.step('succeed', (context) => {
      onReady();
      return untilAborted(context).then(() => undefined);
    }),
  'a step that stops': (job, onReady) =>
    job.step('stop', (context) => {
      onReady();
      return untilAborted(context).then(() => raise(context.signal.reason));
    }),
  'a backoff': (job, onReady) => job.step('retry', () => raise(onReady()), { backoffMs: DAY_MS }),
};

/** Each leaves a wait behind that nothing awaits until the handler cleans up. */
const LEFT_BEHIND: Record<string, (job: Job, branch: () => Promise<unknown>) => [Promise<unknown>, unknown]> =
  {
    'a function that has lost a race': (job, branch) => {
      const loser = branch();
      return [loser, Promise.race([loser, job.sleep('soon', 1)])];
    },
    'a branch of a failed Promise.all()': (job, branch) => {
      const loser = branch();
      return [loser, Promise.all([loser, job.sleep('soon', 1).then(raise)]).catch(() => undefined)];
    },
    'a call that has lost a race': (job) => {
      const loser = job.waitFor('x');
      return [loser, Promise.race([loser, job.sleep('soon', 1)])];
    },
    'a call that was never awaited': (job) => [job.waitFor('x'), undefined],
    'a function that has lost a race, and sleeps': (job, branch) => {
      const loser = job.sleep('long', DAY_MS).then(branch);
      return [loser, Promise.race([loser, job.sleep('soon', 1)])];
    },
  };

for (const [mode, options] of MODES) {
  for (const [first, one] of Object.entries(ACTIVITIES))
    for (const [second, other] of Object.entries(ACTIVITIES))
      t.test(`both branches compensate, with one in ${first} and one in ${second} (${mode})`, async (t) => {
        const ready = new Set<number>();
        const handler = async (job: Job): Promise<unknown> => {
          const branches = [one, other].map((activity, index) =>
            book(job, `room ${index}`, () => activity(job, () => void ready.add(index))),
          );
          await Promise.all(branches).catch(() => Promise.allSettled(branches));
          return Promise.all(branches.map((branch) => branch.catch(codeOf)));
        };
        const queue = await start(t, handler, options);
        await until(async () => ready.size === 2, 'both branches');
        await queue.requestCancel('a');
        t.strictSame(await resultOf(queue), ['KVD_JOB_CANCELED', 'KVD_JOB_CANCELED']);
        const released = (await queue.history('a')).filter(({ name }) => name.startsWith('release'));
        t.strictSame(
          released.map(({ outcome }) => outcome),
          ['done', 'done'],
        );
      });

  for (const [what, leave] of Object.entries(LEFT_BEHIND))
    t.test(`cleanup code can await ${what} (${mode})`, async (t) => {
      const handler = async (job: Job): Promise<unknown> => {
        const [leftover, race] = leave(job, () => book(job, 'room', async () => undefined));
        await race;
        await job.waitFor('go').catch(() => undefined);
        const [[outcome]] = await Promise.all([Promise.allSettled([leftover]), job.sleep('beside', 1)]);
        await job.waitFor('refunded');
        return outcome.status === 'rejected' && codeOf(outcome.reason);
      };
      const queue = await start(t, handler, options);
      await waitsFor(queue, 'go');
      await queue.requestCancel('a');
      await waitsFor(queue, 'refunded');
      await queue.signal('a', 'refunded');
      t.equal(await resultOf(queue), 'KVD_JOB_CANCELED');
    });

  t.test(`cleanup code gets the lock that a stopped loser holds (${mode})`, async (t) => {
    const handler = async (job: Job): Promise<unknown> => {
      let unlock!: () => void;
      const unlocked = new Promise<void>((resolve) => {
        unlock = resolve;
      });
      const holder = async (): Promise<unknown> => job.waitFor('x').finally(unlock);
      await Promise.race([holder(), job.sleep('soon', 1)]);
      await job.waitFor('go').catch(() => unlocked);
      await job.step('undo', () => undefined);
      await job.sleep('rest', 1);
      return 'undone';
    };
    const queue = await start(t, handler, options);
    await waitsFor(queue, 'go');
    await queue.requestCancel('a');
    t.equal(await resultOf(queue), 'undone');
  });

  t.test(`no step of a fan-out starts after the request (${mode})`, async (t) => {
    const ran: string[] = [];
    let isRunning = false;
    const handler = async (job: Job): Promise<unknown> => {
      await ACTIVITIES['a step that succeeds']?.(job, () => {
        isRunning = true;
      });
      const send = (to: string): unknown => job.step('send', () => ran.push(to)).catch(codeOf);
      return Promise.all(['ann', 'bob'].map(send));
    };
    const queue = await start(t, handler, options);
    await until(async () => isRunning, 'the step');
    await queue.requestCancel('a');
    t.strictSame([await resultOf(queue), ran], [['KVD_JOB_CANCELED', 'KVD_JOB_CANCELED'], []]);
  });

  t.test(`a step that a failed Promise.all() has put on hold delays nothing (${mode})`, async (t) => {
    const handler = async (job: Job): Promise<unknown> => {
      const retried = job.step('retried', () => raise(new Error('busy')), { backoffMs: DAY_MS });
      const refused = job.step('refused', () => raise(new Error('no')), { attempts: 1 });
      return Promise.all([retried, refused]).catch(() => job.waitFor('operator').catch(codeOf));
    };
    const queue = await start(t, handler, options);
    await waitsFor(queue, 'operator');
    await queue.requestCancel('a');
    t.equal(await resultOf(queue), 'KVD_JOB_CANCELED');
  });
}

t.test('a step that awaits an interrupted step ends too', async (t) => {
  let isRunning = false;
  const queue = await start(t, async (job) => {
    const first = ACTIVITIES['a step that stops']?.(job, () => undefined);
    const second = job.step('second', async () => {
      isRunning = true;
      return first;
    });
    return second.catch(codeOf);
  });
  await until(async () => isRunning, 'the step');
  await queue.requestCancel('a');
  t.equal(await resultOf(queue), 'KVD_JOB_CANCELED');
  await reaches(queue, 'done');
});
