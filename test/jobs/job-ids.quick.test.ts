/** How long a completed job reserves the id that its producer has chosen. */
import { EventEmitter, once } from 'node:events';
import { op } from '@kvd/client';
import t from 'tap';
import { kv } from './workflows/support/workflow-cluster.js';

const HOUR_MS = 3_600_000;

async function reservedMs(queue: string, id: string): Promise<number | undefined> {
  const record = await kv.get(`kvd/queue/${queue}/done/${id}`);
  return (record?.json() as { keepMs: number } | undefined)?.keepMs;
}

t.test('a chosen id is reserved for an hour, unless keepMs says otherwise', async (t) => {
  const queue = kv.queue('chosen');
  const worker = queue.work(() => undefined);
  t.teardown(() => worker.close());
  await queue.add(null, { id: 'added' });
  await kv
    .txn()
    .then(op.enqueue(queue, null, { id: 'enqueued' }))
    .commit();
  await queue.add(null, { id: 'freed', keepMs: 0 });
  const generated = await queue.add(null);
  const ids = ['added', 'enqueued', 'freed', generated.id];
  for (const id of ids) await queue.result(id);
  t.strictSame(await Promise.all(ids.map((id) => reservedMs(queue.name, id))), [
    HOUR_MS,
    HOUR_MS,
    undefined,
    undefined,
  ]);
  t.match(await queue.add(null, { id: 'added' }), { added: false });
  t.match(await queue.add(null, { id: 'freed' }), { added: true });
});

t.test("a worker's keepMs extends the default, but not a job's own", async (t) => {
  const queue = kv.queue('extended');
  const worker = kv.queue(queue.name, { keepMs: 24 * HOUR_MS }).work(() => undefined);
  t.teardown(() => worker.close());
  await queue.add(null, { id: 'default' });
  await queue.add(null, { id: 'own', keepMs: 90_000 });
  await Promise.all([queue.result('default'), queue.result('own')]);
  t.equal(await reservedMs(queue.name, 'default'), 24 * HOUR_MS);
  t.equal(await reservedMs(queue.name, 'own'), 90_000);
});

t.test('successors and children can use an id again', async (t) => {
  const [parents, children] = [kv.queue('parents'), kv.queue('children')];
  const rounds: unknown[] = [];
  const events = new EventEmitter();
  const finished = once(events, 'finished');
  const workers = [
    children.work((job) => job.data),
    parents.workflow(async (job) => {
      rounds.push(await job.call('child', children.name, job.data, { id: 'child' }));
      if (rounds.length < 3) await job.finish(op.enqueue(parents, rounds.length, { id: job.id }));
      else events.emit('finished');
    }),
  ];
  t.teardown(() => Promise.all(workers.map((worker) => worker.close())));
  await parents.add(0, { id: 'parent' });
  await finished;
  t.strictSame(rounds, [0, 1, 2]);
});
