/** Sessions and idempotency keys: stored results, their expiry, and the limits on their memory. */
import {
  type Command,
  type CommandResult,
  encodeCommand,
  IDEMPOTENCY_TTL_MS,
  SESSION_IN_FLIGHT_MAX,
  SESSION_TTL_MS,
} from '@kvd/store-protocol';
import { test } from 'tap';
import { ACTIVITY_GRANULARITY_MS } from '../../src/session/session-table.js';
import { one, smallState } from '../fresh-store.js';
import { bytes, call, delRange, flush, keyed, put, run } from '../helpers.js';
import { openSession } from '../kv-state-fixture.js';

test('a session expires by cluster time and never early, also after a reload', async (t) => {
  const state = smallState();
  const idle = await openSession(state, 1_000);
  const busy = await openSession(state, 1_000);
  t.same(await one(state, { type: 'keep-alive', session: busy }, SESSION_TTL_MS), { type: 'done' });
  await flush(state);
  await call<void>((done) => state.reload(done));
  t.same(await one(state, { type: 'keep-alive', session: busy }, 1_000 + SESSION_TTL_MS), { type: 'done' });
  t.same(
    await one(
      state,
      put('a', '1', { session: idle, sequence: 1, lowestUnanswered: 1 }),
      900 + SESSION_TTL_MS,
    ),
    {
      type: 'put',
      revision: 1,
    },
  );
  t.equal(state.clusterMs, 1_000 + SESSION_TTL_MS, 'cluster time does not go back');
  const later = 1_000 + 2 * SESSION_TTL_MS + ACTIVITY_GRANULARITY_MS;
  t.match(await one(state, { type: 'keep-alive', session: idle }, later), { code: 'KVD_SESSION_EXPIRED' });
  t.match(await one(state, { type: 'keep-alive', session: busy }, later), { code: 'KVD_SESSION_EXPIRED' });
});

test('a session that acknowledges no results is rejected before it exhausts memory', async (t) => {
  const state = smallState();
  const session = await openSession(state);
  for (let first = 1; first <= SESSION_IN_FLIGHT_MAX; first += 4096) {
    const commands = Array.from({ length: 4096 }, (_, i) =>
      put('k', 'v', { session, sequence: first + i, lowestUnanswered: 1 }),
    );
    await run(state, commands);
  }
  const sequence = SESSION_IN_FLIGHT_MAX + 1;
  t.match(await one(state, put('k', 'v', { session, sequence, lowestUnanswered: 1 })), {
    code: 'KVD_OVERLOADED',
  });
  t.match(await one(state, put('k', 'v', { session, sequence, lowestUnanswered: sequence })), {
    type: 'put',
  });
});

test('large unacknowledged results cause backpressure only for the client that owns them', async (t) => {
  const state = smallState();
  const [idle, other] = [await openSession(state), await openSession(state)];
  await run(state, [{ ...put('large', ''), value: Buffer.alloc(60_000) } as Command]);
  const readAndPut = (session: number, sequence: number, lowestUnanswered = 1): Command => ({
    type: 'txn',
    origin: { session, sequence, lowestUnanswered },
    compares: [],
    success: [
      { type: 'get', key: bytes('large') },
      { type: 'put', key: bytes('a'), value: bytes(`${sequence}`), lease: 0 },
    ],
    failure: [],
  });
  let sequence = 0;
  let last: CommandResult;
  do last = await one(state, readAndPut(idle, ++sequence));
  while (last.type === 'txn');
  t.match(last, { code: 'KVD_OVERLOADED' });
  t.ok(sequence > 500, `${sequence} large results`);
  t.match(await one(state, put('b', '1', { session: idle, sequence, lowestUnanswered: 1 })), { type: 'put' });
  t.match(await one(state, put('b', '1', { session: other, sequence: 1, lowestUnanswered: 1 })), {
    type: 'put',
  });
  t.match(await one(state, readAndPut(other, 2)), { type: 'txn' });
  await flush(state);
  await call<void>((done) => state.reload(done));
  t.match(
    await one(state, readAndPut(idle, sequence + 1)),
    { code: 'KVD_OVERLOADED' },
    'also after a reload',
  );
  t.match(
    await one(state, readAndPut(idle, 1)),
    { type: 'txn', revision: 2 },
    'an applied command gets its stored answer',
  );
  const origin = { session: idle, sequence: sequence + 1, lowestUnanswered: 10 };
  const nothing: Command = { type: 'txn', origin, compares: [], success: [], failure: [] };
  t.match(await one(state, nothing), { type: 'txn', results: [] }, 'some are acknowledged');
  t.match(await one(state, readAndPut(idle, sequence + 1)), { type: 'txn', results: [{}, {}] });
});

test('an Idempotency-Key returns the same result on retry, conflicts for another command, and is reusable after its TTL', async (t) => {
  const state = smallState();
  t.same(await one(state, keyed('order 1', put('a', '1')), 5), { type: 'put', revision: 1 });
  await flush(state);
  await call<void>((done) => state.reload(done));
  t.same(await one(state, keyed('order 1', put('a', '1')), 6), { type: 'put', revision: 1 });
  t.match(await one(state, keyed('order 1', put('a', '2')), 7), { code: 'KVD_IDEMPOTENCY_CONFLICT' });
  t.same(await one(state, keyed('order 1', put('a', '1')), 4 + IDEMPOTENCY_TTL_MS), {
    type: 'put',
    revision: 1,
  });
  t.same(await one(state, keyed('order 1', put('a', '1')), 5 + IDEMPOTENCY_TTL_MS), {
    type: 'put',
    revision: 2,
  });
  await flush(state);
  await call<void>((done) => state.scrub(done));
});

