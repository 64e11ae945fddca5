/** A worker leaves its process alone. Only legacy handlers wrap the combinators of `Promise`, and other code does not notice that. */
import { execFile } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { promisify } from 'node:util';
import type { Job } from '@kvd/client';
import { transformSync } from 'esbuild';
import t from 'tap';
import { root } from '../../support/cluster.js';
import { until } from '../../support/kvd-process.js';
import { newLatch, receive, resultOf, send } from './support/signal-races.js';
import {
  DAY_MS,
  follower,
  kv,
  newLimiter,
  newQueue,
  QUIET,
  raise,
  start,
  startWork,
  waitsFor,
} from './support/workflow-cluster.js';

/** Defines `changed()`, which lists the properties of the built-in classes that differ from what they were before kvd was loaded. */
const WATCH_BUILT_INS = `const classes = { Promise, Error, Object, Function, Array, Map, Set, Symbol, AbortSignal };
const properties = () => new Map(Object.keys(classes).flatMap((name) => [globalThis[name], globalThis[name].prototype].flatMap((owner, level) =>
  Reflect.ownKeys(owner).map((key) => {
    const { value, get } = Reflect.getOwnPropertyDescriptor(owner, key);
    return [name + ['.', '#'][level] + String(key), get ?? value];
  }))));
const originals = properties();
const changed = () => [...properties()].flatMap(([name, value]) => (originals.has(name) && value === originals.get(name) ? [] : name))
  .concat(Object.getOwnPropertyNames((async () => {})()));`;

/** `worker` is code that starts a worker for `queue`, whose job has the signal x twice. `before` runs before kvd is loaded. */
async function resultInNewProcess(worker: string, flags: string[] = [], before = ''): Promise<unknown> {
  const queue = newQueue();
  await queue.add(null, { id: 'a' });
  await send(queue, 'x', 'x');
  const program = `${before}
${WATCH_BUILT_INS}
const { connect } = await import('@kvd/client');
const kv = await connect({ endpoints: '${follower}', timeoutMs: 60_000 });
const queue = kv.queue('${queue.name}');
${worker}
const result = await queue.result('a', { timeoutMs: 30_000 });
await kv.close();
console.log(JSON.stringify({ result, afterClose: changed() }));`;
  const args = [...flags, '--input-type=module', '--eval', program];
  return JSON.parse((await promisify(execFile)(process.execPath, args, { cwd: `${root}/test` })).stdout);
}
const gives = (...result: unknown[]): unknown => ({ result, afterClose: [] });

/** As in zone.js, its combinators index their argument, and pass ordinary functions to then(). */
const PROMISE_LIBRARY = `globalThis.Promise = class extends Promise {
  static all(inputs) { return super.all(Array.prototype.slice.call(inputs)); }
  static race(inputs) {
    return new this((resolve, reject) => {
      for (let i = 0; i < inputs.length; i++) inputs[i].then((value) => resolve(value), (error) => reject(error));
    });
  }
};`;

const STRUCTURED_WORKER = `queue.workflow(async (job) => {
  const seen = [];
  const loser = async (job) => {
    try {
      seen.push(await job.waitFor('x'));
    } finally {
      seen.push(await job.nonCancelable((job) => job.step('undo', changed)));
    }
  };
  const { value } = await job.race({ winner: async (job) => await job.waitFor('x'), loser });
  const rest = await job.all([(job) => job.waitFor('x'), (job) => Promise.all([job.step('a', () => 3), job.sleep('b', 1).then(() => null)])]);
  return [value, seen, rest, changed()];
}, { structured: true, alwaysReplay: true });`;

const HOSTS: Record<string, Parameters<typeof resultInNewProcess>> = {
  'in an ordinary process': [STRUCTURED_WORKER],
  'with --frozen-intrinsics': [STRUCTURED_WORKER, ['--frozen-intrinsics']],
  'compiled to ES2016': [
    transformSync(STRUCTURED_WORKER, { target: 'es2016' }).code,
    ['--no-async-stack-traces'],
  ],
  'with a library as Promise': [STRUCTURED_WORKER, [], PROMISE_LIBRARY],
};
for (const [how, host] of Object.entries(HOSTS))
  t.test(`a structured workflow changes no built-in object, and works ${how}`, async (t) => {
    t.strictSame(await resultInNewProcess(...host), gives(1, [[]], [2, [3, null]], []));
  });

