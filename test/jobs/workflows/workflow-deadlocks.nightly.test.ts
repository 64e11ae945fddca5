/** Handlers that share a limiter with handlers that are evicted or lost. Each job either continues or fails. */
import type { Job, Queue } from '@kvd/client';
import t from 'tap';
import { until } from '../../support/kvd-process.js';
import {
  DAY_MS,
  kv,
  MODES,
  newLimiter,
  newQueue,
  QUIET,
  raise,
  reaches,
  start,
  startWork,
  waitsFor,
  warnings,
} from './support/workflow-cluster.js';

for (const [mode, options] of MODES)
  for (const isRaced of [false, true])
    t.test(
      `a limiter that is held across a wait is released${isRaced ? ' inside a race' : ''} (${mode})`,
      async (t) => {
        const limit = newLimiter();
        const effects: string[] = [];
        const rest = async (job: Job): Promise<void> => {
          try {
            await limit(() => job.sleep('rest', 1));
          } catch {
            await job.step('undo', () => effects.push('undo'));
          }
        };
        const handler = (job: Job): unknown =>
          isRaced ? Promise.race([rest(job), job.waitFor('stop')]) : rest(job);
        const queue = await start(t, handler, { ...options, concurrency: 2 });
        await queue.add(null, { id: 'b' });
        await Promise.all([queue.result('a'), queue.result('b')]);
        t.strictSame(effects, []);
      },
    );

t.test('a job whose branches all wait for the cluster is not resumed without a reason', async (t) => {
  const queue = await start(t, async (job) => {
    await Promise.all([1, 2].map(async (n) => n));
    await Promise.all([
      job.waitFor('go'),
      null as unknown,
      Promise.resolve(),
      (async () => job.waitFor('too'))(),
    ]);
  });
  await reaches(queue, 'suspended');
  t.notMatch((await kv.get(`kvd/queue/${queue.name}/suspended/a`))?.text(), /untilMs/);
});

t.test('a job that is suspended while it waits for a limiter continues without its worker', async (t) => {
  const queue = newQueue();
  const handlerWith = (limit: ReturnType<typeof newLimiter>) => (job: Job) =>
    Promise.race([limit(() => job.step('send', () => 'sent')), job.waitFor('stop')]);
  const busy = newLimiter();
  void busy(() => new Promise(() => undefined));
  const first = queue.workflow(handlerWith(busy), QUIET);
  await queue.add(null, { id: 'a' });
  await reaches(queue, 'suspended');
  await first.close();
  const second = queue.workflow(handlerWith(newLimiter()), QUIET);
  t.teardown(() => second.close());
  t.equal(await queue.result('a'), 'sent');
});

t.test('a branch gets the limiter that the handler of a canceled job was holding', async (t) => {
  const limit = newLimiter();
  const handler = (job: Job): unknown =>
    job.id === 'a'
      ? limit(() => job.sleep('rest', DAY_MS))
      : Promise.race([limit(() => job.step('send', () => 'sent')), job.waitFor('stop')]);
  const queue = await start(t, handler);
  await reaches(queue, 'suspended');
  await queue.add(null, { id: 'b' });
  await reaches(queue, 'suspended', 'b');
  await queue.cancel('a');
  t.equal(await queue.result('b', { timeoutMs: 100_000 }), 'sent');
});

/** Unlike a limiter, it is used from the function that needs it, so that an async stack trace passes through. */
function newMutex(): () => Promise<() => void> {
  let last = Promise.resolve();
  return async () => {
    const previous = last;
    let release!: () => void;
    last = new Promise((resolve) => {
      release = resolve;
    });
    await previous;
    return release;
  };
}

/** A function loses a race at its wait for the signal `late`, and holds the lock meanwhile. Then `next` runs. */
async function loseWithLock(
  job: Job,
  next: (acquire: ReturnType<typeof newMutex>) => unknown,
  wait = (): Promise<unknown> => job.waitFor('late'),
): Promise<unknown> {
  const acquire = newMutex();
  const ask = async (): Promise<void> => {
    const release = await acquire();
    try {
      await wait();
    } finally {
      release();
    }
  };
  await Promise.race([ask(), job.sleep('patience', 1)]);
  return await next(acquire);
}

async function signalLate(queue: Queue, id: string): Promise<void> {
  await until(async () => (await queue.get(id))?.waits?.['patience']?.outcome === 'timeout', 'the loss');
  await reaches(queue, 'suspended', id);
  await queue.signal(id, 'late');
}

