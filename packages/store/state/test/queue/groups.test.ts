/** Groups and concurrency limits in the state machine (WORKFLOWS.md, J1 and J2). */
import { type EnqueueOptions, JOB_DATA_BYTES_MAX, op, QueueKeys, versionOf } from '@kvd/store-protocol';
import { test } from 'tap';
import { startQueues } from './workflow-fixture.js';
import { moveJob } from './move-job.js';

/** A job's group is the first letter of its id. */
const add = (id: string, options: EnqueueOptions = {}) =>
  op.enqueue('q', null, { id, group: id.slice(0, 1), ...options });
const done = (id: string) => moveJob('q', id, 'done');
const limit = (limits: { total?: number; perGroup?: number } | null) =>
  new QueueKeys('q').concurrency(limits).success;

test('a group keeps its order through a backoff, a lost worker and a restart', async (t) => {
  const { cluster, commit, ids, advance, crashWorker, addWorker, jobKeys } = await startQueues();
  await commit(add('a1'), add('a2', { priority: 9 }), add('b1'));
  t.same([ids('running'), ids('waiting')], [['a1', 'b1'], ['a2']]);
  await commit(moveJob('q', 'a1', 'delayed', { delayMs: 50 }), done('b1'));
  t.same(ids('running'), []);
  await cluster.reload();
  await advance(50);
  await crashWorker();
  await addWorker('q', 10);
  t.same(ids('running'), ['a1']);
  await commit(done('a1'));
  t.same(ids('running'), ['a2']);
  await commit(done('a2'));
  t.same(await jobKeys(), []);
});

test('groups are served round-robin', async (t) => {
  const { commit, ids } = await startQueues(1);
  await commit(...['a1', 'a2', 'a3', 'a4', 'b1', 'b2', 'c1'].map((id) => add(id)));
  const order: string[] = [];
  for (let [id] = ids('running'); id !== undefined; [id] = ids('running')) {
    order.push(id);
    await commit(done(id));
  }
  t.same(order, ['a1', 'b1', 'c1', 'a2', 'b2', 'a3', 'a4']);
});

test('a failed job lets its group continue, and when retried runs next but not at the same time', async (t) => {
  const { commit, ids } = await startQueues();
  await commit(add('a1'), add('a2'), add('a3'));
  await commit(moveJob('q', 'a1', 'failed'));
  await commit(moveJob('q', 'a1', 'waiting'));
  t.same([ids('running'), ids('waiting')], [['a2'], ['a1', 'a3']]);
  await commit(op.cancel('q', 'a2'));
  t.same(ids('running'), ['a1']);
});

test('a job that has ended is blocked again if a client deletes its state key', async (t) => {
  const { commit, ids } = await startQueues();
  await commit(add('a1'), add('a2'), add('a3'));
  await commit(moveJob('q', 'a1', 'failed'));
  await commit(moveJob('q', 'a2', 'done', { value: 1 }));
  await commit(op.deletePrefix('kvd/queue/q/failed/'), op.deletePrefix('kvd/queue/q/done/'));
  t.same([ids('running'), ids('waiting')], [['a3'], ['a1', 'a2']]);
});

test('a delayed job holds back its group, until it is due or is run now', async (t) => {
  const { commit, ids, advance } = await startQueues();
  await commit(add('a1'), add('a2', { delayMs: 100 }), add('a3', { delayMs: 500 }));
  await commit(done('a1'), moveJob('q', 'a3', 'waiting'));
  t.same([ids('running'), ids('delayed')], [[], ['a2']]);
  await advance(100);
  await commit(done('a2'));
  t.same(ids('running'), ['a3']);
});

test('the limits apply in total and per group', async (t) => {
  const { commit, ids } = await startQueues();
  await commit(...limit({ total: 3, perGroup: 2 }), ...['a1', 'a2', 'a3', 'b1', 'b2'].map((id) => add(id)));
  t.same(ids('running'), ['a1', 'a2', 'b1']);
  await commit(...limit({ perGroup: 3 }));
  t.equal(ids('running').length, 5);
});

