/** Queues at cluster version 7: reused ids, lost workers, steps, quotas for schedules, and manually written records. */
import {
  CLIENT_FRAME_BYTES_MAX,
  type Command,
  countedAttempt,
  isIsolated,
  encodeAs,
  JOB_DATA_BYTES_MAX,
  JOB_STEPS_MAX,
  type JobsPage,
  type JobsRequest,
  JsonText,
  NO_ORIGIN,
  op,
  QueueKeys,
  responseCodec,
  type StoredJob,
  tokenIdOf,
  type TxnOperation,
  VALUE_BYTES_MAX,
  versionOf,
} from '@kvd/store-protocol';
import { test } from 'tap';
import { bytes, call, scanAll, text } from '../helpers.js';
import { Cluster } from '../auth-cluster.js';
import { moveJob } from './move-job.js';

const keys = new QueueKeys('q');
const txn = (...success: readonly TxnOperation[]): Command => {
  return { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] };
};

async function start(level = versionOf('strict-queues')) {
  const cluster = await Cluster.start(level);
  const commit = (...operations: readonly TxnOperation[]) => cluster.as('root', txn(...operations));
  const page = (asked: Partial<JobsRequest>) => {
    const plain = { type: 'jobs', queue: 'q', of: 'one', name: '', after: 0, limit: 0 } as const;
    return cluster.state.jobs({ ...plain, timeoutMs: 1, consistency: 'stale', ...asked }) as JobsPage;
  };
  const job = (name: string) => page({ name }).jobs[0] as StoredJob;
  const valueOf = (key: string) => text(cluster.state.get(bytes(key))?.value ?? bytes('absent'));
  const kinds = async () =>
    (await scanAll(cluster.state)).map(({ key }) => text(key).split('/')[3]).filter(Boolean);
  /** Registers a worker that reports which jobs it has started. */
  const addWorker = async (name: string, room: number) => {
    const granted = await cluster.as('root', { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 1e6 });
    const lease = granted.type === 'lease' ? granted.lease : 0;
    const report = (claim: number) => op.put(keys.keyOf('started', name), String(claim));
    await commit(op.put(keys.keyOf('worker', name), JSON.stringify({ room }), { lease }), report(0));
    return {
      ids: () => page({ of: 'worker', name }).jobs.map(({ id }) => id),
      startAll: () => commit(report(cluster.state.revision)),
      crash: () => cluster.as('root', { type: 'lease-revoke', origin: NO_ORIGIN, lease }),
    };
  };
  /** Advances the clock by a second and runs one round of the leader's queue timers. */
  const tend = async () => {
    cluster.wallMs += 1_000;
    const { queues, schedules } = cluster.state.dueQueueWork(cluster);
    const times = schedules.map(({ queue, id, atMs }) => ({ queue, id, atMs, nextMs: cluster.wallMs + 1 }));
    await cluster.as('', { type: 'tend-queues', queues, times });
    return { queues, schedules: schedules.map(({ queue, id }) => `${queue}/${id}`) };
  };
  return { cluster, commit, page, job, valueOf, kinds, addWorker, tend };
}

const step = (id: string, number: number, result = '1'): TxnOperation =>
  op.put(keys.step(id, number), `{"name":"s${number}","result":${result}}`);

test('a job that reuses an id in the transaction that frees it is a new job', async (t) => {
  const frees = {
    finished: [moveJob('q', 'a', 'done')],
    'finished with a result': [moveJob('q', 'a', 'done', { value: 1 })],
    cancelled: [op.delete(keys.keyOf('job', 'a'))],
    'delayed, then cancelled': [
      moveJob('q', 'a', 'delayed', { delayMs: 5 }),
      op.delete(keys.keyOf('job', 'a')),
    ],
    'cancelled beside a large deletion': [op.deleteRange({ prefix: 'z' }), op.delete(keys.keyOf('job', 'a'))],
  };
  for (const [how, operations] of Object.entries(frees)) {
    const { cluster, commit, job, addWorker } = await start();
    await commit(...Array.from({ length: 300 }, (_, i) => op.put(`z${i}`, '')));
    await commit(op.enqueue('q', 'old', { id: 'a' }));
    await addWorker('w', 1);
    await commit(moveJob('q', 'a', 'delayed', { value: 'why' }));
    await commit(step('a', 1), op.put(keys.keyOf('notes', 'a'), '{"progress":1}'));
    const { claim } = job('a');
    const done = await commit(
      ...operations,
      op.enqueue('q', 'new', { id: 'a' }),
      op.enqueue('q', 3, { id: 'a' }),
    );
    t.match(done.type === 'txn' && done.results.slice(-2), [{ added: true }, { added: false }], how);
    const { record, notes, error, ...rest } = job('a');
    t.match(text(record), '"new"');
    t.same([rest.state, rest.attempt, notes.length, error.length], ['running', 1, 0, 0], how);
    t.not(rest.claim, claim);
    await t.resolves(cluster.reload(), 'the hash matches the keys');
  }
});

