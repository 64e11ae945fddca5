/** Sleeps, signals and child jobs in the state machine (WORKFLOWS.md, J3 to J6). */
import {
  CALL_RECORD_PREFIX,
  JOB_DATA_BYTES_MAX,
  JOB_SIGNALS_MAX,
  JOB_WAITS_MAX,
  NO_ORIGIN,
  op,
  versionOf,
} from '@kvd/store-protocol';
import { test } from 'tap';
import { bytes, text } from '../helpers.js';
import { startQueues, waitOf } from './workflow-fixture.js';
import { moveJob } from './move-job.js';

const suspend = moveJob('q', 'p', 'suspended');
const waitForGo = (name: string, timeoutMs?: number) =>
  op.wait(waitOf('p', name), { signal: 'go', timeoutMs });
const call = (id: string) => op.call(waitOf('p', id), op.enqueue('children', null, { id }));

async function withRunningJob() {
  const queues = await startQueues();
  await queues.commit(op.enqueue('q', null, { id: 'p' }));
  return queues;
}

test('a sleep survives a restart, and uses no attempt', async (t) => {
  const { cluster, commit, job, advance } = await withRunningJob();
  await commit(op.wait(waitOf('p', 'nap'), { timeoutMs: 100 }), suspend);
  await cluster.reload();
  await advance(99);
  t.match(job('p'), { state: 'suspended', startMs: cluster.wallMs + 1 });
  await advance(1);
  t.match(job('p'), { state: 'running', attempt: 1 });
  t.match(JSON.parse(text(job('p')?.notes ?? bytes(''))), { waits: { nap: { outcome: 'timeout' } } });
});

test('signals that arrive early are received in order, one by each wait', async (t) => {
  const { commit, job, wait } = await withRunningJob();
  await commit(op.signal('q', 'p', 'go', 1), op.signal('q', 'p', 'other'), op.signal('q', 'p', 'go', 2));
  await commit(waitForGo('a'), waitForGo('b'), waitForGo('c'), suspend);
  t.same(
    ['a', 'b', 'c'].map((name) => wait('p', name)?.value),
    [1, 2, undefined],
  );
  t.match(job('p'), { state: 'running' });
});

test('the number of a signal may have 16 digits once all replicas read such keys', async (t) => {
  const { cluster, commit, wait, advance } = await startQueues(10, versionOf('clean-cancellation'));
  await commit(op.enqueue('q', null, { id: 'p' }));
  const put = (number: number) =>
    commit(op.put(`kvd/queue/q/signal/p/go/${number}`, `{"sentMs":1,"data":${number}}`));
  await put(3e15);
  await commit(waitForGo('before', 10));
  await advance(10);
  t.match(wait('p', 'before'), { outcome: 'timeout' });
  await cluster.setLevel(versionOf('due-compensations'));
  await commit(waitForGo('upgraded', 0));
  t.equal(wait('p', 'upgraded')?.value, 3e15);
  await put(3e15 + 1);
  await commit(op.signal('q', 'p', 'go', 'next'));
  await cluster.reload();
  await commit(waitForGo('a', 0), waitForGo('b', 0));
  t.same([wait('p', 'a')?.value, wait('p', 'b')?.value], [3e15 + 1, 'next']);
});

test('a signal after the deadline loses even before the timer has fired, and is kept', async (t) => {
  const { cluster, commit, wait } = await withRunningJob();
  await commit(waitForGo('first', 10), suspend);
  cluster.wallMs += 11;
  await commit(op.signal('q', 'p', 'go', 'late'));
  t.match(wait('p', 'first'), { outcome: 'timeout' });
  await commit(waitForGo('second', 0));
  t.match(wait('p', 'second'), { outcome: 'signal', value: 'late' });
});

test('a wait that ends before the suspension resumes the job at once', async (t) => {
  const { commit, job } = await withRunningJob();
  await commit(waitForGo('a'), op.wait(waitOf('p', 'nap'), { timeoutMs: 1e6 }));
  const claim = job('p')?.claim;
  await commit(op.signal('q', 'p', 'go'));
  await commit(suspend);
  t.match(job('p'), { state: 'running' });
  t.not(job('p')?.claim, claim);
  await commit(suspend);
  t.match(job('p'), { state: 'suspended' });
});

test('running a suspended job now ends its sleep, but not its wait for a signal', async (t) => {
  const { commit, wait } = await withRunningJob();
  await commit(waitForGo('a', 5), op.wait(waitOf('p', 'nap'), { timeoutMs: 1e6 }), suspend);
  t.match(await commit(moveJob('q', 'p', 'waiting')), [{ moved: true }]);
  t.same([wait('p', 'a')?.outcome, wait('p', 'nap')?.outcome], [undefined, 'timeout']);
  await commit(suspend);
  t.match(await commit(moveJob('q', 'p', 'waiting')), [{ moved: false }]);
});

test('a child is added once, and its parent learns how it ended', async (t) => {
  const { commit, wait, ids } = await withRunningJob();
  await commit(op.enqueue('children', null, { id: 'taken' }));
  const names = ['large', 'empty', 'fails', 'canceled', 'taken'];
  await commit(...names.map(call));
  const result = 'x'.repeat(JOB_DATA_BYTES_MAX - 2);
  await commit(
    moveJob('children', 'large', 'done', { value: result }),
    moveJob('children', 'empty', 'done'),
    moveJob('children', 'fails', 'failed', { value: 'why' }),
    op.cancel('children', 'canceled'),
  );
  t.same(
    names.map((name) => wait('p', name)?.outcome),
    ['done', 'done', 'failed', 'canceled', 'duplicate'],
  );
  t.ok(wait('p', 'large')?.value === result);
  t.equal(wait('p', 'fails')?.value, 'why');
  t.match(await commit(call('empty'), call('canceled')), [{ added: false }, { added: false }]);
  t.same(ids('running', 'children'), ['taken']);
});

