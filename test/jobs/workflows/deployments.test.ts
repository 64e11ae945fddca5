/** A job that a worker cannot replay is postponed, and `job.patched()` changes a handler safely (docs/internals/WORKFLOWS.md, H14 and H18). */
import type { Job, Queue, Worker, WorkOptions } from '@kvd/client';
import t, { type Test } from 'tap';
import { kvctlBin, runProgram } from '../../support/cluster.js';
import { until } from '../../support/kvd-process.js';
import { resultOf } from './support/signal-races.js';
import {
  DAY_MS,
  follower,
  kv,
  MODES,
  newQueue,
  QUIET,
  raise,
  reaches,
  start,
  waitsFor,
  warnings,
} from './support/workflow-cluster.js';

type Handler = (job: Job) => unknown;

function deploy(t: Test, queue: Queue, handler: Handler, options: WorkOptions = {}): Worker {
  const worker = queue.workflow(handler, { ...QUIET, ...options });
  t.teardown(() => worker.close({ timeoutMs: 0 }));
  return worker;
}

/** Returns a queue without workers, whose job `a` waits for this signal. */
async function suspendedIn(t: Test, handler: Handler, signal = 'go'): Promise<Queue> {
  const queue = newQueue();
  const worker = deploy(t, queue, handler);
  await queue.add(null, { id: 'a', attempts: 1 });
  await waitsFor(queue, signal);
  await worker.close();
  return queue;
}

async function postponement(queue: Queue): Promise<string> {
  let reason: string | undefined;
  await until(async () => (reason = (await queue.get('a'))?.postponed) !== undefined, 'the postponement');
  return reason as string;
}

const ORIGINAL: Handler = async (job) => [
  await job.step('screen', () => 'screened'),
  await job.waitFor('go'),
];

const MISMATCHES: Record<string, [Handler, RegExp]> = {
  'a new step': [(job) => job.step('new', () => t.fail('it runs')), /'screen'.*gone on to 'new'/],
  'an early return': [(job) => job.step('screen', String), /'go', but the handler has ended/],
  'an early finish()': [(job) => job.step('screen', String).then(() => job.finish()), /'go'/],
  'an early error': [
    (job) => job.step('screen', String).then(() => raise(new Error('bug'))),
    /'go'.*\(bug\)/,
  ],
  'another kind of step': [(job) => job.transact('screen'), /was a step, and is now a transaction/],
  'another kind of wait': [
    (job) => job.step('screen', String).then(() => job.sleep('go', 1)),
    /used this name/,
  ],
  'an overlap': [(job) => Promise.all([job.step('screen', String), job.waitFor('go')]), /must not overlap/],
};
t.test('a job whose replay differs keeps its attempt, and continues when the old code is back', async (t) => {
  const check = async ([what, [handler, reason]]: [string, [Handler, RegExp]]): Promise<void> => {
    const queue = await suspendedIn(t, ORIGINAL);
    await queue.signal('a', 'go', 'signed');
    const worker = deploy(t, queue, handler, { onFailed: () => t.fail('onFailed is called') });
    t.match(await postponement(queue), reason, what);
    await worker.close();
    deploy(t, queue, ORIGINAL);
    t.strictSame(await resultOf(queue), ['screened', 'signed'], what);
    t.equal((await queue.get('a'))?.attempt, 1);
  };
  await Promise.all(Object.entries(MISMATCHES).map(check));
});