test('an attempt counts only if the worker has started it', async (t) => {
  const { commit, job, kinds, addWorker } = await start();
  const worker = await addWorker('w', 2);
  await commit(op.enqueue('q', 1, { id: 'started' }));
  await worker.startAll();
  await commit(op.enqueue('q', 2, { id: 'not started' }));
  await worker.crash();
  t.match([job('started'), job('not started')], [{ attempt: 1 }, { state: 'waiting', attempt: 0 }]);
  t.notOk((await kinds()).includes('started'), 'the worker leaves no key');
});

test('an offline worker gets no jobs until it is back online', async (t) => {
  const { commit, kinds, addWorker } = await start();
  const worker = await addWorker('w', 1);
  await commit(op.put(keys.keyOf('offline', 'w'), ''), op.enqueue('q', 1, { id: 'a' }));
  t.same(worker.ids(), []);
  await commit(op.delete(keys.keyOf('offline', 'w')));
  t.same(worker.ids(), ['a']);
  await commit(op.put(keys.keyOf('offline', 'w'), ''));
  await worker.crash();
  t.same(await kinds(), ['job', 'ready']);
});

test('jobs that crashed together are retried in isolation, and only the one that crashes alone uses up its attempts', async (t) => {
  for (const [attempts, sharedCrashes] of [
    [1, 1],
    [3, 2],
    [25, 2],
  ] as const) {
    const { cluster, commit, job, addWorker } = await start();
    await commit(...['bad', 'good'].map((id) => op.enqueue('q', 0, { id, attempts })));
    const crash = async (name: string, expected: readonly string[]) => {
      const worker = await addWorker(name, 10);
      t.same(worker.ids(), expected, `${attempts} attempts, worker ${name}`);
      await worker.startAll();
      await worker.crash();
      await cluster.reload();
    };
    for (let i = 0; i < sharedCrashes; i += 1) await crash(`w${i}`, ['bad', 'good']);
    await crash('alone', ['bad']);
    const worker = await addWorker('last', 10);
    t.equal(countedAttempt(job('bad')), sharedCrashes + 2, 'all crashes count for it');
    await commit(moveJob('q', 'bad', 'failed'), op.enqueue('q', 0, { id: 'later' }));
    t.same(worker.ids(), ['good']);
    t.same([job('good').attempt, countedAttempt(job('good'))], [sharedCrashes + 1, 1]);
    await commit(moveJob('q', 'good', 'done'), op.enqueue('q', 0, { id: 'latest' }));
    t.same(worker.ids(), ['later', 'latest']);
  }
});

test('after a crash the last attempt runs in isolation, even if the worker had no other job', async (t) => {
  const { commit, job, addWorker } = await start();
  await commit(op.enqueue('q', 0, { id: 'a', attempts: 2 }));
  const first = await addWorker('first', 10);
  await first.startAll();
  await first.crash();
  await commit(op.enqueue('q', 0, { id: 'b' }));
  t.same((await addWorker('second', 10)).ids(), ['a']);
  t.ok(isIsolated(job('a')), 'a job of another queue in the same process may have caused the crash');
});

test("a worker receives a job's steps in its notes, as in 0.4.0, and they are deleted with the job", async (t) => {
  const { commit, job, kinds } = await start();
  const notesOf = (id: string): unknown => JSON.parse(text(job(id).notes) || '{}');
  await commit(...['a', 'a/00001'].map((id) => op.enqueue('q', 0, { id })));
  await commit(
    op.put(keys.keyOf('notes', 'a'), '{"steps":{"old":0},"storedSteps":9}'),
    step('a', 1),
    step('a/00001', 1),
  );
  t.strictSame(notesOf('a'), { steps: { old: 0, s1: 1 }, storedSteps: 1 });
  for (const number of [2, 3]) await commit(step('a', number, `"${'x'.repeat(600_000)}"`));
  t.strictSame(notesOf('a'), { steps: { old: 0 }, storedSteps: 3, stepsOmitted: true });
  await commit(op.delete(keys.keyOf('job', 'a')));
  t.same(await kinds(), ['job', 'ready', 'step']);
});

