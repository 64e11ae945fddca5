/**
 * The effects of commands on the state machine: revisions, sessions, idempotency keys, ranges, scans, flushes and
 * hashes.
 */
import type { Configuration, Value } from '@kvd/paxos';
import {
  type Command,
  type CommandResult,
  encodeCommand,
  type Entry,
  IDEMPOTENCY_TTL_MS,
  NO_ORIGIN,
  PAGE_BYTES_MAX,
  type ScanPage,
  SESSION_IN_FLIGHT_MAX,
  SESSION_TTL_MS,
  type TxnCommand,
} from '@kvd/store-protocol';
import { encodeBatch, NO_LEADER, type SnapshotReader } from '@kvd/log-core';
import { test } from 'tap';
import { MemoryContent, MemoryStore, scheduleMicrotask } from '@kvd/storage';
import { DELETE_RANGE_KEYS_MAX } from '../../src/kv/delete-ranges.js';
import { ACTIVITY_GRANULARITY_MS } from '../../src/session/session-table.js';
import { createMemoryState } from '../../src/memory-state.js';
import { KvState } from '../../src/kv-state.js';
import { initialStateOps, freshState } from '../../src/persistence/state-loader.js';
import { KINDS, freshStore, one, SMALL_CACHE, smallState } from '../fresh-store.js';
import {
  apply,
  batch,
  bytes,
  call,
  del,
  delRange,
  flush,
  IDENTITY,
  install,
  keyed,
  put,
  putAll,
  randomFrom,
  readSnapshot,
  run,
  scanAll,
  scanPage,
  text,
} from '../helpers.js';
import { scaled } from '../../../../../test/support/scale.js';
import assert from 'node:assert/strict';
import { testSeed } from '../../../../../test/support/random.js';

/** Most values in the fuzz test are stored out of line, and some inline. */
const OPTIONS = {
  cacheBytes: 4000,
  outOfLineBytes: 6,
  bulkDeleteKeysMin: 3,
  spanRevisions: 32,
  versionLayout: 'spans',
} as const;

async function openSession(state: KvState, clusterMs = 0): Promise<number> {
  const result = await one(state, { type: 'open-session' }, clusterMs);
  if (result.type !== 'session') throw new Error('no session');
  return result.session;
}

const keysOf = (entries: readonly { readonly key: Uint8Array }[]): string[] =>
  entries.map(({ key }) => text(key));

