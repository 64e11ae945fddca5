/** Transactions, leases and outcome queries in the state machine. */
import { type Command, type CommandResult, LEASE_KEYS_MAX, type TxnOperation } from '@kvd/store-protocol';
import { test } from 'tap';
import { one, smallState } from '../fresh-store.js';
import { bytes, call, flush, keyed, put, run, text } from '../helpers.js';
import { history, lines, NO_ORIGIN, putOp, txn } from '../history/history-fixture.js';

const getOp = (key: string): TxnOperation => ({ type: 'get', key: bytes(key) });
const addOp = (key: string, delta: bigint): TxnOperation => ({ type: 'add', key: bytes(key), delta });

test('a transaction evaluates compares, runs one branch, returns results, and is atomic', async (t) => {
  const state = smallState();
  await run(state, [put('a', '1'), put('n', '41')]);
  t.strictSame(
    await one(
      state,
      txn(
        [
          { key: bytes('a'), target: 'value', comparison: '=', value: bytes('1') },
          { key: bytes('a'), target: 'version', comparison: '<', number: 2 },
          { key: bytes('nobody'), target: 'create-revision', comparison: '=', number: 0 },
          { key: bytes('nobody'), target: 'value', comparison: '!=', value: bytes('') },
        ],
        [
          putOp('a', '2'),
          getOp('a'),
          addOp('n', 1n),
          addOp('fresh', -5n),
          { type: 'delete', key: bytes('x') },
        ],
      ),
    ),
    {
      type: 'txn',
      revision: 3,
      succeeded: true,
      results: [
        { type: 'put' },
        {
          type: 'entry',
          entry: {
            key: Buffer.from('a'),
            value: Buffer.from('2'),
            createRevision: 1,
            modRevision: 3,
            version: 2,
            lease: 0,
          },
        },
        { type: 'added', value: 42n },
        { type: 'added', value: -5n },
        { type: 'deleted', deleted: 0 },
      ],
    },
  );
  const { revision } = state;
  const refused = await one(state, txn([], [putOp('b', '1'), addOp('a', 2n ** 63n - 1n)]));
  t.match(refused, { type: 'error', code: 'KVD_NOT_AN_INTEGER' });
  t.equal(state.get(bytes('b')), null, 'nothing in it was applied');
  t.match(await one(state, txn([], [putOp('b', '1', 77)])), { code: 'KVD_LEASE_NOT_FOUND' });
  t.equal(state.revision, revision);
  t.match(await one(state, txn([{ key: bytes('a'), target: 'exists', exists: false }], [], [getOp('n')])), {
    succeeded: false,
    revision,
    results: [{ type: 'entry' }],
  });
  const twice = await one(state, txn([], [putOp('c', '1')]));
  t.match(twice, { type: 'txn', revision: revision + 1 });
});

test('a retried transaction gets the original response, whatever has changed since', async (t) => {
  const state = smallState();
  const opened = await one(state, { type: 'open-session', principal: 'ward 3' });
  if (opened.type !== 'session') throw new Error('no session');
  const origin = { session: opened.session, sequence: 1, lowestUnanswered: 1 };
  const create: Command = {
    type: 'txn',
    origin,
    compares: [{ key: bytes('k'), target: 'exists', exists: true }],
    success: [putOp('k', 'changed')],
    failure: [getOp('k'), getOp('big')],
  };
  await run(state, [put('big', 'x'.repeat(10_000))]);
  const first = await one(state, create);
  t.match(first, { succeeded: false });
  await run(state, [put('k', 'now it is there')]);
  await flush(state);
  await call<void>((done) => state.reload(done));
  t.same(await one(state, create), first, 'a large result survives flush and reload');
  t.equal(text(state.get(bytes('k'))?.value ?? bytes('')), 'now it is there');
  await one(state, put('z', '1', { ...origin, sequence: 2, lowestUnanswered: 2 }));
  await flush(state);
  await call<void>((done) => state.scrub(done));
  const [last] = (await history(state, 'z', '', 1)).flatMap(({ revisions }) => revisions);
  t.match(last?.note, { session: opened.session, sequence: 2, principal: 'ward 3' });
});

