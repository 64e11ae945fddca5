/**
 * A job keeps its steps while workers and the replica are upgraded from 0.4.0 to the current release, including with a
 * token that is limited to its queue.
 */
import path from 'node:path';
import { connect, type Job, type KvdClient } from '@kvd/client';
import t from 'tap';
import { jsonLines, kvctlBin, kvdBin, runProgram, startCluster } from '../support/cluster.js';
import { releasedProgram } from '../support/released.js';

t.setTimeout(200_000);

const released = releasedProgram('0.4.0');

/** Runs the handler for one attempt, and then releases the job. */
async function takeTurn<T>(kv: KvdClient, handler: (job: Job) => Promise<T>): Promise<T> {
  let closed: Promise<void> | undefined;
  const result = await new Promise<T>((resolve, reject) => {
    const worker = kv.queue('orders').work(async (job) => {
      closed = worker.close();
      await handler(job).then(resolve, reject);
      await job.release();
    });
  });
  await closed;
  return result;
}

t.test('steps run only once across releases', async (t) => {
  let program = released.kvd;
  const cluster = await startCluster({ replicas: 1, programOf: () => program });
  t.teardown(() => cluster.close());
  const options = { endpoints: cluster.endpoints, timeoutMs: 60_000 };
  const file = path.join(program, '../../packages/client/dist/index.js');
  const old = await ((await import(file)) as { connect: typeof connect }).connect(options);
  const kv = await connect(options);
  t.teardown(() => Promise.all([old.close(), kv.close()]));
  const steps = (job: Job, by: string, names: readonly string[]) =>
    Promise.all(names.map((name) => job.step(name, () => by)));
  const stepKeys = () => kv.count({ prefix: 'kvd/queue/orders/step/' });

  await kv.queue('orders').add(null, { id: 'a', attempts: 1 });
  await takeTurn(old, (job) => steps(job, 'old', ['a']));
  await takeTurn(kv, async (job) => {
    t.strictSame(await steps(job, 'before', ['a', 'b']), ['old', 'before']);
    t.equal(await stepKeys(), 0, 'a replica of 0.4.0 would never delete such keys');
    await t.rejects(job.release({ delayMs: 1 }), { code: 'KVD_LEVEL_TOO_LOW' });
  });
  const flows = kv.queue('flows');
  const tooLow = { code: 'KVD_LEVEL_TOO_LOW' };
  await t.rejects(flows.add(null, { group: 'g' }), tooLow);
  await t.rejects(flows.signal('a', 'go'), tooLow);
  await t.rejects(flows.setConcurrency({ total: 1 }), tooLow);
  await t.rejects(flows.schedule('s', { everyMs: 1_000 }, null, { group: 'g' }), tooLow);
  await t.rejects(flows.jobs({ state: 'suspended' }).next(), tooLow);
  t.equal((await flows.jobs().next()).done, true, 'listing all states still works');
  const worker = flows.work((job) => job.transact('t'), {
    onFailed: () => undefined,
  });
  await flows.add(null, { id: 'a', attempts: 1 });
  await t.rejects(flows.result('a'), { message: /needs cluster version 7/ });
  await worker.close();

  await cluster.kill(1);
  program = kvdBin;
  await cluster.restart(1);
  const kvctl = async (...words: readonly string[]) =>
    jsonLines(await runProgram(kvctlBin, [...words, '-o', 'json', '-e', cluster.address(1)]))[0] ?? {};
  await cluster.waitFor('version 7', async () => {
    const { level } = (await (await fetch(`http://${cluster.address(1)}/v1/status`)).json()) as {
      level: number;
    };
    return level >= 7 || undefined;
  });
  t.strictSame(await takeTurn(kv, (job) => steps(job, 'after', ['a', 'b', 'c'])), ['old', 'before', 'after']);
  t.equal(await stepKeys(), 1);
  const all = ['old', 'before', 'after', 'old'];
  t.strictSame(await takeTurn(old, (job) => steps(job, 'old', ['a', 'b', 'c', 'd'])), all);

  const { token } = await kvctl('token', 'create', 'worker', '--write', 'kvd/queue/orders/');
  await kvctl('auth', 'enable');
  const limited = await connect({ ...options, token: String(token) });
  t.teardown(() => limited.close());
  await t.rejects(limited.get('other'), { code: 'KVD_FORBIDDEN' });
  await takeTurn(limited, async (job) => {
    t.strictSame(await steps(job, 'limited', ['a', 'b', 'c', 'd', 'e']), [...all, 'limited']);
    await job.setProgress(1);
    await job.release({ delayMs: 3_600_000 });
  });
  t.match(await limited.queue('orders').get('a'), { state: 'delayed', progress: 1 });
});
