/**
 * The jobs that handlers of release 0.9.0 have begun without `structured: true` continue, or are postponed until a worker of that release
 * finishes them (docs/internals/WORKFLOWS.md, H17). They are stored on a replica of that release, which is then upgraded.
 */
import path from 'node:path';
import { connect, type Job, type KvdClient, op, type Queue, type WorkOptions } from '@kvd/client';
import { CLUSTER_VERSION, CLUSTER_VERSION_MIN } from '@kvd/store-protocol';
import t, { type Test } from 'tap';
import { kvctlBin, kvdBin, runProgram, startCluster } from '../../support/cluster.js';
import { until } from '../../support/kvd-process.js';
import { releasedProgram } from '../../support/released.js';

t.setTimeout(300_000);
// Every postponement causes a warning.
process.removeAllListeners('warning');

const DAY_MS = 86_400_000;
const released = releasedProgram('0.9.0');
let program = released.kvd;
const cluster = await startCluster({ replicas: 1, programOf: () => program });
t.teardown(() => cluster.close());
const file = path.join(released.kvd, '../../packages/sdk/client/dist/index.js');
const connectOptions = { endpoints: cluster.endpoints, timeoutMs: 60_000 };
const old = await ((await import(file)) as { connect: typeof connect }).connect(connectOptions);
t.teardown(() => old.close());

/** Runs a step that records its name. */
type Step = (job: Job, name: string) => Promise<unknown>;

interface Case {
  readonly method?: 'work';
  readonly handler: (job: Job, step: Step) => unknown;
  /** What the worker of this release has. Default: the same handler, and no options. */
  readonly converted?: (job: Job, step: Step) => unknown;
  readonly options?: WorkOptions;
  /** What happens while the old worker runs, once the job is suspended or delayed. */
  readonly begin?: (queue: Queue) => Promise<unknown>;
  /** The old worker never ends this step: it is lost, or closes after its timeout. */
  readonly interruption?: { readonly step: string; readonly how: 'lost' | 'closed' };
  /** What happens while there is no worker. Default: the signal `go`. */
  readonly resume?: (queue: Queue) => Promise<unknown>;
  /** Why the job is postponed. Without it, the worker of this release finishes the job. */
  readonly reason?: RegExp;
  readonly effects: readonly string[];
}

const waitsFor = (queue: Queue, name: string): Promise<void> =>
  until(async () => {
    const { state, waits } = (await queue.get('a')) ?? {};
    return state === 'suspended' && waits?.[name] !== undefined;
  }, `the wait ${name} in ${queue.name}`);
const cancel = (queue: Queue): Promise<unknown> => queue.requestCancel('a');
const runNow = (queue: Queue): Promise<unknown> => queue.runNow('a');

/** Waits for a signal that never comes, and compensates when it is canceled. */
const saga = (compensate: (job: Job, step: Step) => unknown) => async (job: Job, step: Step) => {
  await step(job, 'reserve');
  await job.waitFor('never').catch(() => compensate(job, step));
};
const release = (job: Job, step: Step): unknown => step(job, 'release');
const refundLater = (job: Job, step: Step): unknown => job.waitFor('go').then(() => step(job, 'refund'));
const cancelUntilGo = (queue: Queue): Promise<unknown> => cancel(queue).then(() => waitsFor(queue, 'go'));

const CASES: Record<string, Case> = {
  'steps, errors and waits in sequence': {
    handler: async (job, step) => {
      await step(job, 'send');
      await job.step('card', () => Promise.reject(new Error('no')), { attempts: 1 }).catch(String);
      await job.transact('count', op.add('count', 1));
      await job.waitFor('go');
      await step(job, 'send');
    },
    effects: ['send', 'send'],
  },
  'a race, with a converted handler': {
    handler: (job) => Promise.race([job.waitFor('stop'), job.waitFor('go')]),
    converted: (job, step) =>
      job
        .race({ stop: (job) => job.waitFor('stop'), go: (job) => job.waitFor('go') })
        .then(({ key }) => step(job, key)),
    effects: ['go'],
  },
  'a pending race': {
    handler: (job, step) =>
      Promise.race([job.waitFor('stop'), job.waitFor('go')]).then(() => step(job, 'after')),
    reason: /must not overlap/,
    effects: ['after'],
  },
  'a race that is yet to come': {
    handler: async (job, step) => {
      await job.waitFor('go');
      await step(job, 'before');
      await Promise.race([job.waitFor('stop'), job.sleep('nap', 1)]);
      await step(job, 'after');
    },
    reason: /must not overlap/,
    effects: ['before', 'after'],
  },
  'a wait in work()': {
    method: 'work',
    handler: (job, step) => step(job, 'before').then(() => refundLater(job, step)),
    reason: /needs a worker of queue\.workflow/,
    effects: ['before', 'refund'],
  },
  'a repeated name in work()': {
    method: 'work',
    handler: async (job, step) => {
      await step(job, 'send');
      if (job.attempt === 1) throw new Error('down');
      await step(job, 'send');
    },
    resume: runNow,
    reason: /called twice/,
    effects: ['send', 'send'],
  },
  'a compensation that has not begun': {
    handler: saga(release),
    resume: cancel,
    reason: /would now skip 'release'/,
    effects: ['reserve', 'release'],
  },
  'a compensation that has not begun, with a converted handler': {
    handler: saga(release),
    converted: saga((job, step) => job.nonCancelable((job) => release(job, step))),
    resume: cancel,
    effects: ['reserve', 'release'],
  },
  'a compensation that is half done': {
    handler: saga((job, step) => step(job, 'release').then(() => refundLater(job, step))),
    begin: cancelUntilGo,
    reason: /would now skip 'release'/,
    effects: ['reserve', 'release', 'refund'],
  },
  'a waiting compensation, although the worker claims to be structured': {
    handler: saga(refundLater),
    options: { structured: true },
    begin: cancelUntilGo,
    reason: /would now skip 'go'/,
    effects: ['reserve', 'refund'],
  },
  'a compensation in finish()': {
    handler: saga((job) => job.finish(op.add('refunds', 1))),
    options: { structured: true },
    resume: cancel,
    reason: /would now skip job\.finish\(\)/,
    effects: ['reserve'],
  },
  'a compensation whose worker is lost, although the next claims to be structured': {
    handler: saga(release),
    options: { structured: true },
    begin: cancel,
    interruption: { step: 'release', how: 'lost' },
    reason: /would now skip 'release'/,
    effects: ['reserve', 'release', 'release'],
  },
  'a compensation whose worker is closed, although the next claims to be structured': {
    handler: saga(release),
    options: { structured: true },
    begin: cancel,
    interruption: { step: 'release', how: 'closed' },
    reason: /would now skip 'release'/,
    effects: ['reserve', 'release', 'release'],
  },
  'a structured handler that ignores the error of its cancellation': {
    handler: saga((job, step) => step(job, 'charge').catch(String)),
    options: { structured: true },
    resume: cancel,
    effects: ['reserve'],
  },
  'a compensation of work() that has failed': {
    method: 'work',
    handler: async (job, step) => {
      await step(job, 'reserve');
      if (job.attempt === 1) throw new Error('down');
      await job.step('ship', String).catch(async () => {
        await step(job, 'release');
        if (job.attempt === 2) throw new Error('down');
        await step(job, 'refund');
      });
    },
    begin: async (queue) => {
      await cancel(queue).then(() => runNow(queue));
      await until(
        async () => (await queue.get('a'))?.attempt === 2 && (await queue.get('a'))?.state === 'delayed',
        'the backoff',
      );
    },
    resume: runNow,
    reason: /would now skip 'release'/,
    effects: ['reserve', 'release', 'refund'],
  },
};