for (const kind of KINDS) {
  test(`puts and deletes update revisions and versions, and a delete reports its key count, on ${kind}`, async (t) => {
    const state = new KvState(await freshStore(t, kind), freshState(), SMALL_CACHE);
    t.same(await one(state, put('a', '1')), { type: 'put', revision: 1 });
    t.same(await run(state, [put('a', '2'), put('b', '3')]), [
      { type: 'put', revision: 2 },
      { type: 'put', revision: 3 },
    ]);
    t.match(state.get(bytes('a')), { createRevision: 1, modRevision: 2, version: 2 });
    t.same(await one(state, del('nothing')), { type: 'deleted', revision: 3, deleted: 0 });
    t.same(await one(state, del('a')), { type: 'deleted', revision: 4, deleted: 1 });
    t.equal(state.get(bytes('a')), null);
    await flush(state);
    t.equal(state.get(bytes('a')), null);
    t.equal(text(state.get(bytes('b'))?.value ?? bytes('')), '3');
    t.same(await one(state, put('a', '4')), { type: 'put', revision: 5 });
    t.match(state.get(bytes('a')), { createRevision: 5, modRevision: 5, version: 1 });
    await call<void>((done) => state.reload(done));
    t.equal(state.appliedThrough, 4, 'a reload goes back to the last flush');
    t.equal(state.revision, 4);
  });

  test(`fuzzed puts, deletes, range deletions, flushes and reloads agree with a reference Map, on ${kind}`, async (t) => {
    const seed = testSeed(20_26);
    t.comment(`KVD_TEST_SEED=${seed}`);
    const random = randomFrom(seed);
    const pick = (n: number): number => Math.floor(random() * n);
    const key = (): string => `k${String(pick(300)).padStart(3, '0')}`;
    const state = new KvState(await freshStore(t, kind), freshState(), OPTIONS);
    // Applies the same slots to a second state that is flushed at other times, or never.
    const witness = smallState();
    const model = new Map<string, string>();
    const log: Value[] = [];
    // Both stores get the same steps. Only the store differs, so LevelDB, which is slower, stops earlier.
    const steps = scaled(kind === 'LevelDB' ? 100 : 200, 400);
    let reloads = 0;
    for (let step = 0; step < steps || reloads < 3; step += 1) {
      const commands: Command[] = [];
      for (let i = pick(12); i >= 0; i -= 1) {
        const dice = pick(20);
        if (dice === 0) {
          const [from = '', last = ''] = [key(), key()].sort();
          const to = pick(5) === 0 ? '' : last;
          commands.push(delRange(from, to));
          for (const known of model.keys()) {
            if (known >= from && (to === '' || known < to)) model.delete(known);
          }
        } else if (dice < 6) {
          const gone = key();
          commands.push(del(gone));
          model.delete(gone);
        } else {
          const [name, value] = [key(), `v${pick(1e6)}`];
          commands.push(put(name, value));
          model.set(name, value);
        }
      }
      const value = batch(commands, step);
      log.push(value);
      assert.deepEqual(
        await apply(state, value),
        await apply(witness, value),
        `results of slot ${log.length}`,
      );
      const what = pick(10);
      if (what < 3) {
        state.captureSnapshot();
        if (what === 0) {
          log.push({ type: 'noop' });
          await apply(state, { type: 'noop' });
          await apply(witness, { type: 'noop' });
        }
        await call<void>((done) => state.persistSnapshot(done));
      } else if (what === 3 && pick(4) === 0) {
        await call<void>((done) => state.reload(done));
        reloads += 1;
        // Reapplies the slots that were not flushed.
        for (let slot = state.appliedThrough; slot < log.length; slot += 1)
          await apply(state, log[slot] ?? { type: 'noop' });
      }
      if (state.stateHash !== witness.stateHash) {
        throw new Error(`hashes differ after slot ${state.appliedThrough}`);
      }
      if (step % 4 === 0) {
        const entries = await scanAll(state, { limit: 1 + pick(50) });
        assert.equal(
          entries.map((found) => `${text(found.key)},${text(found.value)}`).join('\n'),
          [...model].sort(([a], [b]) => (a < b ? -1 : 1)).join('\n'),
        );
      }
    }
    t.equal(state.contentHash, witness.contentHash);
    await flush(state);
    await call<void>((done) => state.scrub(done));
    await call<void>((done) => state.reload(done));
    t.equal(state.stateHash, witness.stateHash);
    t.equal(keysOf(await scanAll(state)).length, model.size);
  });

  test(`stored results survive flushes and reloads, on ${kind}`, async (t) => {
    const state = new KvState(await freshStore(t, kind), freshState(), SMALL_CACHE);
    const session = await openSession(state);
    t.equal(session, 65_536, 'slot 1, index 0');
    const results: CommandResult[] = [];
    for (let sequence = 1; sequence <= 600; sequence += 1) {
      results.push(
        await one(state, put('counter', `${sequence}`, { session, sequence, lowestUnanswered: 1 })),
      );
      if (sequence % 150 === 0) await flush(state);
    }
    await call<void>((done) => state.reload(done));
    const hash = state.contentHash;
    for (const sequence of [1, 255, 256, 257, 600]) {
      const again = await one(state, put('counter', 'again', { session, sequence, lowestUnanswered: 1 }));
      t.same(again, results[sequence - 1], `retry of ${sequence}`);
    }
    t.equal(state.revision, 600);
    t.equal(state.contentHash, hash, 'retries change nothing');

    await one(state, put('counter', 'on', { session, sequence: 601, lowestUnanswered: 300 }));
    t.match(await one(state, put('x', '', { session, sequence: 299, lowestUnanswered: 299 })), {
      code: 'KVD_SEQUENCE_FORGOTTEN',
    });
    t.same(await one(state, put('x', '', { session, sequence: 300, lowestUnanswered: 300 })), results[299]);
    await flush(state);
    await call<void>((done) => state.scrub(done));
    await call<void>((done) => state.reload(done));
    t.match(await one(state, put('x', '', { session, sequence: 299, lowestUnanswered: 299 })), {
      code: 'KVD_SEQUENCE_FORGOTTEN',
    });
    t.same(await one(state, put('x', '', { session, sequence: 300, lowestUnanswered: 300 })), results[299]);
    t.same(await one(state, { type: 'close-session', session }), { type: 'done' });
    await flush(state);
    await call<void>((done) => state.scrub(done));
    t.match(await one(state, put('x', '', { session, sequence: 602, lowestUnanswered: 300 })), {
      code: 'KVD_SESSION_EXPIRED',
    });
  });
}