const needLock = (job: Job): Promise<unknown> => loseWithLock(job, (acquire) => acquire());
const stop = async (job: Job): Promise<unknown> => ({ reason: await job.waitFor('stop') });
const go = (job: Job): Promise<unknown> => job.waitFor('next').then(() => job.waitFor('go'));
const never = (): Promise<never> => new Promise(() => undefined);
const BESIDE_A_LOSER: Record<string, (job: Job) => Promise<unknown>> = {
  'a promise that never settles': (job) => Promise.race([loseWithLock(job, () => go(job)), never()]),
  'a branch that awaits another': (job) =>
    loseWithLock(job, () => {
      const approval = (async () => ({ by: await job.waitFor('go') }))();
      const remind = async (): Promise<unknown> => {
        await job.waitFor('next');
        return approval;
      };
      return Promise.race([approval, remind()]);
    }),
  'a pool': (job) => {
    const limit = newLimiter();
    const pool = (): unknown => Promise.all([limit(() => go(job)), limit(async () => null)]);
    return Promise.race([loseWithLock(job, pool), stop(job)]);
  },
  'a pool, while the loser has branches and catches its errors': (job) => {
    const limit = newLimiter();
    const pool = (): unknown => Promise.all([limit(() => go(job)), limit(async () => null)]);
    const ask = async (name: string): Promise<unknown> => {
      try {
        return await job.waitFor(name);
      } catch {
        return job.step('undo', () => undefined).catch(() => job.finishIfSignalsRead('undone'));
      }
    };
    return loseWithLock(job, pool, () => Promise.all([ask('late'), ask('other')]));
  },
  'a branch that its error would abort': (job) => {
    let abort!: (error: unknown) => void;
    const aborted = new Promise((_, reject) => {
      abort = reject;
    });
    const wait = (): Promise<unknown> => job.waitFor('late').catch((error) => raise(abort(error) ?? error));
    return loseWithLock(job, () => Promise.race([go(job), aborted]), wait);
  },
  'a wait that two races share': (job) => {
    const stopped = job.waitFor('stop');
    const orStop = (work: unknown): Promise<unknown> =>
      Promise.race([work, (async () => ({ reason: await stopped }))()]);
    return orStop(loseWithLock(job, () => orStop(go(job))));
  },
};

for (const [mode, options] of MODES)
  for (const [what, handler] of Object.entries(BESIDE_A_LOSER))
    t.test(`a stopped loser and ${what} are no deadlock (${mode})`, async (t) => {
      const queue = await start(t, handler, options);
      await waitsFor(queue, 'next');
      for (const signal of ['late', 'next']) await queue.signal('a', signal);
      await waitsFor(queue, 'go');
      await queue.signal('a', 'go');
      t.not(await queue.result('a'), 'undone');
      t.equal((await queue.get('a'))?.unreadSignals, 1, 'the loser has not taken its signal');
    });

function besideListener(job: Job): Promise<unknown> {
  void stop(job);
  return needLock(job);
}

for (const [mode, options] of MODES) {
  const needLockAndStep = async (job: Job): Promise<unknown> => {
    await needLock(job);
    await job.sleep('rest', 1);
    return job.step('use', () => 'used');
  };
  for (const [what, handler] of Object.entries({
    'another branch': (job: Job) => Promise.race([needLockAndStep(job), stop(job)]),
    'a listener': (job: Job) => besideListener(job).then(() => job.step('use', () => 'used')),
  }))
    t.test(`in work(), a loser releases its lock although ${what} has a wait (${mode})`, async (t) => {
      const queue = await startWork(t, handler, options);
      await signalLate(queue, 'a');
      t.equal(await queue.result('a', { timeoutMs: 30_000 }), 'used');
    });
}

// These cases share one test, because each takes 90 s.
t.test('a job that needs what an unreachable handler holds fails, and a slow one does not', async (t) => {
  const [inWork, inWorkflow, slow, fresh] = [newQueue(), newQueue(), newQueue(), newQueue()];
  const [first, second] = [newLimiter(), newLimiter()];
  const hold = (job: Job): unknown =>
    job.id === 'a' ? second(() => job.waitFor('go')) : job.sleep('rest', DAY_MS);
  let onEncoded!: (result: string) => void;
  const encoded = new Promise((resolve) => {
    onEncoded = resolve;
  });
  const workers = [
    inWork.work((job) => first(() => job.waitFor('go')), { ...QUIET, maxCachedJobs: 0 }),
    inWorkflow.workflow(hold, { ...QUIET, maxCachedJobs: 0, concurrency: 100 }),
    slow.work((job) => job.sleep('rest', 1).then(() => encoded), { ...QUIET, maxCachedJobs: 0 }),
    fresh.work(() => first(async () => undefined), { ...QUIET, concurrency: 2 }),
  ];
  t.teardown(() => Promise.all(workers.map((worker) => worker.close({ timeoutMs: 0 }))));
  for (const queue of [inWork, inWorkflow, slow]) await queue.add(null, { id: 'a', attempts: 1 });
  for (const queue of [inWork, inWorkflow]) await reaches(queue, 'suspended');
  for (const id of ['a', 'b']) await fresh.add(null, { id });
  await Promise.all(Array.from({ length: 1_000 }, () => inWorkflow.add(null)));
  await until(async () => (await inWorkflow.status()).suspended === 1_001, 'the evictions');
  for (const queue of [inWork, inWorkflow]) await queue.signal('a', 'go');
  for (const queue of [inWork, inWorkflow])
    await t.rejects(queue.result('a', { timeoutMs: 200_000 }), { message: /deadlocked.*job\.signal/ });
  const warning = new RegExp(`'${fresh.name}' has made no call.*job\\.signal`);
  const countWarnings = (): number => warnings.filter((message) => warning.test(message)).length;
  await until(async () => countWarnings() === 2, 'a warning about each new job');
  t.equal((await fresh.get('a'))?.state, 'running', 'which may be a long job, and is not stopped');
  onEncoded('encoded');
  t.equal(await slow.result('a'), 'encoded');
});
