/** What capability `event-history` adds to the state machine (WORKFLOWS.md, J4, H1 and H3). */
import {
  attemptEnd,
  CANCEL_REQUEST,
  createdRevisionOf,
  ERROR_CAUSE_BYTES_MAX,
  NO_ORIGIN,
  op,
  recordStepOperation,
  type StoredJob,
  tokenIdOf,
  type TxnOperation,
  versionOf,
} from '@kvd/store-protocol';
import { test } from 'tap';
import { bytes, text } from '../helpers.js';
import { startQueues, txn, waitOf } from './workflow-fixture.js';
import { moveJob } from './move-job.js';

const attemptOf = (id: string, queue = 'q') => ({ queue, id, claim: 0, required: false, byWorker: true });
const suspend = (seenSequence = 0, recheckMs = 0) =>
  attemptEnd.suspend(attemptOf('p'), { seenSequence, recheckMs });
const waitFor = (name: string, signal = 'go', timeoutMs?: number) =>
  op.wait(waitOf('p', name), { signal, timeoutMs });
const withdraw = (name: string, reopens = false): TxnOperation => ({
  type: 'withdraw-wait',
  wait: waitOf('p', name),
  signal: 'go',
  reopens,
});
const move = (name: string, { claim = 0, before = null as number | null } = {}): TxnOperation => ({
  type: 'move-wait',
  wait: { ...waitOf('p', name), claim },
  before,
});
const callChild = (data: unknown = 1) => op.call(waitOf('p', 'call'), op.enqueue('children', data));
const notesOf = (job: StoredJob | undefined) => JSON.parse(text(job?.notes ?? bytes('')) || '{}');

async function withRunningJob(concurrency = 10, level = versionOf('event-history')) {
  const queues = await startQueues(concurrency, level);
  await queues.commit(op.enqueue('q', null, { id: 'p' }));
  /** Registers another worker of the queue `q`, which follows the rules of the current cluster version. */
  const addCurrentWorker = async (name: string) => {
    const granted = await queues.cluster.as('root', { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 1e6 });
    const lease = granted.type === 'lease' ? granted.lease : 0;
    await queues.commit(
      op.put(`kvd/queue/q/worker/${name}`, JSON.stringify({ room: 10, version: level }), { lease }),
    );
  };
  const jobsOf = (name: string, after = 0) => queues.page({ of: 'worker', name, after }).jobs;
  return { ...queues, addCurrentWorker, jobsOf };
}

test('a job that resumes passes the rate limit, and does not count toward it', async (t) => {
  const { cluster, commit, ids } = await withRunningJob();
  const starts = () => text(cluster.state.get(bytes('kvd/queue/q/begun'))?.value ?? bytes(''));
  await commit(waitFor('a'), suspend(), op.put('kvd/queue/q/limit', '{"jobs":1,"perMs":60000}'));
  await commit(
    op.enqueue('q', null, { id: 'first' }),
    op.enqueue('q', null, { id: 'held', priority: 5 }),
    op.enqueue('q', null, { id: 'urgent', priority: 9 }),
  );
  const before = starts();
  await commit(op.signal('q', 'p', 'go'));
  t.same(ids('running').toSorted(), ['p', 'urgent']);
  t.equal(starts(), before);
});

test('a job resumes on the worker that has its handler, which gets only the waits that have ended', async (t) => {
  const { cluster, commit, job, addCurrentWorker, jobsOf } = await withRunningJob();
  const claim = job('p')?.claim;
  await commit(op.enqueue('q', null, { id: 'other' }), waitFor('a'), waitFor('b', 'never'), suspend());
  await addCurrentWorker('idle');
  await cluster.reload();
  await commit(op.signal('q', 'p', 'go', 7));
  t.same(jobsOf('idle'), []);
  const notes = notesOf(jobsOf('w').find(({ id }) => id === 'p'));
  t.match(notes, { resumes: claim, waitsOmitted: true, endedWaits: { a: { value: 7 } } });
  t.same(Object.keys(notes.endedWaits), ['a']);
});