test('one command deletes a bounded number of steps', async (t) => {
  const { commit } = await start();
  const ids = Array.from({ length: 11 }, (_, i) => `j${i}`);
  for (const id of ids) {
    await commit(op.enqueue('q', 0, { id }));
    const steps = id === ids.at(-1) ? 1_000 : JOB_STEPS_MAX;
    for (let from = 1; from <= steps; from += 1_000)
      await commit(...Array.from({ length: 1_000 }, (_, i) => op.put(keys.step(id, from + i), '')));
  }
  t.match(await commit(op.deleteRange({ prefix: keys.keyOf('job') })), { code: 'KVD_TOO_LARGE' });
  t.match(await commit(op.delete(keys.keyOf('job', 'j0'))), { succeeded: true });
});

test("a schedule's jobs count against its token's quota, and a run that would exceed it is skipped", async (t) => {
  const { cluster, commit, page, valueOf, tend } = await start();
  const grants = [{ access: 'write', prefix: bytes(keys.prefix) } as const];
  await cluster.as('root', {
    type: 'token-create',
    origin: NO_ORIGIN,
    name: 'team',
    token: tokenIdOf('team'),
    rights: { admin: false, grants, endsMs: 0, rate: 0 },
    quota: { maxKeys: 5, maxBytes: null, rateBytes: null },
  });
  await cluster.as('team', txn(op.put(keys.keyOf('schedule', 's'), '{"everyMs":1}')));
  for (let round = 0; round < 6; round += 1) await tend();
  const { jobs } = page({ of: 'waiting' });
  t.equal(jobs.length, 2);
  t.match(valueOf(keys.keyOf('schedule', 's')), '"skipped":"quota-exceeded"');
  await commit(op.delete(keys.keyOf('job', jobs[0]?.id)));
  await tend();
  t.notMatch(valueOf(keys.keyOf('schedule', 's')), 'skipped');
});

test('a schedule that cannot enqueue its job does not block other schedules', async (t) => {
  const { cluster, commit, page, valueOf } = await start();
  const schedule = (id: string) => op.put(keys.keyOf('schedule', id), '{"everyMs":1,"nextMs":1}');
  await commit(
    schedule('huge'),
    op.put(keys.keyOf('scheduled', 'huge'), 'x'.repeat(VALUE_BYTES_MAX)),
    schedule('small'),
  );
  const times = ['huge', 'small'].map((id) => ({ queue: 'q', id, atMs: 1, nextMs: 2 }));
  await cluster.as('', { type: 'tend-queues', queues: [], times });
  t.match(page({ of: 'waiting' }).jobs, [{ id: /^small@/ }]);
  t.match(valueOf(keys.keyOf('schedule', 'huge')), '"nextMs":2,"skipped":"data-too-large"');
});

test('each round of the queue timers serves every light queue, and the heavy ones round-robin', async (t) => {
  const { commit, tend } = await start();
  for (const queue of ['heavy1', 'heavy2'])
    for (let i = 0; i < 10; i += 1)
      await commit(...Array.from({ length: 300 }, () => op.enqueue(queue, 0, { delayMs: 1 })));
  const served = [];
  for (let round = 0; round < 4; round += 1) {
    await commit(op.enqueue('light', 0, { delayMs: 1 }));
    served.push((await tend()).queues.toSorted().join());
  }
  t.same(served, ['heavy1,light', 'heavy2,light', 'heavy1,light', 'heavy2,light']);
});

test('a malformed record has no effect from cluster version 7 on, even if it was written earlier', async (t) => {
  const { cluster, commit, job, addWorker, tend } = await start(versionOf('jobs'));
  await commit(
    op.put(`${keys.prefix}paused/`, ''),
    op.put(keys.keyOf('schedule', 'large'), JSON.stringify({ everyMs: 1, note: 'x'.repeat(20_000) })),
    op.put(keys.keyOf('schedule', 'range'), '{"everyMs":1,"priority":1000000000}'),
    op.enqueue('q', 0, { id: 'a' }),
  );
  await addWorker('w', 1);
  t.equal(job('a').state, 'waiting', '0.4.0 takes paused/ for paused');
  const indexedSchedules = (): string[] => [...(cluster.state.model.queues.get('q')?.schedules.keys() ?? [])];
  t.same(indexedSchedules(), ['large', 'range']);
  await cluster.setLevel(versionOf('strict-queues'));
  await commit(op.put('other', ''));
  t.same((await tend()).schedules, []);
  t.same(indexedSchedules(), []);
  t.equal(job('a').state, 'running');
});