/** Checks how a stored job continues with a client of this release. */
type Check = (kv: KvdClient) => Promise<unknown>;

/** Lets the old worker begin the job, and returns the function that checks how it continues. */
async function store(t: Test, name: string, each: Case): Promise<Check> {
  const { method = 'workflow', handler, converted = handler, options, begin, interruption, reason } = each;
  const { resume = (queue: Queue) => queue.signal('a', 'go') } = each;
  const effects: string[] = [];
  let isStuck = false;
  const step: Step = (job, label) =>
    job.step(label, () => {
      effects.push(label);
      if (isStuck || label !== interruption?.step) return null;
      isStuck = true;
      return new Promise(() => undefined);
    });
  const workerOf = (client: KvdClient, code: Case['handler'], more?: WorkOptions) =>
    client.queue(name)[method]((job) => code(job, step), { ttlMs: 600_000, ...more });
  const queue = old.queue(name, { keepMs: DAY_MS });
  const first = workerOf(old, handler);
  await queue.add(null, { id: 'a', backoffMs: DAY_MS });
  await until(async () => isStuck || /suspended|delayed/.test((await queue.get('a'))?.state ?? ''), name);
  await begin?.(queue);
  if (interruption !== undefined) await until(async () => isStuck, `the step ${interruption.step}`);
  if (interruption?.how === 'lost') {
    await queue.pause();
    await old.delete((await old.list({ prefix: `kvd/queue/${name}/worker/` }))[0]?.key ?? '');
  }
  await first.close(interruption && { timeoutMs: 3_000 });
  await queue.resume();
  return async (kv) => {
    const queue = kv.queue(name, { keepMs: DAY_MS });
    await resume(queue);
    const workers = [workerOf(kv, converted, options)];
    if (reason !== undefined) {
      const record = (): Promise<string | undefined> =>
        kv.get(`kvd/queue/${name}/wait/a/kvd:calls/postponed`).then((entry) => entry?.text());
      await until(async () => (await record()) !== undefined, `the postponement of ${name}`);
      t.match(await record(), reason, name);
      workers.push(workerOf(old, handler));
    }
    await queue.result('a', { timeoutMs: 60_000 });
    t.strictSame(effects, each.effects, name);
    await Promise.all(workers.map((worker) => worker.close()));
  };
}

async function storeAll(t: Test, when: string): Promise<Check> {
  const checks = await Promise.all(
    Object.entries(CASES).map(([name, each]) => store(t, `${name}, ${when}`, each)),
  );
  return (kv) => Promise.all(checks.map((check) => check(kv)));
}

const reachVersion = (version: number): Promise<void> =>
  until(async () => (await cluster.members())?.level === version, `cluster version ${version}`);

t.test('the jobs of unstructured handlers lose nothing', async (t) => {
  await reachVersion(11);
  const checkHeld = await storeAll(t, 'during a held upgrade');
  const checkAfter = await storeAll(t, 'after the upgrade');

  await cluster.kill(1);
  program = kvdBin;
  await cluster.restart(1, ['--hold-upgrade']);
  const kv = await connect(connectOptions);
  t.teardown(() => kv.close());
  await checkHeld(kv);
  t.equal((await cluster.members())?.level, CLUSTER_VERSION_MIN);

  await runProgram(kvctlBin, ['upgrade', 'finalize', '-e', cluster.address(1), '--timeout', '60000']);
  await reachVersion(CLUSTER_VERSION);
  await checkAfter(kv);
});