test('another worker replays the job if the one that has its handler is busy', async (t) => {
  const { commit, addCurrentWorker, jobsOf } = await withRunningJob(1);
  await commit(op.enqueue('q', null, { id: 'other' }), waitFor('a'), suspend());
  await addCurrentWorker('idle');
  await commit(op.signal('q', 'p', 'go', 7));
  const notes = notesOf(jobsOf('idle')[0]);
  t.equal(notes.resumes, undefined);
  t.match(notes, { waits: { a: { value: 7 } } });
});

test('the worker of a running job is told which waits have ended, and cannot suspend it before', async (t) => {
  const { commit, job, wait, addCurrentWorker, jobsOf } = await withRunningJob(0);
  await addCurrentWorker('current');
  await commit(waitFor('a'), waitFor('b', 'never'));
  await commit(op.signal('q', 'p', 'go', 7));
  t.match(notesOf(jobsOf('current', job('p')?.claim)[0]), { endedWaits: { a: { value: 7 } } });
  t.match(await commit(suspend()), [{ state: 'running' }]);
  t.match(await commit(suspend(wait('p', 'a')?.sequence)), [{ state: 'suspended' }]);
});

test('a suspension with a deadline ends without a wait, also after a restart', async (t) => {
  const { cluster, commit, job, advance } = await withRunningJob();
  await commit(waitFor('a'), suspend(0, 100));
  await cluster.reload();
  await advance(99);
  t.match(job('p'), { state: 'suspended' });
  await advance(1);
  t.match(job('p'), { state: 'running', attempt: 1 });
});

test('signals of different names are received in the order in which they were sent', async (t) => {
  const { commit, wait } = await withRunningJob();
  await commit(op.signal('q', 'p', 'reject'), op.signal('q', 'p', 'approve'));
  await commit(waitFor('a', 'approve'), waitFor('r', 'reject'));
  t.ok(Number(wait('p', 'r')?.sequence) < Number(wait('p', 'a')?.sequence));
});

test('a withdrawn wait gives its signal back, and keeps its deadline', async (t) => {
  const { cluster, commit, wait } = await withRunningJob();
  await commit(op.signal('q', 'p', 'go', 1), op.signal('q', 'p', 'go', 2), waitFor('a', 'go', 100));
  const untilMs = wait('p', 'a')?.untilMs;
  await commit(withdraw('a'));
  cluster.wallMs += 50;
  await commit(waitFor('a', 'go', 100));
  t.match(wait('p', 'a'), { value: 1, untilMs });
});

test('a deadline precedes a child that ends after it, even if its timer has not fired', async (t) => {
  const { cluster, commit, wait, ids } = await withRunningJob();
  await commit(callChild(), op.wait(waitOf('p', 'deadline'), { timeoutMs: 100 }));
  cluster.wallMs += 101;
  await commit(op.complete('children', ids('running', 'children')[0] as string));
  t.ok(Number(wait('p', 'deadline')?.sequence) < Number(wait('p', 'call')?.sequence));
});

test('a moved wait follows all others, and keeps its outcome and its times', async (t) => {
  const { cluster, commit, wait } = await withRunningJob();
  await commit(op.signal('q', 'p', 'go', { sequence: 1 }), op.signal('q', 'p', 'go', 2));
  await commit(waitFor('a'), waitFor('b'), waitFor('pending'));
  const before = wait('p', 'a');
  cluster.wallMs += 50;
  const results = await commit(
    move('a'),
    move('a'),
    move('pending'),
    move('missing'),
    move('b', { claim: 1 }),
  );
  t.match(
    results,
    [true, false, false, false, false].map((moved) => ({ moved })),
  );
  t.ok(Number(wait('p', 'b')?.sequence) < Number(wait('p', 'a')?.sequence));
  t.strictSame({ ...wait('p', 'a'), sequence: 0 }, { ...before, sequence: 0 });
});