test('a key that is put again after a large deletion appears once in a scan', async (t) => {
  const state = smallState();
  const name = (i: number): string => `k${String(i).padStart(3, '0')}`;
  const puts = Array.from({ length: 300 }, (_, i) => put(name(i), '1'));
  await run(state, puts);
  t.equal((await scanAll(state)).length, 300);
  for (const again of [name(0), name(299)]) {
    await run(state, [...puts, delRange('k', 'l'), put(again, '2')]);
    t.same(keysOf(await scanAll(state)), [again]);
    t.equal((await scanPage(state, { countOnly: true })).count, 1);
    t.same(keysOf(await scanAll(state, { reverse: true })), [again]);
  }
});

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

test('a range deletion sees the effects of earlier commands in its batch, and keys in memory and on disk', async (t) => {
  const state = smallState();
  await run(state, [put('a1', ''), put('a2', ''), put('a3', ''), put('b', '')]);
  await flush(state);
  await run(state, [put('a4', ''), del('a1')]);
  state.captureSnapshot();
  await run(state, [put('a5', ''), del('a4')]);
  const results = await run(state, [
    put('a6', ''),
    del('a2'),
    delRange('a', 'b'),
    put('a7', ''),
    delRange('a', 'b'),
  ]);
  t.same(results[2], { type: 'deleted', revision: 11, deleted: 3 }, 'a3, a5 and a6');
  t.same(results[4], { type: 'deleted', revision: 13, deleted: 1 }, 'a7');
  t.same(keysOf(await scanAll(state)), ['b']);
  t.same(await one(state, delRange('x', '')), { type: 'deleted', revision: 13, deleted: 0 });
  t.same(await one(state, delRange('b', 'a')), { type: 'deleted', revision: 13, deleted: 0 });
});

test('a range deletion is complete even if a flush finishes between prepare and apply', async (t) => {
  const state = smallState();
  await run(state, [put('a', ''), put('b', '')]);
  state.captureSnapshot();
  await run(state, [put('c', '')]);
  const value = batch([delRange('', '')]);
  await call<void>((done) => t.equal(state.prepare(value, done), false));
  await call<void>((done) => state.persistSnapshot(done));
  await flush(state);
  t.same(state.apply(state.appliedThrough + 1, value), [{ type: 'deleted', revision: 4, deleted: 3 }]);
  t.same(await scanAll(state), []);
});

test('a range with too many keys is refused, and nothing in it is deleted', async (t) => {
  const state = smallState();
  // In ascending order, in which the memory store inserts keys fastest.
  const keys = Array.from({ length: DELETE_RANGE_KEYS_MAX + 1 }, (_, i) => `k${100_000 + i}`);
  for (let first = 0; first < keys.length; first += 1_000)
    await one(state, putAll(keys.slice(first, first + 1_000)));
  const { revision } = state;
  t.match(await one(state, delRange('k', '')), { code: 'KVD_TOO_LARGE' });
  await flush(state);
  t.match(await one(state, delRange('k', '')), { code: 'KVD_TOO_LARGE' });
  t.equal(state.revision, revision);
  t.match(await one(state, delRange('k10', 'k11')), { type: 'deleted', deleted: 10_000 });
});

test('a scan page is bounded by entries, bytes and the requested limit, and returns the start of the next page', async (t) => {
  const state = smallState();
  const big = 'x'.repeat(300_000);
  await run(state, [put('a', big), put('b', big), put('c', big)]);
  await flush(state);
  await run(state, [put('bb', big), put('d', '')]);
  const first = await scanPage(state);
  t.same(keysOf(first.entries), ['a', 'b', 'bb']);
  t.ok(first.entries.reduce((sum, { value }) => sum + value.length, 0) <= PAGE_BYTES_MAX);
  t.equal(text(first.next ?? bytes('')), 'c');
  t.same(keysOf(await scanAll(state)), ['a', 'b', 'bb', 'c', 'd']);
  t.match(await scanPage(state, { limit: 2, from: bytes('b') }), { count: 2, next: bytes('c') });
  const keys = await scanPage(state, { keysOnly: true });
  t.equal(keys.next, null);
  t.same(
    keys.entries.map(({ value }) => value.length),
    [0, 0, 0, 0, 0],
  );
  t.match(await scanPage(state, { countOnly: true }), { count: 5, entries: [], next: null, revision: 5 });
});