t.test('a postponement is hidden from the parent, and shown to the operator until it is over', async (t) => {
  const children = newQueue();
  const twice: Handler = async (job) => [await job.waitFor('go'), await job.waitFor('end')];
  const old = deploy(t, children, twice);
  const parents = await start(t, (job) => job.call('consent', children, null, { id: 'a' }));
  await waitsFor(children, 'go');
  await old.close();
  await children.signal('a', 'go', 1);
  const next = deploy(t, children, () => undefined);
  await postponement(children);
  await next.close();

  const listing = await runProgram(kvctlBin, ['queue', 'list', children.name, '-e', follower]);
  t.match(listing.stdout, /^a\t.*\t0\/3\t.*postponed: the job cannot be replayed: .*'go'/);
  const metrics = await (await fetch(`http://${follower}/metrics`)).text();
  t.match(metrics, new RegExp(`kvd_queue_postponed_total\\{queue="${children.name}".*\\} [1-9]`));
  t.match(metrics, new RegExp(`kvd_queue_failed_attempts_total\\{queue="${children.name}".*\\} 0`));
  t.match(
    warnings.join('\n'),
    `job 'a' of queue '${children.name}' is postponed: the job cannot be replayed`,
  );
  t.strictSame([(await parents.get('a'))?.state, await parents.history('a')], ['suspended', []]);

  deploy(t, children, twice);
  await waitsFor(children, 'end');
  await children.pause();
  await children.signal('a', 'end', 2);
  t.match(await children.get('a'), { state: 'waiting', postponed: undefined });
  await children.resume();
  t.strictSame(await resultOf(parents), [1, 2]);
});

t.test('jobs that cannot be replayed do not starve a healthy one', async (t) => {
  const ids = Array.from({ length: 8 }, (_, index) => `old ${index}`);
  // Each wait for a missing call takes 5 s. The number is how many of them the worker may make.
  const cases: Record<string, [Handler, number]> = {
    'a patch': [(job) => job.patched(job.id), 0],
    'one name': [(job) => job.step('screen', String), 1],
    'a name for each job': [(job) => job.step(`screen ${job.id}`, String), 3],
  };
  const check = async ([what, [removed, waitsMax]]: [string, [Handler, number]]): Promise<void> => {
    const queue = newQueue();
    const old = deploy(t, queue, async (job) => [await removed(job), await job.waitFor('go')]);
    for (const id of ids) await queue.add(null, { id });
    for (const id of ids) await reaches(queue, 'suspended', id);
    await old.close();
    for (const id of ids) await queue.signal(id, 'go');
    await queue.add(null, { id: 'a' });
    let waits = 0;
    deploy(t, queue, (job) => {
      if (job.id === 'a') return waits;
      const startMs = performance.now();
      job.signal.addEventListener('abort', () => (waits += performance.now() - startMs > 4_900 ? 1 : 0));
      return job.waitFor('go');
    });
    t.equal(await queue.result('a'), waitsMax, what);
    t.match((await queue.get('old 7'))?.postponed, /Run a worker with the code/);
  };
  await Promise.all(Object.entries(cases).map(check));
});

t.test('the backoff doubles up to a minute, and runNow() ends it', async (t) => {
  const queue = await suspendedIn(t, ORIGINAL);
  await queue.signal('a', 'go');
  let runs = 0;
  deploy(t, queue, () => void (runs += 1));
  while (runs < 10) {
    await reaches(queue, 'delayed');
    const earlierRuns = runs;
    const { state, startMs = 0 } = (await queue.get('a')) ?? {};
    const delayMs = startMs - Number(await kv.now());
    const expectedMs = Math.min(500 * 2 ** earlierRuns, 60_000);
    if (state === 'delayed' && earlierRuns > 4)
      t.ok(
        delayMs > expectedMs / 2 && delayMs < expectedMs + 1_000,
        `${delayMs} ms after ${earlierRuns} runs`,
      );
    await queue.runNow('a');
    await until(async () => runs > earlierRuns, 'the next run');
  }
});

t.test('a postponed job reaches the one worker that can replay it, whatever its name', async (t) => {
  const queue = await suspendedIn(t, ORIGINAL);
  let fitting = -1;
  const workers = 3;
  const order: number[] = [];
  // The worker that gets the job last turns out to have the right code.
  for (let index = 0; index < workers; index += 1)
    deploy(t, queue, (job) => {
      if (!order.includes(index) && order.push(index) === workers) fitting = index;
      return index === fitting ? ORIGINAL(job) : undefined;
    });
  await until(
    async () => (await kv.count({ prefix: `kvd/queue/${queue.name}/worker/` })) === workers,
    'the workers',
  );
  await queue.signal('a', 'go', 'signed');
  t.strictSame(await resultOf(queue), ['screened', 'signed']);
});