test('the timers admit the jobs that exceed the budget of a revision, and listings page through blocked jobs', async (t) => {
  const { commit, page, advance, addWorker } = await startQueues(0);
  for (const half of [0, 1])
    await commit(...Array.from({ length: 1_000 }, (_, i) => add(`a${1_000 * half + i}`)));
  const listed: string[] = [];
  for (let name: string | null = ''; name !== null;) {
    const { jobs, next } = page({ of: 'waiting', name });
    listed.push(...jobs.map(({ id }) => id));
    name = next;
  }
  t.same(
    listed,
    Array.from({ length: 2_000 }, (_, i) => `a${i}`),
  );
  await commit(...limit({ perGroup: 5_000 }));
  t.equal(await advance(0), 1);
  t.equal(await advance(0), 0);
  await addWorker('q', 1_000);
  t.match(page({ of: 'one', name: 'a999' }).jobs, [{ state: 'running' }]);
});

test('a job that waits for its first worker has two keys, and keeps its place among jobs without a group', async (t) => {
  const { cluster, commit, ids, jobKeys, addWorker } = await startQueues(0);
  const plain = (id: string) => op.enqueue('q', null, { id });
  await commit(plain('p1'), add('a1'), add('a2'), plain('p2'), add('b1', { priority: 1 }));
  t.same(
    (await jobKeys()).filter((key) => !key.includes('/job/')).map((key) => key.replace(/0{15}/, '')),
    ['q/group/a1', 'q/group/a2', 'q/group/b1', 'q/ready/1', 'q/ready/4'],
  );
  await cluster.reload();
  t.same(ids('waiting'), ['b1', 'p1', 'a1', 'p2', 'a2']);
  await addWorker('q', 3);
  t.same(
    [ids('running'), ids('waiting')],
    [
      ['b1', 'p1', 'a1'],
      ['p2', 'a2'],
    ],
  );
});

test('jobs that a client has written with the same position are each listed and dispatched once', async (t) => {
  const { commit, ids, page, advance, addWorker } = await startQueues(0);
  const written = (id: string, fields: object) => [
    op.put(`kvd/queue/q/job/${id}`, '{"data":null}'),
    op.put(`kvd/queue/q/group/${id}`, JSON.stringify({ group: id, place: 1, ...fields })),
  ];
  await commit(
    op.enqueue('q', null, { id: 'z' }),
    ...written('b', { ready: 1 }),
    ...written('a', { ready: 1 }),
  );
  await commit(...written('huge', { order: '+999994-9999999999999999' }), ...written('c', { ready: 1e16 }));
  const listed: string[] = [];
  for (let name: string | null = ''; name !== null && listed.length < 10;) {
    const { jobs, next } = page({ of: 'waiting', name, limit: 1 });
    listed.push(...jobs.map(({ id }) => id));
    name = next;
  }
  t.same(listed, ['z', 'a', 'b', 'c']);
  await addWorker('q', 10);
  t.same([ids('running'), ids('waiting')], [['a', 'b', 'c', 'z'], []]);
  t.equal(await advance(0), 0, 'the timers have no work left');
});

test('a grouped job is refused if its record is too large, or the cluster is too old', async (t) => {
  const { commit } = await startQueues();
  const large = op.enqueue('q', 'x'.repeat(JOB_DATA_BYTES_MAX - 2), { group: 'g'.repeat(200) });
  t.match(await commit(large), [{ code: 'KVD_TOO_LARGE' }]);
  t.match(await (await startQueues(1, versionOf('jobs'))).commit(add('a1')), [{ type: 'error' }]);
});

test('a delayed job for which no position is free fails, and does not evict another job forever', async (t) => {
  const { commit, ids, advance } = await startQueues();
  await commit(op.put('kvd/queue/q/paused', ''), add('a1'), add('a2'), add('b1'), add('b2'));
  const member = (id: string, place: number) =>
    op.put(`kvd/queue/q/group/${id}`, JSON.stringify({ group: id, place, dueMs: 9e15 }));
  // These jobs occupy the job's own number, and every number that the allocator tries after 4.
  await commit(
    member('w', 1),
    member('x', 5),
    ...Array.from({ length: 53 }, (_, i) => member(`x${i}`, 5 + 2 ** i)),
  );
  await commit(op.put('kvd/queue/q/job/c', '{"data":null}'), member('c', 1));
  await advance(0);
  t.same(ids('failed'), ['c']);
  t.equal(ids('waiting')[0], 'a1');
});