test('a wait that is moved ahead names its successor until it is moved again', async (t) => {
  const { commit, wait, ids } = await withRunningJob();
  await commit(op.signal('q', 'p', 'go', 1), waitFor('a'), callChild());
  await commit(op.complete('children', ids('running', 'children')[0] as string));
  for (const before of [7, 8]) {
    t.match(await commit(move('a', { before }), move('call', { before })), [
      { moved: true },
      { moved: false },
    ]);
    t.match(wait('p', 'a'), { before, outcome: 'signal', value: 1 });
  }
  await commit(move('a'));
  t.equal(wait('p', 'a')?.before, undefined);
});

test('a worker whose quota is full can move a wait', async (t) => {
  const { cluster, commit } = await withRunningJob();
  await cluster.as('root', {
    type: 'token-create',
    origin: NO_ORIGIN,
    name: 'worker',
    token: tokenIdOf('worker'),
    rights: {
      admin: false,
      grants: [{ access: 'write', prefix: bytes('kvd/queue/q/') }],
      endsMs: 0,
      rate: 0,
    },
    quota: { maxKeys: null, maxBytes: 1, rateBytes: null },
  });
  await commit(op.signal('q', 'p', 'go', 1), waitFor('a'));
  t.match(await cluster.as('worker', txn(move('a'))), { results: [{ moved: true }] });
});

test('a transaction stops moving waits after 1 MiB', async (t) => {
  const { commit } = await withRunningJob();
  for (const name of ['a', 'b', 'c'])
    await commit(op.signal('q', 'p', 'go', 'x'.repeat(600_000)), waitFor(name));
  t.match(await commit(move('a'), move('b'), move('c')), [
    { moved: true },
    { moved: true },
    { moved: false },
  ]);
});

test('a job is not suspended in the transaction that withdraws its last pending wait', async (t) => {
  const { commit, job } = await withRunningJob();
  await commit(waitFor('a'));
  await commit(withdraw('a'), suspend());
  t.match(job('p'), { state: 'running' });
});

test('a call whose id was taken is not withdrawn', async (t) => {
  const { commit } = await withRunningJob();
  await commit(op.call(waitOf('p', 'call'), op.enqueue('q', null, { id: 'p' })));
  t.match(await commit(withdraw('call')), [{ withdrawn: false }]);
});

test('a request to cancel resumes the job, and cannot follow a suspension in one transaction', async (t) => {
  const { commit, job, wait } = await withRunningJob();
  t.match(await commit(waitFor('a'), suspend(), op.requestCancel('q', 'p')), [{ code: 'KVD_BAD_REQUEST' }]);
  await commit(waitFor('a'), suspend());
  await commit(op.requestCancel('q', 'p'));
  t.match(job('p'), { state: 'running' });
  t.match(wait('p', CANCEL_REQUEST), { outcome: 'canceled' });
});

test('a repeated request to cancel and a refused suspension claim no revision', async (t) => {
  const { cluster } = await withRunningJob();
  const revisionOf = async (operation: TxnOperation) =>
    createdRevisionOf(await cluster.as('root', txn(operation)));
  t.equal(await revisionOf(op.requestCancel('q', 'p')), cluster.state.revision);
  t.equal(await revisionOf(op.requestCancel('q', 'p')), 0);
  t.equal(await revisionOf(suspend()), 0);
});

test('a successor inherits unread signals and a request to cancel', async (t) => {
  const { commit, wait } = await withRunningJob();
  await commit(op.signal('q', 'p', 'go', 7), op.requestCancel('q', 'p'));
  await commit(op.complete('q', 'p'), op.enqueue('q', null, { id: 'p' }));
  await commit(waitFor('a'));
  t.match([wait('p', 'a'), wait('p', CANCEL_REQUEST)], [{ value: 7 }, { outcome: 'canceled' }]);
});

test('unread signals prevent a completion on request, and are otherwise reported', async (t) => {
  const { commit, job } = await withRunningJob();
  await commit(op.signal('q', 'p', 'go'));
  t.match(await commit(op.complete('q', 'p', { ifSignalsRead: true })), [{ message: /has unread signals/ }]);
  t.match(await commit(op.complete('q', 'p')), [{ state: 'done', unreadSignals: 1 }]);
  t.match(notesOf(job('p')), { unreadSignals: 1 });
});

