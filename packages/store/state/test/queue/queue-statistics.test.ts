/** The list of queues and their statistics, before and after a restart. */
import { NO_ORIGIN, op, QUEUE_PAGE_MAX, tokenIdOf, type TxnOperation, versionOf } from '@kvd/store-protocol';
import { test } from 'tap';
import { Cluster } from '../auth-cluster.js';
import { call } from '../helpers.js';
import { moveJob } from './move-job.js';

const DAY_MS = 86_400_000;

async function start(version = versionOf('workflows')) {
  const cluster = await Cluster.start(version);
  const commit = (...success: readonly TxnOperation[]) =>
    cluster.as('root', { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] });
  const list = (after = '') =>
    cluster.state.queues(
      { type: 'queues', timeoutMs: 1, consistency: 'stale', name: null, after },
      tokenIdOf('root'),
      cluster.wallMs,
    );
  const addWorker = async () => {
    const granted = await cluster.as('root', { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 1e6 });
    const lease = granted.type === 'lease' ? granted.lease : 0;
    await commit(op.put('kvd/queue/q/worker/w', '{"room":1}', { lease }));
  };
  const statistics = () => cluster.state.queueStatistics(cluster.wallMs)[0];
  /** When the job that has been ready for longest became so. */
  const readySinceMs = async (): Promise<number | null> => {
    const revision = statistics()?.oldestReady ?? null;
    return revision === null
      ? null
      : call<number | null>((done) => cluster.state.timeOfRevision(revision, done));
  };
  return { cluster, commit, list, addWorker, statistics, readySinceMs };
}

test('the list counts blocked and due jobs as waiting, and is the same after a restart', async (t) => {
  const { cluster, commit, list } = await start();
  await commit(
    ...['a', 'b', 'c'].map((id) => op.enqueue('q', 0, { id, group: 'g' })),
    op.enqueue('q', 0, { delayMs: 5 }),
    op.enqueue('q', 0, { delayMs: DAY_MS }),
    op.put('kvd/queue/stray/job/1', ''),
    op.put('kvd/queue/bad\nname/paused', ''),
    op.put('kvd/queue/é/paused', ''),
  );
  cluster.wallMs += 5;
  const none = { running: 0, suspended: 0, failed: 0 };
  const expected = [
    { name: 'q', waiting: 4, delayed: 1, ...none },
    { name: 'é', waiting: 0, delayed: 0, ...none },
  ];
  t.strictSame(list().queues, expected);
  await cluster.reload();
  t.strictSame(list().queues, expected);
});

test('a long list has several pages', async (t) => {
  const { commit, list } = await start();
  const names = Array.from({ length: QUEUE_PAGE_MAX + 1 }, (_, i) => `q${i}`);
  for (let i = 0; i < names.length; i += 64)
    await commit(...names.slice(i, i + 64).map((name) => op.put(`kvd/queue/${name}/paused`, '')));
  const first = list();
  const second = list(first.queues.at(-1)?.name);
  t.same([first.more, second.more], [true, false]);
  t.equal([...first.queues, ...second.queues].map(({ name }) => name).join(), names.sort().join());
});

test('a job is as old as its readiness, whatever its priority, delay or group', async (t) => {
  const { cluster, commit, readySinceMs } = await start();
  await commit(
    op.enqueue('q', 0, { id: 'first', group: 'g', delayMs: 14 * DAY_MS }),
    op.enqueue('q', 0, { id: 'blocked', group: 'g' }),
  );
  t.equal(await readySinceMs(), null, 'delayed and blocked jobs cannot run');

  cluster.wallMs += 14 * DAY_MS;
  const dueMs = cluster.wallMs;
  await cluster.as('', { type: 'tend-queues', queues: ['q'], times: [] });
  cluster.wallMs += 1_000;
  await commit(op.enqueue('q', 0, { id: 'urgent', priority: 5 }));
  t.equal(await readySinceMs(), dueMs, 'the oldest job is not the first in the queue');
  await cluster.reload();
  t.equal(await readySinceMs(), dueMs, 'after a restart');

  cluster.wallMs += 1_000;
  await commit(op.cancel('q', 'first'), op.cancel('q', 'urgent'));
  t.equal(await readySinceMs(), cluster.wallMs, 'the blocked job has only now been admitted');
});

test('the age of a job that became ready later needs no history', async (t) => {
  for (const options of [{}, { group: 'g' }]) {
    const { cluster, commit, statistics } = await start(versionOf('job-life-cycle'));
    await commit(op.enqueue('q', 0, { id: 'first', delayMs: DAY_MS, ...options }));
    cluster.wallMs += DAY_MS;
    let readyMs = cluster.wallMs;
    await cluster.as('', { type: 'tend-queues', queues: ['q'], times: [] });
    await commit(op.enqueue('q', 0, { id: 'second', ...options }));
    cluster.wallMs += DAY_MS;
    await cluster.reload();
    t.equal(statistics()?.oldestReadyMs(), readyMs, 'after a delay');

    await commit(op.cancel('q', 'first'));
    if ('group' in options) readyMs = cluster.wallMs;
    cluster.wallMs += DAY_MS;
    await cluster.reload();
    t.equal(statistics()?.oldestReadyMs(), readyMs, 'after the end of the first job');
  }
});

test('only the moves that happen are counted, and the counts outlive the queue', async (t) => {
  const { commit, addWorker, statistics } = await start();
  await addWorker();
  await commit(op.enqueue('q', 0, { id: 'a' }), op.enqueue('q', 0, { id: 'b' }));
  await commit(moveJob('q', 'b', 'done'));
  await commit(moveJob('q', 'a', 'waiting'));
  await commit(moveJob('q', 'a', 'delayed', { value: 'once' }));
  await commit(moveJob('q', 'a', 'failed', { value: 'twice' }));
  await commit(moveJob('q', 'b', 'done'));
  const outcomes = { completed: 1, failed: 1, failedAttempts: 2, postponed: 0 };
  t.has(statistics(), { jobs: { failed: 1 }, outcomes });
  await commit(op.delete('kvd/queue/q/job/a'), op.delete('kvd/queue/q/worker/w'));
  t.has(statistics(), { jobs: { failed: 0 }, outcomes });
});