test('canceling a parent cancels all descendants, beyond the budget of one revision', async (t) => {
  const { commit, advance, jobKeys } = await withRunningJob();
  for (const half of ['a', 'b']) await commit(...Array.from({ length: 600 }, (_, i) => call(`${half}${i}`)));
  await commit(op.call(waitOf('a0', 'grandchild', 'children'), op.enqueue('q', null)));
  await commit(op.cancel('q', 'p'));
  t.ok((await advance(0)) > 0);
  t.same(await jobKeys(), []);
});

test('the children of a parent that completes continue', async (t) => {
  const { commit, advance, jobKeys } = await withRunningJob();
  await commit(call('c'), moveJob('q', 'p', 'done'));
  await advance(60_000);
  t.same(await jobKeys(), ['children/job/c', 'children/running/c']);
});

test("a parent is resumed if its child's queue is deleted in bulk", async (t) => {
  const { cluster, commit, advance, wait, job } = await withRunningJob();
  await commit(...Array.from({ length: 300 }, (_, i) => call(`c${i}`)), suspend);
  const range = { from: bytes('kvd/queue/children/'), to: bytes('kvd/queue/children0') };
  await cluster.as('root', { type: 'delete-range', origin: NO_ORIGIN, ...range });
  await advance(0);
  t.match([wait('p', 'c299'), job('p')], [{ outcome: 'canceled' }, { state: 'running' }]);
});

test('a forged half of a link affects no job of another queue', async (t) => {
  const { commit, wait, job } = await withRunningJob();
  await commit(op.enqueue('children', null, { id: 'victim' }));
  await commit(moveJob('children', 'victim', 'done', { value: 'secret' }));
  await commit(op.put('kvd/queue/q/wait/p/w', '{"sinceMs":1,"child":{"queue":"children","id":"victim"}}'));
  t.same([wait('p', 'w')?.outcome, wait('p', 'w')?.value], ['canceled', undefined]);
  await commit(op.cancel('q', 'p'));
  t.match(job('victim', 'children'), { state: 'done' });
});

test('a signal reaches a job of the same transaction, but no job that is done or absent', async (t) => {
  const { commit, jobKeys } = await withRunningJob();
  await commit(op.signal('q', 'p', 'old'));
  const replace = [op.cancel('q', 'p'), op.enqueue('q', null, { id: 'p' })];
  t.match((await commit(...replace, op.signal('q', 'p', 'new'))).at(-1), { signaled: true });
  t.same(
    (await jobKeys()).filter((key) => key.includes('/signal/')),
    ['q/signal/p/new/0000000000000001'],
  );
  const results = await commit(
    moveJob('q', 'p', 'done', { value: 1 }),
    op.signal('q', 'p', 'go'),
    op.signal('q', 'absent', 'go'),
    op.cancel('q', 'p'),
  );
  t.match(results.slice(1), [{ signaled: false }, { signaled: false }, { canceled: false }]);
});

test('from cluster version 10 on, call records leave room for all waits, and are deleted with their job', async (t) => {
  for (const capability of ['log-ordered-signals', 'call-records'] as const) {
    const { commit, jobKeys } = await startQueues(10, versionOf(capability));
    const withdrawn = (name: string) => op.put(`kvd/queue/q/wait/p/${name}`, '{"withdrawn":{"sinceMs":0}}');
    await commit(op.enqueue('q', null, { id: 'p' }), withdrawn(`${CALL_RECORD_PREFIX}0`));
    for (let first = 1; first < JOB_WAITS_MAX; first += 1_000)
      await commit(
        ...Array.from({ length: Math.min(1_000, JOB_WAITS_MAX - first) }, (_, i) =>
          withdrawn(`w${first + i}`),
        ),
      );
    const [last] = await commit(op.wait(waitOf('p', 'x'), { timeoutMs: 1_000 }));
    t.equal(last?.type, capability === 'call-records' ? 'wait-added' : 'error', capability);
    await commit({ type: 'withdraw-wait', wait: waitOf('p', 'x'), signal: null, reopens: false });
    await commit(op.cancel('q', 'p'));
    t.same(await jobKeys(), [], capability);
  }
});

test('signals beyond the limit are refused', async (t) => {
  const { commit } = await withRunningJob();
  const signals = Array.from({ length: 1_000 }, () => op.signal('q', 'p', 'go'));
  for (let sent = 0; sent < JOB_SIGNALS_MAX; sent += signals.length) await commit(...signals);
  t.match(await commit(op.signal('q', 'p', 'go')), [{ code: 'KVD_TOO_LARGE' }]);
});

test('a listing leaves out the waits that an old worker has copied into the notes', async (t) => {
  const { commit, page } = await withRunningJob();
  await commit(op.put('kvd/queue/q/notes/p', '{"progress":1,"waits":{"stale":{}}}'));
  t.equal(text(page({ of: 'running' }).jobs[0]?.notes ?? bytes('')), '{"progress":1}');
});

test('the children of a parent that completes by adding its successor continue', async (t) => {
  const { commit, ids } = await withRunningJob();
  await commit(call('earlier'));
  await commit(call('last'), moveJob('q', 'p', 'done'), op.enqueue('q', null, { id: 'p' }));
  t.same(ids('running', 'children'), ['earlier', 'last']);
});
