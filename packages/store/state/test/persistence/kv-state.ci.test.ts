/** The state machine as a whole: revisions, flushes, hashes, failing disks, and the slots that it must not apply. */
import type { Configuration, Value } from '@kvd/paxos';
import {
  type Command,
  type CommandResult,
  encodeCommand,
  NO_ORIGIN,
  type TxnCommand,
} from '@kvd/store-protocol';
import { encodeBatch, NO_LEADER, type SnapshotReader } from '@kvd/log-core';
import { test } from 'tap';
import { MemoryContent, MemoryStore, scheduleMicrotask } from '@kvd/storage';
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
import { keysOf, openSession } from '../kv-state-fixture.js';

/** Most values in the fuzz test are stored out of line, and some inline. */
const OPTIONS = {
  cacheBytes: 4000,
  outOfLineBytes: 6,
  bulkDeleteKeysMin: 3,
  spanRevisions: 32,
  versionLayout: 'spans',
} as const;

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