test('a full table of Idempotency-Keys can be reloaded', async (t) => {
  const state = smallState();
  const value = Buffer.alloc(64 * 1024 - 1_000);
  await run(state, [{ ...put('large', ''), value } as Command]);
  await one(state, keyed('zz, which is read last', put('a', '1')));
  const read = { type: 'get', key: bytes('large') } as const;
  const origin = { session: 0, sequence: 0, lowestUnanswered: 0 };
  const txn: Command = { type: 'txn', origin, compares: [], success: [read], failure: [] };
  let kept = 0;
  for (;;) {
    const results = await run(
      state,
      Array.from({ length: 64 }, (_, i) => keyed(`key ${kept + i}`, txn)),
    );
    kept += results.filter(({ type }) => type === 'txn').length;
    const refused = results.find(({ type }) => type === 'error');
    if (refused === undefined) continue;
    t.match(refused, { code: 'KVD_OVERLOADED' });
    break;
  }
  t.ok(kept > 1_000, `${kept} large results`);
  await flush(state);
  await call<void>((done) => state.scrub(done));
  const before = state.contentHash;
  await call<void>((done) => state.reload(done));
  t.equal(state.contentHash, before);
  t.match(await one(state, keyed('one more', txn)), { code: 'KVD_OVERLOADED' });
  t.match(
    await one(state, keyed('one more', put('b', '1'))),
    { type: 'put' },
    'small results still have room',
  );
});

test('one large session result cannot exhaust memory by being stored under many Idempotency-Keys', async (t) => {
  const state = smallState();
  const session = await openSession(state);
  await run(state, [{ ...put('large', ''), value: Buffer.alloc(60_000) } as Command]);
  const txn: Command = {
    type: 'txn',
    origin: { session, sequence: 1, lowestUnanswered: 1 },
    compares: [],
    success: [
      { type: 'get', key: bytes('large') },
      { type: 'put', key: bytes('a'), value: bytes('1'), lease: 0 },
    ],
    failure: [],
  };
  const about = (key: string): Command => ({ type: 'keyed-outcome', idempotencyKey: bytes(key) });
  const first = await one(state, keyed('0', txn));
  t.match(first, { type: 'txn', revision: 2 });
  for (let i = 1; i <= 1_200; i += 1) await one(state, keyed(`${i}`, txn));
  t.match(await one(state, about('1000')), { outcome: { status: 'applied' } });
  t.match(await one(state, about('1200')), { outcome: { status: 'never' } }, 'no room to keep it');
  t.same(await one(state, keyed('1201', txn)), first, 'but the session has the result');
});

test('an outcome query with an Idempotency-Key is rejected', async (t) => {
  const state = smallState();
  await one(state, keyed('done', put('a', '1')));
  const about = (key: string): Command => ({ type: 'keyed-outcome', idempotencyKey: bytes(key) });
  for (const inner of [about('mine'), about('done'), { type: 'outcome', session: 1, sequence: 1 } as const]) {
    t.match(await one(state, keyed('mine', inner)), { type: 'error', code: 'KVD_BAD_REQUEST' });
    const noted = { type: 'noted', principal: 'p', reason: '', command: encodeCommand(inner) } as const;
    t.match(await one(state, keyed('mine', noted)), { type: 'error', code: 'KVD_BAD_REQUEST' });
  }
  t.match(await one(state, about('done')), { type: 'outcome', outcome: { status: 'applied' } });
  t.match(await one(state, about('mine')), { type: 'outcome', outcome: { status: 'never' } });
  t.match(await one(state, keyed('mine', put('b', '1'))), { code: 'KVD_FENCED' });
  await flush(state);
  await call<void>((done) => state.scrub(done));
  const before = state.contentHash;
  await call<void>((done) => state.reload(done));
  t.equal(state.contentHash, before);
});

test('a retried range deletion gets its stored result, even in a batch with too many other range deletions', async (t) => {
  const state = smallState();
  const session = await openSession(state);
  await one(state, put('x1', ''));
  const retried = delRange('x', 'y', { session, sequence: 1, lowestUnanswered: 1 });
  const first = await one(state, retried);
  const others = Array.from({ length: 20 }, (_, i) =>
    delRange('x', 'y', { session, sequence: 2 + i, lowestUnanswered: 1 }),
  );
  const results = await run(state, [...others, retried]);
  t.match(results[19], { code: 'KVD_OVERLOADED' }, 'as a first attempt it is refused');
  t.same(results[20], first);
});

test('a transaction stops reading when its results become too large', async (t) => {
  const state = smallState();
  await run(state, [{ ...put('large', ''), value: Buffer.alloc(1024 * 1024) } as Command]);
  const get = { type: 'get', key: bytes('large') } as const;
  const never = { type: 'add', key: bytes('large'), delta: 1n } as const;
  const origin = { session: 0, sequence: 0, lowestUnanswered: 0 };
  const txn = { type: 'txn', origin, compares: [], failure: [] } as const;
  t.match(await one(state, { ...txn, success: Array(1000).fill(get) }), { code: 'KVD_TOO_LARGE' });
  t.match(
    await one(state, { ...txn, success: [get, never] }),
    { code: 'KVD_TOO_LARGE' },
    'later operations read nothing',
  );
});

test('an error is not stored under an Idempotency-Key, so the key can be used for another attempt', async (t) => {
  const state = smallState();
  const command = put('a', '1', { session: 77, sequence: 1, lowestUnanswered: 1 });
  t.match(await one(state, keyed('k', command)), { code: 'KVD_SESSION_EXPIRED' });
  t.same(await one(state, keyed('k', put('a', '1'))), { type: 'put', revision: 1 });
});
