/** A child that has ended stays linked to its parent while a retry may need it (WORKFLOWS.md, J15). */
import {
  attemptEnd,
  CANCEL_REQUEST,
  JOB_WAITS_MAX,
  op,
  type TxnOperation,
  versionOf,
} from '@kvd/store-protocol';
import { test } from 'tap';
import { text } from '../helpers.js';
import { startQueues, waitOf } from './workflow-fixture.js';

const HOUR_MS = 3_600_000;
const CALL_RECORD = 'kvd/queue/q/wait/p/kvd:calls/children';
const attemptOf = (queue: string, id: string) => ({ queue, id, claim: 0, required: true, byWorker: true });
const [parent, child] = [attemptOf('q', 'p'), attemptOf('children', 'c')];
const callWith = (data: unknown): TxnOperation =>
  op.call(waitOf('p', 'w'), op.enqueue('children', data, { id: 'c', keepFailedMs: 1_000, keepMs: 1_000 }));
const reopen: TxnOperation = { type: 'withdraw-wait', wait: waitOf('p', 'w'), signal: null, reopens: true };
const fails = attemptEnd.fail(child, 'down', true);
const completes = attemptEnd.complete(child, '"booked"');
const completion = attemptEnd.complete(parent, '1');
const retry = op.retry('children', 'c');
/** What a retry with `from` does. */
const goesBack = [attemptEnd.fail(parent, 'down', true), reopen, op.retry('q', 'p')];

async function after(operations: readonly TxnOperation[], version = versionOf('retained-children')) {
  const queues = await startQueues(10, version);
  for (const operation of [
    op.enqueue('q', null, { id: 'p' }),
    op.put(CALL_RECORD, '{"withdrawn":{"sinceMs":0}}'),
    callWith(1),
    ...operations,
  ])
    await queues.commit(operation);
  return { ...queues, child: () => queues.job('c', 'children') };
}

for (const [state, operations] of [
  ['failed', [fails]],
  ['done', [fails, retry, completes]],
] as const)
  for (const [how, end] of [
    ['completes', completion],
    ['is deleted', op.cancel('q', 'p')],
  ] as const)
    test(`a child that has failed and is now ${state} is kept through a restart, until its parent ${how}`, async (t) => {
      const { cluster, commit, advance, child } = await after(operations);
      await cluster.reload();
      await advance(HOUR_MS);
      t.equal(child()?.state, state);
      t.match(await commit(op.enqueue('children', 2, { id: 'c' })), [{ added: false }]);
      await commit(end);
      await advance(0);
      t.equal(child(), undefined);
    });

test('a parent with more waits than the limit lets go of its child without a restart', async (t) => {
  const { commit, advance, child } = await after([fails]);
  const ended = (number: number): TxnOperation =>
    op.put(`kvd/queue/q/wait/p/a${number}`, '{"endMs":1,"outcome":"timeout","sinceMs":1}');
  for (let first = 0; first < JOB_WAITS_MAX; first += 500)
    await commit(...Array.from({ length: 500 }, (_, index) => ended(first + index)));
  await commit(completion);
  await advance(2_000);
  t.equal(child(), undefined);
});

const callOther = op.call(waitOf('p', 'w'), op.enqueue('children', 2, { id: 'other' }));
for (const [how, isCanceled, ends] of [
  ['is deleted', true, [op.cancel('q', 'p')]],
  ['is canceled and completes', true, [op.requestCancel('q', 'p'), completion]],
  ['replaces it', true, [...goesBack, callOther]],
  ['completes without repeating the call', true, [reopen, completion]],
  ['completes', false, [completion]],
  ['completes without a result', false, [attemptEnd.complete(parent, '')]],
] as const)
  test(`a failed child ${isCanceled ? 'counts' : 'does not count'} as canceled if its parent ${how}`, async (t) => {
    const { jobKeys, child } = await after([fails, ...ends]);
    t.equal(child()?.state, 'failed');
    t.equal((await jobKeys()).includes(`children/wait/c/${CANCEL_REQUEST}`), isCanceled);
  });

