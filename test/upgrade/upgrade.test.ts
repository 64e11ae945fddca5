/** A rolling upgrade from release 0.1.0 under load, with real processes of both releases in one cluster. */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { type Job, KvdError, op } from '@kvd/client';
import { freePorts } from '@kvd/processes';
import { CLUSTER_VERSION, QueueKeys } from '@kvd/protocol';
import { test } from 'tap';
import { kvctlBin, kvdBin, runProgram, startCluster } from '../support/cluster.js';
import { releasedProgram } from '../support/released.js';
import { assertNothingLost, Writers } from '../support/writers.js';

const released = releasedProgram('0.1.0');

test('0.1.0 and current replicas serve together, and new features are rejected until all are upgraded', async (t) => {
  const upgraded = new Set<number>();
  const cluster = await startCluster({
    replicas: 3,
    programOf: (id) => (upgraded.has(id) ? kvdBin : released.kvd),
  });
  t.teardown(() => cluster.close());
  const writers = new Writers(cluster, 4, 5);
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const lease = await kv.lease.grant({ ttlMs: 60_000 });
  await kv.put('service', 'up', { lease: lease.id });
  const keep = async (endpoint: string): Promise<string> => {
    const client = await cluster.connect(endpoint);
    try {
      await client.put('service', 'busy', { keepLease: true });
      return 'done';
    } catch (error) {
      return error instanceof KvdError ? `${error.code} ${error.outcome}` : String(error);
    } finally {
      await client.close();
    }
  };
  const keepAll = (): Promise<string[]> => Promise.all(cluster.endpoints.map(keep));
  const refused = 'KVD_LEVEL_TOO_LOW not-done';
  t.same(await keepAll(), [refused, refused, refused], 'no replica knows keepLease yet');

  for (const id of cluster.ids) {
    await cluster.stop(id);
    upgraded.add(id);
    await cluster.restart(id);
    if (upgraded.size === 3) break;
    t.same(await keepAll(), [refused, refused, refused], `${upgraded.size} of 3 know it`);
    t.equal((await cluster.status(id))?.level, 0);
    t.match(await cluster.waitSameState(), /^[0-9a-f]{16}$/, 'old and new replicas have the same state');
  }

  await cluster.waitFor('the level to rise', async () => {
    const statuses = await cluster.statuses();
    return statuses.length === 3 && statuses.every(({ level }) => level === CLUSTER_VERSION)
      ? true
      : undefined;
  });
  t.same(await keepAll(), ['done', 'done', 'done'], 'now all replicas know keepLease');
  const entry = await kv.get('service');
  t.same([entry?.text(), entry?.lease], ['busy', lease.id]);
  await assertNothingLost(t, cluster, writers);
  t.same(writers.errors, [], 'no writer saw an error');

  await cluster.stop(3);
  const identity = JSON.parse(readFileSync(path.join(cluster.dataDir(3), 'identity.json'), 'utf8')) as object;
  t.match(identity, { format: 7, level: CLUSTER_VERSION });
  upgraded.delete(3);
  await cluster.start(3);
  await cluster.waitFor('the older program to end', () => (cluster.isRunning(3) ? undefined : true));
  t.equal((await cluster.ended(3)).code, 3, 'the older program refuses the directory');
  t.match(cluster.log(3), /has format 7, this program knows formats 2 to 6/);
  upgraded.add(3);
  await cluster.restart(3);
  t.match(await cluster.waitSameState(), /^[0-9a-f]{16}$/, 'the older program left the directory as it was');
});

test('a 0.1.0 replica cannot join a cluster with a newer cluster version', async (t) => {
  let program = kvdBin;
  const cluster = await startCluster({ replicas: 1, programOf: () => program });
  t.teardown(() => cluster.close());
  t.match(
    await cluster.status(1),
    { level: CLUSTER_VERSION, ownLevel: CLUSTER_VERSION },
    'a new cluster has the newest level at once',
  );
  program = released.kvd;
  const id = await cluster.join();
  await cluster.waitFor('the refusal in the log', () =>
    cluster
      .log(id)
      .includes(`is too old: it supports cluster version 0, but the cluster is at version ${CLUSTER_VERSION}`)
      ? true
      : undefined,
  );
  const kv = await cluster.connect(cluster.address(1));
  await kv.put('a', '1');
  await kv.close();
  t.match(await cluster.status(id), { appliedThrough: 0 }, 'it learns nothing');
});

test('the current kvctl restores a backup of release 0.1.0', async (t) => {
  const cluster = await startCluster({ replicas: 1, programOf: () => released.kvd });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  await kv.put('a', 'as it was');
  await kv.close();
  const file = path.join(cluster.dir, 'backup');
  const env = { KVCTL_ENDPOINTS: cluster.address(1) };
  t.equal((await runProgram(released.kvctl, ['snapshot', 'save', file], { env })).code, 0);
  const [port = 0] = await freePorts(1);
  const data = path.join(cluster.dir, 'restored');
  const restore = ['snapshot', 'restore', file, '--data', data, '--peers', `1=127.0.0.1:${port}`];
  t.match(await runProgram(kvctlBin, restore), { code: 0 });
});

const before = releasedProgram('0.3.0');