test('a scan over many unflushed keys is split into several pages', async (t) => {
  const state = smallState();
  const names = Array.from({ length: 9_000 }, (_, i) => `k${String((i * 7_919) % 9_000).padStart(4, '0')}`);
  const [onDisk, inMemory] = [names.slice(0, 3_000), names.slice(2_000)];
  await run(
    state,
    onDisk.map((name) => put(name, 'old')),
  );
  await flush(state);
  await run(
    state,
    inMemory.slice(0, 4_000).map((name) => put(name, 'new')),
  );
  t.equal((await scanPage(state, { limit: 1 })).entries.length, 1, 'the keys are sorted now');
  await run(state, [
    ...inMemory.slice(4_000).map((name) => put(name, 'new')),
    ...names.slice(0, 500).map((name) => del(name)),
    delRange('k5000', 'k5100'),
    put('k5050', 'again'),
  ]);
  const gone = new Set(names.slice(0, 500));
  const values = new Map(onDisk.map((name) => [name, 'old']));
  for (const name of inMemory) values.set(name, 'new');
  const expected = [...values]
    .filter(([name]) => !gone.has(name) && !(name >= 'k5000' && name < 'k5100'))
    .concat([['k5050', 'again']])
    .sort(([a], [b]) => (a < b ? -1 : 1));
  const shown = (entries: readonly Entry[]): string =>
    entries.map(({ key, value }) => `${text(key)},${text(value)}`).join('\n');
  t.equal(shown(await scanAll(state, { limit: 700 })), expected.join('\n'));
  const backwards: Entry[] = [];
  let to: Uint8Array | null = bytes('');
  for (let pages = 0; to !== null; pages += 1) {
    const page: ScanPage = await scanPage(state, { to, reverse: true });
    if (pages === 0) t.not(page.next, null, 'one page does not cover it all');
    backwards.push(...page.entries);
    to = page.next;
  }
  t.equal(shown(backwards.reverse()), expected.join('\n'));
});

test('a scan is a snapshot of the state at the time of the call', async (t) => {
  const state = smallState();
  await run(state, [put('a', '1'), put('c', '1')]);
  await flush(state);
  await run(state, [put('b', '1')]);
  const page = scanPage(state);
  state.apply(state.appliedThrough + 1, batch([del('a'), put('bb', '1'), put('c', '2')]));
  t.same(
    (await page).entries.map(({ key, value }) => text(key) + text(value)),
    ['a1', 'b1', 'c1'],
  );
});

test('commands that cannot be decoded get an error, and others are applied', async (t) => {
  const state = smallState();
  t.same(await apply(state, { type: 'batch', bytes: bytes('rubbish') }), []);
  const value = batch([put('a', '1'), put('b', '2')]);
  if (value.type !== 'batch') throw new Error('no batch');
  // The type byte of the first command.
  const spoilt = Buffer.from(value.bytes);
  spoilt[spoilt.indexOf(0x04)] = 0x63;
  const results = await apply(state, { type: 'batch', bytes: spoilt });
  t.match(results, [
    { type: 'error', code: 'KVD_BAD_REQUEST' },
    { type: 'put', revision: 1 },
  ]);
});

/** A batch of one put and a cluster time, as the leader with this ballot proposes it. */
function proposedBy(counter: number, replicaId: number, key: string, clusterMs: number): Value {
  const commands = [encodeCommand(put(key, `${counter}.${replicaId}`))];
  return {
    type: 'batch',
    bytes: encodeBatch({ ballot: { counter, replicaId }, clusterMs, wallMs: 0, commands }),
  };
}