test('schedules that the leader skips are not examined in every round, and do not starve the others', async (t) => {
  const { cluster, commit } = await start();
  const schedule = (id: string) => op.put(keys.keyOf('schedule', id), '{"everyMs":1}');
  for (let first = 0; first < 3_000; first += 100)
    await commit(...Array.from({ length: 100 }, (_, i) => schedule(`skipped-${first + i}`)));
  await commit(schedule('wanted'));
  let examined = 0;
  const isWanted = ({ id }: { id: string }): boolean => {
    examined += 1;
    return id === 'wanted';
  };
  const rounds = Array.from({ length: 8 }, () => cluster.state.dueQueueWork(cluster, isWanted));
  t.same(
    rounds.map(({ schedules }) => schedules.length),
    [1, 0, 0, 0, 1, 0, 0, 0],
  );
  t.equal(examined, 2 * 3_001);
});

test('a queue keeps its round-robin position while its schedules are not scanned', async (t) => {
  const { cluster, commit } = await start();
  const addSchedules = (queue: string, prefix: string, count: number) =>
    commit(
      ...Array.from({ length: count }, (_, i) =>
        op.put(`kvd/queue/${queue}/schedule/${prefix}${i}`, '{"everyMs":1}'),
      ),
    );
  for (let part = 0; part < 10; part += 1) await addSchedules('q', `skipped-${part}-`, 100);
  for (const queue of ['q', 'r', 's']) await addSchedules(queue, 'wanted-', 20);
  await commit(op.enqueue('q', null, { delayMs: 1 }));
  cluster.wallMs += 1_000;
  const rounds = Array.from({ length: 60 }, () =>
    cluster.state.dueQueueWork(cluster, ({ id }) => id.startsWith('wanted')),
  );
  t.ok(rounds.filter(({ queues }) => queues.includes('q')).length >= 30, 'it has jobs to move');
  const servedRounds = rounds.filter(({ schedules }) => schedules.some(({ queue }) => queue === 'q')).length;
  t.ok(servedRounds >= 10, `its schedules were served in ${servedRounds} rounds`);
});

test('a schedule that would be too large for the queue is refused', async (t) => {
  const { commit, tend } = await start();
  // JSON takes two bytes for a tab.
  const declare = (tabs: number) =>
    keys.schedule('s', { cron: `0 7 * * *${'\t'.repeat(tabs)}` }, null, {}, { stored: undefined, nowMs: 0 });
  t.throws(() => declare(8_200), { code: 'KVD_BAD_REQUEST', message: /the limit is 16256/ });
  await commit(...declare(8_118).flatMap(({ failure }) => failure));
  for (let run = 0; run < 3; run += 1) t.same((await tend()).schedules, ['q/s']);
});

test('a write that the dispatcher undoes leaves no gap in the history', async (t) => {
  for (const level of [versionOf('jobs'), versionOf('strict-queues')]) {
    const { cluster, commit, addWorker } = await start(level);
    await addWorker('w', 1);
    await commit(op.put(keys.keyOf('ready', '0'.repeat(16)), 'no such job'));
    await commit(op.put('after', ''));
    await cluster.reload();
    const range = { from: bytes(''), to: bytes(''), limit: 0, previous: true };
    const first = { revision: 1, index: 0 };
    const read = await call<{ revisions: readonly unknown[] }>((done) =>
      cluster.state.history({ ...range, start: first }, done),
    );
    t.match(read.revisions, [{ revision: 1 }, { revision: 3 }]);
  }
});

test('a page of jobs fits in one message, however large the jobs are', async (t) => {
  const { commit, page, addWorker } = await start();
  const large = new JsonText(`"${'x'.repeat(JOB_DATA_BYTES_MAX - 2)}"`);
  await addWorker('w', 2);
  for (const id of ['a', 'b']) {
    await commit(op.enqueue('q', large, { id }));
    await commit(op.put(keys.keyOf('notes', id), `{"progress":${large.text}}`));
    await commit(moveJob('q', id, 'delayed', { value: large }));
  }
  const fits = (asked: Partial<JobsRequest>) =>
    encodeAs(responseCodec, page(asked)).length <= CLIENT_FRAME_BYTES_MAX;
  t.ok(fits({ of: 'worker', name: 'w' }) && fits({ of: 'running' }) && fits({ name: 'a' }));
  await commit(moveJob('q', 'a', 'done', { value: large }));
  t.ok(fits({ of: 'done' }) && fits({ name: 'a' }));
  t.equal(page({ name: 'a' }).jobs[0]?.result.length, JOB_DATA_BYTES_MAX);
});