t.test(
  'a step that a lost worker has cut off is compensated, although its job was postponed since',
  async (t) => {
    const queue = newQueue();
    let charges = 0;
    const handler: Handler = async (job) => {
      await job.step('screen', String);
      await job.step('charge', () => (++charges === 1 ? new Promise(() => undefined) : null));
      return job.waitFor('go').catch(() => 'refunded');
    };
    const first = deploy(t, queue, handler);
    await queue.add(null, { id: 'a' });
    await until(async () => charges === 1, 'the charge');
    await queue.pause();
    await kv.delete((await kv.list({ prefix: `kvd/queue/${queue.name}/worker/` }))[0]?.key ?? '');
    await first.close({ timeoutMs: 0 });
    const others = [1, 2].map(() => deploy(t, queue, () => undefined));
    await until(
      async () => (await kv.count({ prefix: `kvd/queue/${queue.name}/worker/` })) === 2,
      'the workers',
    );
    await queue.resume();
    await postponement(queue);
    await Promise.all(others.map((worker) => worker.close()));
    await queue.requestCancel('a');
    deploy(t, queue, handler);
    t.strictSame([await resultOf(queue), charges], ['refunded', 2]);
  },
);

/** `middle` is what the handler does after the place of the patch. */
const versionsOf = (middle: Handler): { before: Handler; after: Handler } => {
  const handler = (hasPatch: boolean) => async (job: Job) => {
    await job.waitFor('begin');
    const isPatched = hasPatch && (await job.patched('insurance'));
    if (isPatched) await job.step('insurance', String);
    await middle(job);
    await job.waitFor('end');
    return [isPatched, hasPatch && (await job.patched('insurance'))];
  };
  return { before: handler(false), after: handler(true) };
};

const failsOnce = (): (() => void) => {
  let runs = 0;
  return () => void (++runs === 1 && raise(new Error('busy')));
};

for (const [mode, options] of MODES) {
  t.test(
    `a patch is true in a job that has not reached it, even if its signal has arrived (${mode})`,
    async (t) => {
      const { before, after } = versionsOf((job) => job.sleep('nap', 1));
      const queue = await suspendedIn(t, before, 'begin');
      for (const name of ['begin', 'end']) await queue.signal('a', name);
      deploy(t, queue, after, options);
      t.strictSame(await resultOf(queue), [true, true]);
      t.match(
        (await queue.history('a')).map(({ name }) => name),
        ['begin', 'kvd:patch:insurance', 'insurance', 'nap'],
      );
    },
  );

  t.test(`a patch is false in a job that has passed it, whatever that has stored (${mode})`, async (t) => {
    const middles: Record<string, [Handler, string]> = {
      'a pending wait': [() => undefined, 'suspended'],
      'a step': [(job) => job.step('ship', String), 'suspended'],
      'an attempt': [
        (
          (task) => (job) =>
            job.step('ship', task, { attempts: 2, backoffMs: DAY_MS })
        )(failsOnce()),
        'suspended',
      ],
      'a failure, which a retry forgets': [
        (
          (task) => (job) =>
            job.step('ship', task)
        )(failsOnce()),
        'failed',
      ],
    };
    for (const [what, [middle, state]] of Object.entries(middles)) {
      const { before, after } = versionsOf(middle);
      const queue = newQueue();
      await queue.add(null, { id: 'a', attempts: 1 });
      await queue.signal('a', 'begin');
      const old = deploy(t, queue, before);
      await until(async () => (await queue.history('a')).length > 0, 'the signal');
      await reaches(queue, state);
      await old.close();
      await (state === 'failed' ? queue.retry('a') : queue.runNow('a'));
      deploy(t, queue, after, options);
      await waitsFor(queue, 'end');
      await queue.signal('a', 'end');
      t.strictSame(await resultOf(queue), [false, false], what);
    }
  });

  t.test(`the unreceived signal of another branch does not make a patch false (${mode})`, async (t) => {
    const handler = (hasPatch: boolean) => (job: Job) =>
      job.all([
        (job) => job.waitFor('go').then(() => hasPatch && job.patched('p')),
        (job) => job.waitFor('other'),
      ]);
    const queue = await suspendedIn(t, handler(false));
    for (const name of ['go', 'other']) await queue.signal('a', name);
    deploy(t, queue, handler(true), options);
    t.strictSame(await resultOf(queue), [true, null]);
  });
}

