/** Workers of 0.5.0 and of this release finish each other's workflows, at every wait, and across an upgrade of the replica. */
import path from 'node:path';
import { connect, type Job, type KvdClient, op } from '@kvd/client';
import { CLUSTER_VERSION } from '@kvd/protocol';
import t from 'tap';
import { kvdBin, startCluster } from '../../support/cluster.js';
import { until } from '../../support/kvd-process.js';
import { releasedProgram } from '../../support/released.js';

t.setTimeout(300_000);

const released = releasedProgram('0.5.0');
const GATES = [1, 2, 3, 4, 5];
const RESULT = [
  'quote',
  ['paid ann', 'E_BOB', 'paid cy'],
  'rejected',
  'approved later',
  [2, 4],
  'outer inner',
];
const EFFECTS = ['quote 1', 'quote 2', 'pay ann', 'pay bob', 'pay cy', 'inner', 'outer'];

/** A job stops at the gate whose number is its data, until it gets the signal `open`. */
function handlerFor(effects: Map<string, string[]>): (job: Job) => Promise<unknown> {
  return async (job) => {
    if (job.id.startsWith('child')) return 2 * (job.data as number);
    const log = effects.get(job.id) as string[];
    const gate = async (number: number): Promise<unknown> => job.data === number && job.waitFor('open');
    const effect = (name: string, code?: string): void => {
      log.push(name);
      if (code !== undefined)
        throw Object.assign(new Error(name), { code, [Symbol.for('kvd.permanentError')]: true });
    };
    const quote = await job
      .step('quote', () => effect('quote 1', 'E_BUSY'))
      .catch(() => job.step('quote', () => (effect('quote 2'), 'quote')));
    await gate(1);
    const payments = [];
    for (const name of ['ann', 'bob', 'cy']) {
      const pay = (): string => (effect(`pay ${name}`, name === 'bob' ? 'E_BOB' : undefined), `paid ${name}`);
      payments.push(await job.step('pay', pay).catch((error) => error.code));
      if (name === 'bob') await gate(2);
    }
    const approval = job.waitFor('approve');
    const decision = await Promise.race([approval, job.waitFor('reject')]);
    await gate(3);
    await job.transact(
      'approve it',
      op.signal('flows', job.id, 'approve', 'approved later'),
      op.add(`count/${job.id}`, 1),
    );
    const later = await approval;
    const children = await Promise.all(
      [1, 2].map((n) => job.call('child', 'flows', n, { id: `child ${job.id} ${n}` })),
    );
    await gate(4);
    const nested = await job.step('outer', async () => {
      const inner = await job.step('inner', () => (effect('inner'), 'inner'));
      return (effect('outer'), `outer ${inner}`);
    });
    await gate(5);
    return [quote, payments, decision, later, children, nested];
  };
}

t.test('a workflow continues in another release', async (t) => {
  let program = released.kvd;
  const cluster = await startCluster({ replicas: 1, programOf: () => program });
  t.teardown(() => cluster.close());
  const options = { endpoints: cluster.endpoints, timeoutMs: 60_000 };
  const file = path.join(released.kvd, '../../packages/client/dist/index.js');
  const old = await ((await import(file)) as { connect: typeof connect }).connect(options);
  const kv = await connect(options);
  t.teardown(() => Promise.all([old.close(), kv.close()]));
  const queue = kv.queue('flows', { keepMs: 3_600_000 });
  const effects = new Map<string, string[]>();
  const workerOf = (client: KvdClient, method: 'work' | 'workflow' = 'work') =>
    client.queue('flows')[method](handlerFor(effects), { concurrency: 10, ttlMs: 600_000 });

  const begin = async (name: string, client: KvdClient): Promise<string[]> => {
    const worker = workerOf(client);
    const ids = GATES.map((gate) => `${name} ${gate}`);
    for (const [index, id] of ids.entries()) {
      effects.set(id, []);
      await queue.add(GATES[index], { id });
      await queue.signal(id, 'reject', 'rejected');
      const isAtGate = async (): Promise<boolean> => {
        const { state, waits } = (await queue.get(id)) ?? {};
        return state === 'suspended' && waits?.['open'] !== undefined;
      };
      await until(isAtGate, `${id} to reach its gate`);
    }
    await worker.close();
    return ids;
  };
  const finish = async (ids: readonly string[], client: KvdClient, method?: 'workflow'): Promise<void> => {
    const worker = workerOf(client, method);
    for (const id of ids) {
      await queue.signal(id, 'open');
      t.strictSame(await queue.result(id), RESULT, id);
      t.strictSame(
        [effects.get(id), (await kv.get(`count/${id}`))?.text()],
        [EFFECTS, '1'],
        `the effects of ${id}`,
      );
    }
    await worker.close();
  };
  const awaitVersion = (version: number): Promise<void> =>
    until(async () => (await cluster.members())?.level === version, `cluster version ${version}`);

  await awaitVersion(7);
  await finish(await begin('old to new at version 7', old), kv);
  await finish(await begin('new to old at version 7', kv), old);
  const begunByOld = await begin('old to work()', old);
  const begunForWorkflow = await begin('old to workflow()', old);
  const begunByNew = await begin('new across the upgrade', kv);

  await cluster.kill(1);
  program = kvdBin;
  await cluster.restart(1);
  await awaitVersion(CLUSTER_VERSION);
  await finish([...begunByOld, ...begunByNew], kv);
  await finish(begunForWorkflow, kv, 'workflow');
  await finish(await begin('new to old after the upgrade', kv), old);
  await finish(await begin('old to new after the upgrade', old), kv);
});
