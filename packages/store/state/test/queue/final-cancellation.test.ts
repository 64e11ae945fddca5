/** A final request to cancel ends the attempts of a job that has nothing to undo, and a retry lifts a request (JOBS.md, J12 and J14). */
import {
  attemptEnd,
  CANCEL_REQUEST,
  op,
  recordStepOperation,
  type TxnOperation,
  versionOf,
} from '@kvd/store-protocol';
import { test } from 'tap';
import { text } from '../helpers.js';
import { startQueues } from './workflow-fixture.js';

const attempt = { queue: 'q', id: 'p', claim: 0, required: true, byWorker: true };
const request = op.requestCancel('q', 'p');
const finalRequest: TxnOperation = { ...request, isFinal: true };
const failure = attemptEnd.fail(attempt, 'down', false);
const step = recordStepOperation(attempt, { name: 'reserve', result: '1' });

async function after(operations: readonly TxnOperation[], version = versionOf('final-cancellation')) {
  const queues = await startQueues(10, version);
  await queues.commit(
    op.put('kvd/queue/q/worker/w', JSON.stringify({ room: 1, version }), { keepLease: true }),
  );
  await queues.commit(op.enqueue('q', null, { id: 'p', attempts: 5, attemptTimeoutMs: 1_000 }));
  for (const operation of operations) await queues.commit(operation);
  return { ...queues, state: () => queues.job('p')?.state };
}

test('a failed attempt is the last, unless the request is an ordinary one or the job has a history', async (t) => {
  t.equal((await after([finalRequest, failure])).state(), 'failed');
  t.equal((await after([request, finalRequest, request, failure])).state(), 'failed');
  t.equal((await after([request, failure])).state(), 'delayed');
  t.equal((await after([step, finalRequest, failure])).state(), 'delayed');
});

test('so is an attempt that times out, also after a restart', async (t) => {
  const { cluster, advance, state } = await after([finalRequest]);
  await cluster.reload();
  await advance(1_000);
  t.equal(state(), 'failed');
});

test('a retry forgets the request of a job without a history', async (t) => {
  const { wait, state } = await after([finalRequest, failure, op.retry('q', 'p'), failure]);
  t.same([state(), wait('p', CANCEL_REQUEST)], ['delayed', null]);
});

test('a retry leaves the request in its place in a history, and it is no longer final', async (t) => {
  const { commit, wait } = await after([step, finalRequest, attemptEnd.fail(attempt, 'canceled', true)]);
  const { final, ...others } = wait('p', CANCEL_REQUEST) ?? {};
  await commit(op.retry('q', 'p'));
  t.strictSame([final, wait('p', CANCEL_REQUEST)], [true, others]);
});

test('at cluster version 9, a record that claims to be final has no effect', async (t) => {
  const record = op.put(
    `kvd/queue/q/wait/p/${CANCEL_REQUEST}`,
    '{"endMs":1,"outcome":"canceled","final":true}',
  );
  t.equal((await after([record, failure], versionOf('log-ordered-signals'))).state(), 'delayed');
});

test('a listing says which jobs were asked to cancel', async (t) => {
  const { page } = await after([finalRequest, failure]);
  t.same(
    page({ of: 'failed' }).jobs.map(({ notes }) => text(notes)),
    ['{"cancelRequested":true}'],
  );
});

const TRACKED = versionOf('tracked-cancellation');

test('from cluster version 11 on, a release after a final request skips its delay once', async (t) => {
  const release = attemptEnd.release(attempt, 60_000);
  t.equal((await after([finalRequest, release])).state(), 'delayed');
  t.equal((await after([finalRequest, release], TRACKED)).state(), 'running');
  t.equal((await after([request, release], TRACKED)).state(), 'delayed');
  t.equal((await after([step, finalRequest, release], TRACKED)).state(), 'running');
  t.equal((await after([step, finalRequest, release, release], TRACKED)).state(), 'delayed');
});

test('from cluster version 11 on, a release marks the request as idle, unless an attempt has failed', async (t) => {
  const release = attemptEnd.release(attempt, 60_000);
  const isIdleAfter = async (operations: TxnOperation[], version?: number): Promise<boolean> =>
    (await after(operations, version)).wait('p', CANCEL_REQUEST)?.idle === true;
  t.equal(await isIdleAfter([request], TRACKED), false);
  t.equal(await isIdleAfter([request, release], TRACKED), true);
  t.equal(await isIdleAfter([request, failure, op.runNow('q', 'p'), release], TRACKED), false);
  t.equal(await isIdleAfter([request, release]), false);
});

test('a worker can remove a request only between a retry and the next request', async (t) => {
  const wait = { queue: 'q', id: 'p', claim: 0, name: CANCEL_REQUEST };
  const reopen: TxnOperation = { type: 'withdraw-wait', wait, signal: null, reopens: true };
  const revival = [step, request, attemptEnd.fail(attempt, 'canceled', true), op.retry('q', 'p')];
  const isCanceledAfter = async (...operations: TxnOperation[]): Promise<boolean> =>
    (await after([...operations, reopen], TRACKED)).wait('p', CANCEL_REQUEST) !== null;
  t.equal(await isCanceledAfter(step, request), true);
  t.equal(await isCanceledAfter(...revival), false);
  t.equal(await isCanceledAfter(...revival, request), true);
  t.equal(await isCanceledAfter(...revival, finalRequest), true);
});

test('a final request marks a job that has failed, until its retry', async (t) => {
  const { commit, wait } = await after([step, attemptEnd.fail(attempt, 'down', true), finalRequest], TRACKED);
  t.match(wait('p', CANCEL_REQUEST), { final: true });
  await commit(op.retry('q', 'p'));
  t.equal(wait('p', CANCEL_REQUEST), null);
});

const REPAIR = versionOf('repair-rules');
const lastFailure = attemptEnd.fail(attempt, 'down', true);

test('from cluster version 12 on, a retry leaves a request in force', async (t) => {
  t.match((await after([step, request, lastFailure, op.retry('q', 'p')], REPAIR)).wait('p', CANCEL_REQUEST), {
    direct: true,
  });
  t.match((await after([finalRequest, failure, op.retry('q', 'p')], REPAIR)).wait('p', CANCEL_REQUEST), {
    final: true,
  });
});

test('from cluster version 12 on, the first direct request requeues a failed job that has a history', async (t) => {
  const optional = op.requestCancel('q', 'p', { required: false });
  t.equal((await after([step, lastFailure, optional], TRACKED)).state(), 'failed');
  t.equal((await after([step, lastFailure, request], REPAIR)).state(), 'running');
  t.equal((await after([step, lastFailure, finalRequest], REPAIR)).state(), 'failed');
  t.equal((await after([step, lastFailure, request, lastFailure, request], REPAIR)).state(), 'failed');
  t.equal((await after([lastFailure, request], REPAIR)).state(), 'failed');
});