test('a batch from a superseded leader has no effect on any replica', async (t) => {
  const state = smallState();
  t.strictSame(state.leader, NO_LEADER);
  t.equal((await apply(state, proposedBy(5, 2, 'a', 100))).length, 1);
  t.equal(
    (await apply(state, proposedBy(5, 2, 'b', 200))).length,
    1,
    'later batches of the same leader are applied',
  );
  t.equal((await apply(state, { type: 'noop' })).length, 0);
  t.strictSame(state.leader, { counter: 5, replicaId: 2 });
  const { revision, contentHash } = state;
  t.strictSame(
    await apply(state, proposedBy(5, 1, 'a', 10_000)),
    [],
    'the lower replica of the same counter',
  );
  t.strictSame(await apply(state, proposedBy(4, 3, 'a', 10_000)), [], 'the lower counter');
  t.match(state, { revision, contentHash, clusterMs: 200, leader: { counter: 5, replicaId: 2 } });

  await flush(state);
  await call<void>((done) => state.reload(done));
  t.strictSame(await apply(state, proposedBy(5, 1, 'a', 10_000)), [], 'after a start');
  const reader = await call<SnapshotReader>((done) => state.openSnapshot(done));
  const twin = smallState();
  await install(twin, await readSnapshot(reader), reader.slot);
  t.strictSame(twin.leader, state.leader, 'and in a snapshot');
  for (const each of [state, twin]) {
    while (each.appliedThrough < 8) await apply(each, { type: 'noop' });
    t.strictSame(await apply(each, proposedBy(4, 9, 'a', 10_000)), []);
    t.equal(
      (await apply(each, proposedBy(6, 1, 'a', 300))).length,
      1,
      'batches of the next leader are applied',
    );
  }
  t.equal(twin.stateHash, state.stateHash);
});

test('an older batch without a ballot is applied', async (t) => {
  const state = smallState();
  await apply(state, proposedBy(5, 2, 'a', 100));
  t.equal((await apply(state, proposedBy(0, 0, 'b', 200))).length, 1);
  t.match(state, { clusterMs: 200, leader: { counter: 5, replicaId: 2 } });
});

test('applying slots out of order fails an assertion', async (t) => {
  const state = smallState();
  t.throws(() => state.apply(2, { type: 'noop' }), /S6/);
  await apply(state, { type: 'noop' });
  t.throws(() => state.apply(1, { type: 'noop' }), /S6/);
});

test('configurations are kept as long as S9 requires', async (t) => {
  const state = smallState();
  const configuration = (replaces: number): Configuration => ({
    clusterId: 'cd'.repeat(16),
    alpha: 4,
    replaces,
    members: [{ ...IDENTITY, role: 'voter', address: 'a:1' }],
    acceptQuorum: 0,
  });
  const slots = (): number[] => state.configurations.map(({ slot }) => slot);
  await apply(state, { type: 'configuration', configuration: configuration(0) });
  await apply(state, { type: 'noop' });
  await apply(state, { type: 'configuration', configuration: configuration(1) });
  await apply(state, { type: 'configuration', configuration: configuration(1) });
  t.same(slots(), [1, 3], 'one that does not replace the latest is a no-op');
  await apply(state, { type: 'noop' });
  t.same(slots(), [1, 3], 'slot 6 still has the founding one');
  await apply(state, { type: 'noop' });
  t.same(slots(), [3], 'slot 7 has that of slot 3');
  await flush(state);
  await call<void>((done) => state.reload(done));
  t.same(slots(), [3]);
});

test('a command that needs a higher cluster version than its slot has is rejected without effect', async (t) => {
  const old = { ...SMALL_CACHE, supportedVersion: 0 };
  const states = [smallState(), createMemoryState(scheduleMicrotask, old)];
  const raised = (replaces: number, level: number): Value => ({
    type: 'configuration',
    configuration: {
      clusterId: 'cd'.repeat(16),
      alpha: 4,
      replaces,
      members: [{ ...IDENTITY, role: 'voter', address: 'a:1' }],
      acceptQuorum: 0,
      ...(level > 0 && { level }),
    },
  });
  const keeping: TxnCommand = {
    type: 'txn',
    origin: NO_ORIGIN,
    compares: [],
    success: [{ type: 'put', key: bytes('a'), value: bytes('2'), lease: 0, keepLease: true }],
    failure: [],
  };
  const apart = { ...keeping, origin: { session: 9, sequence: 1, lowestUnanswered: 1 } };
  const told: unknown[][] = [];
  for (const state of states) {
    await apply(state, raised(0, 0));
    const [granted] = await run(state, [{ type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 60_000 }]);
    const lease = granted?.type === 'lease' ? granted.lease : 0;
    const owned = { type: 'put', key: bytes('a'), value: bytes('1'), lease } as const;
    await run(state, [{ ...keeping, success: [owned] }]);
    const before = state.contentHash;
    const results = [
      ...(await run(state, [keeping, apart, keyed('k', keeping)])),
      ...(await apply(state, raised(1, 1))),
    ];
    t.equal(state.contentHash, before, 'nothing is applied, and no result is stored');
    while (state.appliedThrough < 8) results.push(...(await run(state, [keeping])));
    told.push(results.map((result) => (result.type === 'error' ? result.code : result.type)));
    if (state !== states[0]) continue;
    const [result] = await run(state, [keeping]);
    t.match(result, { type: 'txn', succeeded: true }, 'slot 9 is the first that the raised one governs');
    t.match(state.get(bytes('a')), { lease, version: 2 });
  }
  t.same(told[0], told[1], 'a program of level 0 gets the same state');
  t.same(new Set(told[0]), new Set(['KVD_LEVEL_TOO_LOW']));
});