t.test('work() changes no built-in object until a handler waits', async (t) => {
  const worker = `const whileIdle = [];
queue.work(async (job) => {
  const seen = [...changed(), ...(await job.step('a', changed)), ...changed()];
  await job.waitFor('x');
  return [whileIdle, seen, changed().sort().join()];
});
whileIdle.push(...changed());`;
  t.strictSame(
    await resultInNewProcess(worker),
    gives([], [], 'Promise.all,Promise.allSettled,Promise.any,Promise.race'),
  );
});

t.test('in work(), the loser of a race around the first wait of its process takes no signal', async (t) => {
  const worker = `queue.work(async (job) => {
  const receive = async () => await job.waitFor('x');
  return [await Promise.race([receive(), receive()]), await receive()];
});`;
  t.strictSame(await resultInNewProcess(worker), gives(1, 2));
});

t.test('a legacy workflow works with a library as Promise, and with frozen built-in objects', async (t) => {
  const worker = `queue.workflow(async (job) => [
  await Promise.all([job.step('a', () => 'a'), job.step('b', () => Promise.race([Promise.resolve('b')]))]),
  await Promise.race([job.waitFor('x'), job.waitFor('x')]),
  await job.waitFor('x'),
]);
await Promise.race([Promise.resolve()]);`;
  t.strictSame(await resultInNewProcess(worker, [], PROMISE_LIBRARY), gives(['a', 'b'], 1, 2));
  t.strictSame(await resultInNewProcess(worker, ['--frozen-intrinsics']), gives(['a', 'b'], 1, 2));
});

t.test('the races of other code that uses the client are no branches of a legacy workflow', async (t) => {
  const [releasing, onReleasing] = newLatch();
  const handler = async (job: Job): Promise<unknown> => {
    for (let round = 0; round < 30; round += 1) await job.step('reserve', String);
    return job.waitFor('x').catch(() => job.step('release', onReleasing, { cancelable: false }));
  };
  const races: unknown[] = [];
  let isServing = true;
  const visitors = [0, 3, 6, 9, 12].map(async (microtasks) => {
    while (isServing) {
      await kv.queue('visits').add(null);
      for (let count = 0; count < microtasks; count += 1) await Promise.resolve();
      races.push(Promise.race([releasing, new Promise(() => undefined)]));
    }
  });
  const queue = await start(t, handler, { strictCancellation: true });
  await waitsFor(queue, 'x');
  isServing = false;
  await Promise.all([queue.requestCancel('a'), ...visitors]);
  t.equal(await resultOf(queue), null);
});

t.test(
  'in work(), the loser of a race that precedes the first wait takes no signal, even while a step runs',
  async (t) => {
    const [decided, decide] = newLatch();
    const [released, release] = newLatch();
    const taken: unknown[] = [];
    let slowRuns = 0;
    const queue = await startWork(t, async (job) => {
      const slow = job.step('slow', () => released.then(() => ++slowRuns));
      const loser = async (): Promise<void> => {
        await job.step('prepare', String);
        taken.push(await receive(job));
      };
      await Promise.race([loser(), job.step('win', () => decided)]);
      await job.waitFor('go');
      await job.step('release', release);
      return [await slow, await job.waitFor('x')];
    });
    const hasWait = (name: string): Promise<void> =>
      until(async () => (await queue.get('a'))?.waits?.[name] !== undefined, name);
    await hasWait('x');
    decide();
    await hasWait('go');
    await send(queue, 'x', 'go');
    t.strictSame([await resultOf(queue), taken], [[1, 1], []]);
  },
);

t.test('in work(), a listener that follows concurrent steps receives its signal', async (t) => {
  const queue = await startWork(t, async (job) => {
    await Promise.all([job.step('a', String), job.step('b', String)]);
    const seen: number[] = [];
    void receive(job).then((value) => seen.push(value));
    await job.waitFor('y');
    return seen;
  });
  await send(queue, 'x', 'y');
  t.strictSame(await resultOf(queue), [1]);
});