test('the child of a parent that is not structured expires', async (t) => {
  const timeoutRecord = op.put('kvd/queue/q/wait/p/kvd:calls/0', '{"withdrawn":{"sinceMs":0}}');
  const { advance, child } = await after([op.delete(CALL_RECORD), timeoutRecord, fails]);
  await advance(HOUR_MS);
  t.equal(child(), undefined);
});

test('the retry of the parent receives the result of the repaired child', async (t) => {
  const { commit, advance, wait } = await after([fails, retry, completes]);
  await advance(HOUR_MS);
  await commit(reopen);
  await commit(callWith(1));
  t.match(wait('p', 'w'), { outcome: 'done', value: 'booked' });
});

test('a child that is being repaired has no parent, and outlives it', async (t) => {
  const { commit, child } = await after([fails, retry]);
  t.notMatch(text(child()?.notes ?? new Uint8Array()), /parent/);
  await commit(op.cancel('q', 'p'));
  t.equal(child()?.state, 'running');
});

test('a repeated call replaces its own child once that has ended, but no other job', async (t) => {
  const dataAfter = async (...operations: TxnOperation[]): Promise<unknown> => {
    const { child, wait } = await after(operations);
    return wait('p', 'w')?.outcome ?? text(child()?.record ?? new Uint8Array()).slice(0, 9);
  };
  t.equal(await dataAfter(fails, ...goesBack, callWith(2)), '{"data":2');
  t.equal(await dataAfter(completes, reopen, callWith(1)), '{"data":1');
  t.equal(await dataAfter(fails, retry, ...goesBack, callWith(2)), 'duplicate');
  const stranger = [op.cancel('children', 'c'), op.enqueue('children', 3, { id: 'c' }), fails];
  t.equal(await dataAfter(fails, ...stranger, reopen, callWith(2)), 'duplicate');
});

test('a call that a worker has reopened keeps its child, whatever its data and id, also after a restart', async (t) => {
  for (const call of [callWith(2), callOther]) {
    const { cluster, commit, wait, child } = await after([fails, reopen]);
    await cluster.reload();
    await commit(call);
    t.match([wait('p', 'w')?.child, child()?.state], [{ id: 'c' }, 'running']);
    t.match(text(child()?.record ?? new Uint8Array()), '{"data":1');
  }
});

test('at cluster version 10, other data needs a new child', async (t) => {
  const { wait } = await after([fails, reopen, callOther], versionOf('final-cancellation'));
  t.match(wait('p', 'w')?.child, { id: 'other' });
});

test('a later call of the parent takes the id of its failed child once keepFailedMs has passed', async (t) => {
  const { commit, advance, wait, child } = await after([fails]);
  const callAs = (name: string) => commit(op.call(waitOf('p', name), op.enqueue('children', 2, { id: 'c' })));
  await callAs('early');
  t.equal(wait('p', 'early')?.outcome, 'duplicate');
  await advance(2_000);
  await callAs('late');
  t.equal(child()?.state, 'running');
});

test('a call does not revive a child that was canceled after the parent had seen it fail', async (t) => {
  const { commit, wait, child } = await after([fails, retry, op.requestCancel('children', 'c'), fails]);
  for (const operation of [reopen, callWith(1)]) await commit(operation);
  t.match(wait('p', 'w'), { outcome: 'failed', canceledBy: 'client' });
  for (const operation of [reopen, callWith(1)]) await commit(operation);
  t.equal(child()?.state, 'running');
});

test('at cluster version 10, a link that claims to have ended is an ordinary one', async (t) => {
  const link = op.put('kvd/queue/children/parent/c', '{"queue":"q","id":"p","name":"w","outcome":"failed"}');
  const { child } = await after([fails, retry, link], versionOf('final-cancellation'));
  t.equal(child(), undefined);
});