test('a step that resets the attempts can share a transaction with a failure', async (t) => {
  const { commit, job, advance } = await withRunningJob();
  const fail = attemptEnd.fail(attemptOf('p'), 'error', false);
  const step = (name: string, resetsAttempts: boolean) =>
    recordStepOperation(attemptOf('p'), { name, result: '1' }, { resetsAttempts });
  for (let attempt = 1; attempt < 3; attempt += 1) {
    await commit(fail);
    await advance(10_000);
  }
  await commit(step('a', false), step('b', true), fail);
  t.match(job('p'), { state: 'delayed', attempt: 1 });
});

test('a reopened call retries its child, unless the data has changed', async (t) => {
  const { commit, ids, wait } = await withRunningJob();
  await commit(callChild());
  const [id = ''] = ids('running', 'children');
  const failAndReopen = async () => {
    await commit(attemptEnd.fail(attemptOf(id, 'children'), 'error', true, '{"name":"TypeError"}'));
    t.match(wait('p', 'call'), { outcome: 'failed', cause: '{"name":"TypeError"}' });
    await commit(withdraw('call', true));
  };
  await failAndReopen();
  await commit(callChild());
  t.same(ids('running', 'children'), [id]);
  await failAndReopen();
  await commit(callChild(2));
  t.same(ids('failed', 'children'), [id]);
  t.equal(ids('running', 'children').length, 1);
});

test('a cause that is not JSON cannot hide the sequence of a wait', async (t) => {
  const { commit, ids } = await withRunningJob();
  await commit(callChild(), waitFor('a'));
  const child = attemptOf(ids('running', 'children')[0] ?? '', 'children');
  await commit(attemptEnd.fail(child, 'error', true, '\0'.repeat(ERROR_CAUSE_BYTES_MAX)));
  t.match(await commit(suspend()), [{ state: 'running' }]);
});

test("erasing a child leaves its parent's wait in its place in the history", async (t) => {
  const { cluster, commit, ids, wait } = await withRunningJob();
  await commit(callChild());
  const [id = ''] = ids('running', 'children');
  await commit(op.complete('children', id, { result: 'secret' }));
  const { endMs, sequence } = wait('p', 'call') ?? {};
  cluster.wallMs += 50;
  await cluster.as('root', {
    type: 'erase',
    origin: NO_ORIGIN,
    target: { type: 'job', queue: 'children', id },
  });
  t.same(wait('p', 'call'), { endMs, outcome: 'canceled', sequence });
});

test('a grandchild is refused if its ancestors occupy all slots of its group', async (t) => {
  const { commit } = await withRunningJob();
  const grandchild = op.call(waitOf('child', 'call', 'children'), op.enqueue('q', null, { group: 'g' }));
  await commit(op.enqueue('q', null, { id: 'root', group: 'g' }));
  await commit(op.call(waitOf('root', 'call'), op.enqueue('children', null, { id: 'child' })));
  t.match(await commit(grandchild), [{ code: 'KVD_BAD_REQUEST' }]);
  await commit(op.put('kvd/queue/q/concurrency', '{"perGroup":2}'));
  t.match(await commit(grandchild), [{ added: true }]);
});

test('cluster version 7 writes none of the new keys and fields', async (t) => {
  const { cluster, commit, wait, jobKeys } = await withRunningJob(10, versionOf('workflows'));
  await commit(waitFor('a'), moveJob('q', 'p', 'suspended'), op.put('kvd/queue/q/paused', ''));
  await commit(op.signal('q', 'p', 'go', 1), op.signal('q', 'p', 'go', 2));
  const { wallMs } = cluster;
  t.same(wait('p', 'a'), { endMs: wallMs, outcome: 'signal', sinceMs: wallMs, signal: 'go', value: 1 });
  t.same(
    (await jobKeys()).filter((key) => /resume|signal/.test(key)),
    ['q/signal/p/go/0000000000000002'],
  );
});