t.test('code without the call postpones a patched job, and finishes one that is not patched', async (t) => {
  const { before, after } = versionsOf((job) => job.waitFor('middle'));
  for (const first of [after, before]) {
    const queue = newQueue();
    await queue.add(null, { id: 'a' });
    for (const [handler, signal, next] of [
      [first, 'begin', 'middle'],
      [after, 'middle', 'end'],
    ] as const) {
      const worker = deploy(t, queue, handler);
      await queue.signal('a', signal);
      await waitsFor(queue, next);
      await worker.close();
    }
    await queue.signal('a', 'end');
    deploy(t, queue, before);
    if (first === after) t.match(await postponement(queue), /'kvd:patch:insurance'/);
    else t.strictSame(await resultOf(queue), [false, false]);
  }
});

t.test('a patch is false if the old worker has closed during the step that follows it', async (t) => {
  const queue = newQueue();
  const keys: string[] = [];
  const charge = (job: Job, name: string): Promise<unknown> =>
    job.step(name, ({ idempotencyKey }) =>
      keys.push(idempotencyKey) === 1 ? new Promise(() => undefined) : name,
    );
  const old = deploy(t, queue, (job) => charge(job, 'card'));
  await queue.add(null, { id: 'a' });
  await until(async () => keys.length === 1, 'the charge');
  await old.close({ timeoutMs: 3_000 });
  deploy(t, queue, async (job) => charge(job, (await job.patched('debit')) ? 'debit' : 'card'));
  t.strictSame([await resultOf(queue), new Set(keys).size], ['card', 1]);
});

t.test(
  'code without the call postpones a patched job after a retry, which may pass over a later patch',
  async (t) => {
    const queue = newQueue();
    const debit = failsOnce();
    const after: Handler = async (job) => {
      await job.patched('debit');
      return job.step('debit', debit, { attempts: 1 }).catch(async (error: Error) => {
        if (await job.patched('audit')) await job.step('audit', String);
        throw error;
      });
    };
    const first = deploy(t, queue, after);
    await queue.add(null, { id: 'a' });
    await reaches(queue, 'failed');
    await first.close();
    await queue.retry('a', { force: true });
    const old = deploy(t, queue, (job) => job.step('card', () => t.fail('the old path runs')));
    t.match(await postponement(queue), /'kvd:patch:debit'/);
    await old.close();
    deploy(t, queue, after);
    t.equal(await resultOf(queue), null);
  },
);

t.test('a patch in a catch block is no compensation, and is decided in a canceled job', async (t) => {
  const charge = failsOnce();
  const queue = await start(t, async (job) => {
    await job.step('charge', charge, { attempts: 1 }).finally((): unknown => job.patched('a'));
    return job.waitFor('go').catch(() => job.patched('b'));
  });
  await reaches(queue, 'failed');
  await queue.retry('a');
  await waitsFor(queue, 'go');
  await queue.requestCancel('a');
  t.equal(await resultOf(queue), true);
});

t.test('a patch needs a name, and a place outside of steps', async (t) => {
  for (const name of ['', 7, 'x'.repeat(201)])
    await t.rejects(resultOf(await start(t, (job) => job.patched(name as string))), /takes a name/);
  await t.rejects(resultOf(await start(t, (job) => job.step('s', () => job.patched('p')))), /inside a step/);
});