test('a lease expires at its deadline, and all its keys are deleted in one revision', async (t) => {
  const state = smallState();
  const granted = await one(state, { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 1_000 }, 500);
  if (granted.type !== 'lease') throw new Error('no lease');
  const { lease } = granted;
  await one(state, txn([], [putOp('b', '1', lease), putOp('a', '2', lease), putOp('c', '3', lease)]), 600);
  await one(state, put('c', 'taken out of it'), 700);
  t.same(state.dueLeases(1_499, 10), []);
  t.same(state.dueLeases(1_500, 10), [lease]);
  await one(state, { type: 'expire-leases', leases: [lease] }, 1_499);
  t.ok(state.get(bytes('a')), 'apply checks that it is due');
  t.same(await one(state, { type: 'lease-keep-alive', lease }, 1_499), {
    type: 'lease',
    lease,
    ttlMs: 1_000,
  });
  await flush(state);
  await call<void>((done) => state.reload(done));
  await one(state, { type: 'expire-leases', leases: [lease] }, 2_498);
  t.ok(state.get(bytes('a')), 'it was kept alive');
  t.match(state.leases({ type: 'leases', timeoutMs: 1, consistency: 'stale', lease, after: 0 }), {
    leases: [{ lease, ttlMs: 1_000, remainingMs: 1, keys: [bytes('a'), bytes('b')] }],
  });
  const before = state.revision;
  await one(state, { type: 'expire-leases', leases: [lease] }, 2_499);
  t.equal(state.revision, before + 1);
  const ended = await history(state, '', '', before + 1);
  t.same(lines(ended), [`${before + 1} a - 2`, `${before + 1} b - 1`]);
  t.match(ended[0]?.revisions[0]?.note, { reason: `lease ${lease} expired` });
  t.equal(text(state.get(bytes('c'))?.value ?? bytes('')), 'taken out of it');
  t.match(await one(state, { type: 'lease-keep-alive', lease }, 2_499), { code: 'KVD_LEASE_NOT_FOUND' });
  t.match(await one(state, { type: 'lease-revoke', origin: NO_ORIGIN, lease }), {
    code: 'KVD_LEASE_NOT_FOUND',
  });
  await flush(state);
  await call<void>((done) => state.scrub(done));
  await call<void>((done) => state.reload(done));
  t.same(state.dueLeases(1e9, 10), []);
});

test('a lease accepts no more keys than can be deleted at once', async (t) => {
  const state = smallState();
  const granted = await one(state, { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 1_000 });
  const lease = granted.type === 'lease' ? granted.lease : 0;
  for (let first = 0; first < LEASE_KEYS_MAX; first += 1_000)
    await one(
      state,
      txn(
        [],
        Array.from({ length: 1_000 }, (_, i) => putOp(`k${first + i}`, '', lease)),
      ),
    ); // prettier-ignore
  t.match(await one(state, txn([], [putOp('one more', '', lease)])), { code: 'KVD_TOO_LARGE' });
  t.match(await one(state, txn([], [putOp('k1', 'again', lease)])), { type: 'txn' });
  t.match(await one(state, { type: 'lease-revoke', origin: NO_ORIGIN, lease }), { deleted: LEASE_KEYS_MAX });
});

test('an operation that was not yet applied when its outcome was queried is fenced and never applied', async (t) => {
  const state = smallState();
  const opened = await one(state, { type: 'open-session' });
  const session = opened.type === 'session' ? opened.session : 0;
  const outcome = (sequence: number): Promise<CommandResult> =>
    one(state, { type: 'outcome', session, sequence });
  await one(state, put('a', '1', { session, sequence: 1, lowestUnanswered: 1 }));
  t.same(await outcome(1), {
    type: 'outcome',
    outcome: { status: 'applied', result: { type: 'put', revision: 1 } },
  });
  t.same(await outcome(2), { type: 'outcome', outcome: { status: 'never' } });
  await flush(state);
  await call<void>((done) => state.reload(done));
  const late = await one(state, put('a', '2', { session, sequence: 2, lowestUnanswered: 1 }));
  t.match(late, { type: 'error', code: 'KVD_FENCED' });
  t.same(await outcome(2), { type: 'outcome', outcome: { status: 'never' } });
  await one(state, put('a', '3', { session, sequence: 3, lowestUnanswered: 3 }));
  t.same(await outcome(1), { type: 'outcome', outcome: { status: 'answered' } });
  t.match(await one(state, put('a', '2', { session, sequence: 2, lowestUnanswered: 2 })), {
    code: 'KVD_SEQUENCE_FORGOTTEN',
  });
  await one(state, { type: 'close-session', session });
  t.same(await outcome(9), { type: 'outcome', outcome: { status: 'forgotten' } });

  await one(state, keyed('order 1', put('b', '1')));
  t.match(await one(state, { type: 'keyed-outcome', idempotencyKey: bytes('order 1') }), {
    outcome: { status: 'applied', result: { type: 'put' } },
  });
  t.match(await one(state, { type: 'keyed-outcome', idempotencyKey: bytes('order 2') }), {
    outcome: { status: 'never' },
  });
  await flush(state);
  await call<void>((done) => state.reload(done));
  t.match(await one(state, keyed('order 2', put('b', '2'))), { code: 'KVD_FENCED' });
  await call<void>((done) => state.scrub(done));
});