test('after a crash between captureSnapshot and persistSnapshot, the state is that of the last flush', async (t) => {
  const content = new MemoryContent();
  content.apply(initialStateOps());
  const store = new MemoryStore(content);
  const state = new KvState(store, freshState(), SMALL_CACHE);
  await run(state, [put('a', '1')]);
  await flush(state);
  await run(state, [put('a', '2')]);
  t.equal(state.captureSnapshot(), 2);
  store.crash();
  const after = new KvState(new MemoryStore(content), freshState(), SMALL_CACHE);
  await call<void>((done) => after.reload(done));
  t.equal(after.appliedThrough, 1);
  t.equal(text(after.get(bytes('a'))?.value ?? bytes('')), '1');
});

test('after a failed flush, reads still work, and writes work again after a reload', async (t) => {
  const content = new MemoryContent();
  content.apply(initialStateOps());
  const state = new KvState(new MemoryStore(content), freshState(), SMALL_CACHE);
  await run(state, [put('a', '1')]);
  content.failWrites(new Error('ENOSPC: no space left on device'), 'once');
  await t.rejects(flush(state), { name: 'StoreError', kind: 'no-space' });
  t.equal(state.durableThrough, 0);
  await run(state, [put('a', '2')]);
  t.equal(text(state.get(bytes('a'))?.value ?? bytes('')), '2');
  await t.rejects(
    flush(state),
    { name: 'StoreError', kind: 'no-space' },
    'writes are refused until a reload',
  );
  await call<void>((done) => state.reload(done));
  t.equal(state.appliedThrough, 0);
  await run(state, [put('a', '1')]);
  await flush(state);
  t.equal(state.durableThrough, 1);
});

test('reading a corrupt record fails, and the scrub detects it', async (t) => {
  const content = new MemoryContent();
  content.apply(initialStateOps());
  const state = new KvState(new MemoryStore(content), freshState(), SMALL_CACHE);
  await run(state, [put('a', '1'), put('b', '2'), put('c', '3')]);
  await flush(state);
  await call<void>((done) => state.reload(done));
  const record = content.keys().find((key) => key.toString('latin1').endsWith('kb'));
  if (record === undefined) throw new Error('no record of b');
  content.corrupt(record, 41);
  t.equal(text(state.get(bytes('a'))?.value ?? bytes('')), '1');
  t.throws(() => state.get(bytes('b')), { name: 'StoreError', kind: 'damaged' });
  await t.rejects(scanPage(state), { name: 'StoreError', kind: 'damaged' });
  await t.rejects(
    call<void>((done) => state.scrub(done)),
    { name: 'StoreError', kind: 'damaged' },
  );
  content.drop(record);
  await t.rejects(
    call<void>((done) => state.scrub(done)),
    /2 keys .*, 3 keys/,
  );
});

test('a partially applied slot is never flushed', async (t) => {
  const content = new MemoryContent();
  content.apply(initialStateOps());
  const state = new KvState(new MemoryStore(content), freshState(), SMALL_CACHE);
  await run(state, [put('b', '2')]);
  await flush(state);
  await call<void>((done) => state.reload(done));
  const record = content.keys().find((key) => key.toString('latin1').endsWith('kb'));
  if (record === undefined) throw new Error('no record of b');
  content.corrupt(record, 41);
  await t.rejects(run(state, [put('a', '1'), put('b', '3')]), { name: 'StoreError', kind: 'damaged' });
  await t.rejects(flush(state), { name: 'StoreError', kind: 'damaged' });
  await t.rejects(run(state, [put('a', '1')]));
  await call<void>((done) => state.reload(done));
  t.equal(state.get(bytes('a')), null);
});