t.test(
  'in work(), a step that has lost to an ordinary promise does not make its attempt time out',
  async (t) => {
    const queue = newQueue();
    const worker = queue.work(
      (job) => {
        const [running, onRunning] = newLatch();
        const rival = running.then(() => (job.id === 'throws' ? raise(new Error('too slow')) : 'hedged'));
        return Promise.race([job.step('hang', () => new Promise(() => onRunning())), rival]);
      },
      { ...QUIET, concurrency: 2 },
    );
    t.teardown(() => worker.close());
    for (const id of ['throws', 'a']) await queue.add(null, { id, attempts: 1, attemptTimeoutMs: 4_000 });
    await t.rejects(queue.result('throws'), /too slow/);
    t.equal(await resultOf(queue), 'hedged');
  },
);

t.test('in work(), a first wait that loses to an ordinary promise takes no signal', async (t) => {
  const [decided, decide] = newLatch();
  const [sent, onSent] = newLatch();
  const queue = await startWork(t, async (job) => [
    await Promise.race([job.waitFor('x'), decided.then(() => 'rival')]),
    await sent.then(() => job.waitFor('x')),
  ]);
  await waitsFor(queue, 'x');
  decide();
  await send(queue, 'x');
  onSent();
  t.strictSame(await resultOf(queue), ['rival', 1]);
});

const IN_A_LIMITER: Record<string, (job: Job, limit: ReturnType<typeof newLimiter>) => Promise<unknown>> = {
  'a wait for a signal': (job, limit) => limit(() => job.waitFor('x')),
  'a sleep beside a step': (job, limit) =>
    Promise.all([job.step('a', String), limit(() => job.step('b', String).then(() => job.sleep('rest', 1)))]),
  'a background wait beside a step': (job, limit) =>
    Promise.all([job.step('a', String), limit(() => job.waitFor('x', { background: true }))]),
};
for (const [what, handler] of Object.entries(IN_A_LIMITER))
  t.test(`in work(), the first job releases a shared limiter around ${what}`, async (t) => {
    const limit = newLimiter();
    const [sent, onSent] = newLatch();
    const queue = await startWork(t, async (job) => {
      await sent;
      await handler(job, limit);
      return limit(async () => 'released');
    });
    await send(queue, 'x');
    onSent();
    t.equal(await resultOf(queue), 'released');
  });

const answerOrTimeout = (job: Job): Promise<unknown> =>
  Promise.race([job.waitFor('x'), job.sleep('give up', DAY_MS)]);
/** Each runs inside a limiter. */
const LIMITED_RACES: Record<string, (job: Job) => Promise<unknown>> = {
  'a step': (job) => job.step('dial', String).then(() => answerOrTimeout(job)),
  'concurrent steps': (job) =>
    Promise.all([job.step('a', String), job.step('b', String)]).then(() => answerOrTimeout(job)),
};
for (const [what, task] of Object.entries(LIMITED_RACES))
  t.test(
    `in work(), the first job ends although it races a wait in a shared limiter, after ${what}`,
    async (t) => {
      const limit = newLimiter();
      let starts = 0;
      const queue = await startWork(t, async (job) => {
        starts += 1;
        return [await limit(() => task(job)), await limit(async () => 'released')];
      });
      await waitsFor(queue, 'x');
      await send(queue, 'x');
      t.strictSame([await resultOf(queue), starts], [[1, 'released'], 1]);
    },
  );

t.test('only the worker imports the legacy folder, and only its entry', async (t) => {
  const jobs = `${root}/packages/sdk/client/src/jobs`;
  const imports = readdirSync(jobs, { recursive: true, encoding: 'utf8' })
    .filter((file) => file.endsWith('.ts') && !file.startsWith('replay/legacy/'))
    .flatMap((file) =>
      [...readFileSync(`${jobs}/${file}`, 'utf8').matchAll(/from '(\..*)'/g)].map(
        ([, name = '']) => `${file} ${new URL(name, `file:///${file}`).pathname}`,
      ),
    );
  t.strictSame(
    imports.filter((each) => each.includes('replay/legacy/')),
    ['worker.ts /replay/legacy/legacy-handlers.js'],
  );
});