test('jobs keep being processed while a 0.3.0 cluster is upgraded', async (t) => {
  let program = before.kvd;
  const cluster = await startCluster({ replicas: 1, programOf: () => program });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const queue = kv.queue<number>('q');
  const attempts: string[] = [];
  const worker = queue.work(
    async (job) => {
      if (job.data === 3) attempts.push(`${job.id} ${job.attempt}`);
      if (job.data === 3 && job.attempt === 1) throw new Error('once more');
      await job.finish(op.add(`done/${job.id}`, 1));
    },
    { concurrency: 2 },
  );
  const count = 12;
  const allDone = (prefix: string) =>
    cluster.waitFor(`the jobs ${prefix}`, async () =>
      (await kv.count({ prefix: `done/${prefix}` })) === count ? true : undefined,
    );
  const add = (prefix: string) =>
    Promise.all([...Array(count).keys()].map((i) => queue.add(i, { id: `${prefix}${i}`, backoffMs: 10 })));
  await add('old-');
  await allDone('old-');
  await t.rejects(queue.add(1, { priority: 1 }), { code: 'KVD_LEVEL_TOO_LOW' });
  await t.rejects(queue.pause(), { code: 'KVD_LEVEL_TOO_LOW' });
  await cluster.stop(1);
  program = kvdBin;
  await cluster.restart(1);
  await add('new-');
  await allDone('new-');
  t.same(attempts, ['old-3 1', 'old-3 2', 'new-3 1', 'new-3 2'], 'a failed attempt counts');
  for await (const entry of kv.scan({ prefix: 'done/' })) t.equal(entry.text(), '1', entry.key);
  await worker.close();
  t.same(await queue.status(), { waiting: 0, delayed: 0, running: 0, suspended: 0, failed: 0 });
});

test('a worker survives the loss of its lease while a 0.3.0 cluster is down', async (t) => {
  const cluster = await startCluster({ replicas: 1, programOf: () => before.kvd });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const queue = kv.queue('q');
  const signals: AbortSignal[] = [];
  const handler = async (job: Job): Promise<void> => {
    if (signals.push(job.signal) === 1) await once(job.signal, 'abort');
  };
  const worker = queue.work(handler, { concurrency: 2, ttlMs: 3_000 });
  await queue.add(null);
  await cluster.waitFor('the job to start', () => signals[0]);
  await cluster.kill(1);
  await cluster.waitFor('the job to be lost', () => signals[0]?.aborted || undefined);
  await cluster.restart(1);
  await cluster.waitFor('the job to run again', () => signals[1] ?? (worker.signal.aborted || undefined));
  t.equal(worker.signal.reason, undefined);
});

test('jobs that run while a 0.3.0 cluster is upgraded keep their attempts, steps and delays', async (t) => {
  let program = before.kvd;
  const cluster = await startCluster({ replicas: 1, programOf: () => program });
  t.teardown(() => cluster.close());
  const events: string[] = [];
  const until = (event: string) => cluster.waitFor(event, () => events.includes(event) || undefined);
  let onUpgraded = (): void => undefined;
  const upgraded = new Promise<void>((resolve) => (onUpgraded = resolve));
  /** Each worker has its own client, and thus notices the upgrade by itself. */
  const startWorker = async (name: string, handler: (job: Job) => Promise<void>) => {
    const kv = await cluster.connect();
    t.teardown(() => kv.close());
    const queue = kv.queue(name);
    await queue.add(null, { id: 'a', backoffMs: 10 });
    return { kv, queue, worker: queue.work(handler, { ttlMs: 60_000 }) };
  };

  const failing = await startWorker('failing', async (job) => {
    events.push(`attempt ${job.attempt}`);
    await job.step('before', () => events.push('step before'));
    await upgraded;
    await job.transact('after', op.add('count', 1));
    if (job.attempt === 1) throw new Error('once more');
    events.push('done');
  });
  await until('step before');
  const releasing = await startWorker('releasing', async (job) => {
    events.push('will release');
    await upgraded;
    await job.release({ delayMs: 3_600_000 });
  });
  await until('will release');
  // A closing worker no longer checks the cluster version.
  const closed = releasing.worker.close();

  await cluster.stop(1);
  program = kvdBin;
  await cluster.restart(1, ['--hold-upgrade']);
  const idle = await startWorker('idle', async (job) => {
    events.push(`${job.id} has ${await job.step('stored', () => 'no step')}`);
  });
  await until('a has no step');
  const finalize = ['upgrade', 'finalize', '-e', cluster.address(1), '--timeout', '60000'];
  t.match(await runProgram(kvctlBin, finalize), { code: 0 });
  await cluster.waitFor(
    'the upgrade',
    async () => (await cluster.status(1))?.level === CLUSTER_VERSION || undefined,
  );
  const storeStep = op.put(new QueueKeys('idle').step('b', 1), '{"name":"stored","result":"its step"}');
  await idle.kv
    .txn()
    .then(op.enqueue('idle', null, { id: 'b' }), storeStep)
    .commit();
  await cluster.waitFor('job b', () => events.find((event) => event.startsWith('b has')));
  onUpgraded();
  await until('done');
  await Promise.all([closed, failing.worker.close(), idle.worker.close()]);
  t.same(events, [
    'attempt 1',
    'step before',
    'will release',
    'a has no step',
    'b has its step',
    'attempt 2',
    'done',
  ]);
  t.equal((await failing.kv.get('count'))?.text(), '1');
  t.match(await releasing.queue.get('a'), { state: 'delayed' });
});
