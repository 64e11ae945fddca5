/** The erase command: its record, its effect on leases, jobs and journals, its limits, and snapshots. */
import {
  type Command,
  encodeCommand,
  type Erasure,
  type JournalPage,
  NO_ORIGIN,
  op,
  QueueKeys,
  type TxnOperation,
  versionOf,
} from '@kvd/store-protocol';
import { encodeBatch, type SnapshotReader } from '@kvd/log-core';
import { test } from 'tap';
import { diskRangesOfErasures, PURGE_RANGES_MAX } from '../../src/erasure/disk-ranges.js';
import { eraseOffline, vacuumOffline } from '../../src/erasure/erase-offline.js';
import { DEFAULT_SPAN_REVISIONS, VersionSpans } from '../../src/history/version-spans.js';
import type { KvState } from '../../src/kv-state.js';
import { emptyHead, stateKey } from '../../src/persistence/state-records.js';
import { StateSnapshot } from '../../src/snapshot/snapshot.js';
import { one } from '../fresh-store.js';
import {
  apply,
  bytes,
  call,
  flush,
  install,
  keyed,
  put,
  readSnapshot,
  run,
  scanAll,
  text,
} from '../helpers.js';
import { erasableState, erase, eraseKey, erasePrefix, vacuumed } from './erasure-fixture.js';

const MARKER = 'MARKER';
const txn = (...success: readonly TxnOperation[]): Command => ({
  type: 'txn',
  origin: NO_ORIGIN,
  compares: [],
  success,
  failure: [],
});
const keysOf = async (state: KvState): Promise<string[]> =>
  (await scanAll(state)).map(({ key }) => text(key));

async function grantLease(state: KvState): Promise<number> {
  const granted = await one(state, { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 1e6 });
  return granted.type === 'lease' ? granted.lease : 0;
}

test('an erasure is recorded once, completed, and survives a restart and a backup', async (t) => {
  const { state } = await erasableState();
  const lease = await grantLease(state);
  await one(state, txn(op.put('p/1', MARKER, { lease }), op.put('p/2', MARKER), op.put('q', '')));
  const command = keyed('retry', {
    type: 'noted',
    principal: 'ann',
    reason: 'why',
    command: encodeCommand(erasePrefix('p/')),
  });
  const result = { type: 'erased', id: 1, revision: 2, erased: 2 };
  t.same(await run(state, [command, command]), [result, result]);
  t.same(await one(state, eraseKey('absent')), { type: 'erased', id: 2, revision: 3, erased: 0 });
  t.same(await keysOf(state), ['q']);
  t.equal(state.model.leases.get(lease)?.keys.size, 0);
  await one(state, { type: 'complete-erasures', through: 99 });
  await one(state, eraseKey('q'));
  const erasures = state.erasures.list(0, 10);
  t.match(erasures, [{ principal: 'ann', reason: 'why', completedMs: 0 }, { id: 2 }, { completedMs: null }]);
  t.same(state.erasures.list(1, 1), [erasures[1]]);

  const { contentHash } = state;
  await flush(state);
  await call<void>((done) => state.reload(done));
  t.same([state.erasures.list(0, 10), state.erasures.completedThrough], [erasures, 2]);
  t.equal(state.contentHash, contentHash);
  const backup = await readSnapshot(await call<SnapshotReader>((done) => state.openDurable('present', done)));
  t.match(Buffer.concat(backup).toString('latin1'), 'absent');
});

test('below its cluster version, an erasure is refused', async (t) => {
  const { state } = await erasableState({}, versionOf('erasure') - 1);
  await one(state, put('k', 'v'));
  t.match(await one(state, eraseKey('k')), { code: 'KVD_LEVEL_TOO_LOW' });
  t.same([await keysOf(state), state.erasures.lastId], [['k'], 0]);
});

test('an erasure that is too large has no effect', async (t) => {
  const { state } = await erasableState();
  const value = 'x'.repeat(1_000_000);
  for (let i = 0; i < 68; i += 1) await one(state, put(`big/${i}`, value));
  const refusal = await new Promise((resolve) => state.prefetch(encodeCommand(erasePrefix('big/')), resolve));
  t.match(refusal, { code: 'KVD_TOO_LARGE' });
  t.same(await one(state, erasePrefix('big/')), refusal);
  t.same([state.keys, state.revision, state.erasures.lastId], [68, 68, 0]);
});

test('watchers get the deletion, but no erased value', async (t) => {
  const { state } = await erasableState();
  state.watchRevisions(true);
  await run(state, [put('k', MARKER), eraseKey('k'), put('k', 'new')]);
  t.match(
    state.takeRevisions().flatMap(({ events }) => events),
    [
      { type: 'delete', modRevision: 2, previous: null },
      { type: 'put', entry: { modRevision: 3 }, previous: null },
    ],
  );
});

test('erasing a running job with many steps cancels it, and frees its id', async (t) => {
  const { state, diskText } = await erasableState({ bulkDeleteKeysMin: 2 });
  const keys = new QueueKeys('q');
  const worker = keys.keyOf('worker', 'w');
  await one(state, txn(op.put(worker, '{"room":1}', { lease: await grantLease(state) })));
  await one(state, txn(op.enqueue('q', MARKER, { id: 'a' }), op.enqueue('q', 'other', { id: 'ab' })));
  await one(
    state,
    txn(...[1, 2, 3].map((n) => op.put(keys.step('a', n), `{"name":"${n}","result":"${MARKER}"}`))),
  );
  await flush(state);
  t.match(await one(state, erase({ type: 'job', queue: 'q', id: 'a' })), { erased: 4 });
  t.same(await keysOf(state), [keys.keyOf('job', 'ab'), keys.keyOf('running', 'ab'), worker]);
  t.equal(state.get(bytes(worker))?.modRevision, state.revision, 'the worker is notified');

  await one(state, txn(op.enqueue('q', 'again', { id: 'a' })));
  const { revision } = state;
  await one(state, erasePrefix('unrelated'));
  await flush(state);
  await vacuumed(state);
  t.notMatch(await diskText(), MARKER);
  t.match((await scanAll(state, { revision })).map(({ value }) => text(value)).join(), 'again');

  await one(state, erasePrefix('kvd/'));
  t.same([await keysOf(state), state.model.queues.get('q')], [[], undefined]);
});

test('a journal skips erased entries, wherever they are', async (t) => {
  const { state } = await erasableState();
  const append = (): Command => txn({ type: 'append', journal: 'jé', value: bytes('v') });
  const eraseEntry = (index: number): Command => erase({ type: 'journal-entry', journal: 'jé', index });
  const indexesFrom = async (from: number): Promise<number[]> => {
    const request = {
      type: 'journal',
      journal: 'jé',
      from,
      limit: 0,
      timeoutMs: 0,
      consistency: 'stale',
    } as const;
    return (await call<JournalPage>((done) => state.journal(request, done))).entries.map(
      ({ index }) => index,
    );
  };
  await run(state, [...Array.from({ length: 6 }, append), ...[1, 2, 4, 6].map(eraseEntry)]);
  t.same(await Promise.all([0, 1, 2, 4, 6].map(indexesFrom)), [[3, 5], [3, 5], [3, 5], [5], []]);
  await run(state, [txn(op.deleteRange({ prefix: 'kvd/journal/' })), append()]);
  await t.rejects(indexesFrom(1), { code: 'KVD_COMPACTED' }, 'entry 3 was trimmed, not erased');
  t.same(await indexesFrom(6), [7]);
});

test('a snapshot waits for earlier erasures, and its receiver vacuums later ones', async (t) => {
  const { state } = await erasableState({ outOfLineBytes: 4 });
  await run(
    state,
    Array.from({ length: 1_500 }, (_, i) => put(`k${i % 2}`, `${MARKER}${i % 2}`)),
  );
  await flush(state);
  await one(state, eraseKey('k0'));
  const opened = (['all', 'present'] as const).map((extent) =>
    call<SnapshotReader>((done) => state.openDurable(extent, done)),
  );
  await flush(state);
  for (const reader of await Promise.all(opened))
    t.notMatch(Buffer.concat(await readSnapshot(reader, 1e6)).toString('latin1'), `${MARKER}0`);

  // This reader stands for a snapshot that began before the erasure, and was opened between its flush and its vacuum.
  await one(state, eraseKey('k1'));
  state.captureSnapshot();
  const reader = await call<SnapshotReader>((done) =>
    state.persistSnapshot(() => done(null, new StateSnapshot(state.store, 'all'))),
  );
  const chunks = await readSnapshot(reader, 1e6);
  t.ok(Buffer.concat(chunks).includes(`${MARKER}1`));
  const receiver = await erasableState();
  await install(receiver.state, chunks, reader.slot);
  await vacuumed(receiver.state);
  t.notOk((await receiver.diskText()).includes(MARKER));
  await call<void>((done) => receiver.state.scrub(done));
});

test('a snapshot that waits for an erasure fails when the state is closed', async (t) => {
  const { state } = await erasableState();
  await one(state, eraseKey('k'));
  const refused = t.rejects(
    call((done) => state.openSnapshot(done)),
    { name: 'StoreError', kind: 'closed' },
  );
  await call<void>((done) => state.close(done));
  await refused;
});

test('an offline erasure keeps its author, reason and time', async (t) => {
  const { state, diskText } = await erasableState({ outOfLineBytes: 4 });
  await run(state, [put('p/1', MARKER), put('p/1', MARKER), put('q', 'kept')]);
  await flush(state);
  const original = {
    id: 7,
    target: { type: 'prefix', prefix: bytes('p/') },
    principal: 'ann',
    reason: 'why',
    wallMs: 5,
  } as const;
  t.same(await eraseOffline(state, original), { ...original, revision: 4, erased: 1, completedMs: null });
  await vacuumOffline(state);
  t.notMatch(await diskText(), MARKER);
  await call<void>((done) => state.reload(done));
  await vacuumed(state);
  t.same([await keysOf(state), state.erasures.vacuumedThrough], [['q'], 7]);
  await call<void>((done) => state.scrub(done));
});

test('an offline erasure includes keys that have expired, and updates the number of keys with a TTL', async (t) => {
  const { state, diskText } = await erasableState();
  const runAt = (wallMs: number, command: Command): Promise<unknown> => {
    const batch = { ballot: { counter: 1, replicaId: 1 }, clusterMs: 0, wallMs };
    return apply(state, {
      type: 'batch',
      bytes: encodeBatch({ ...batch, commands: [encodeCommand(command)] }),
    });
  };
  await runAt(100, txn(op.put('p/1', MARKER, { ttlMs: 1 }), op.put('p/2', MARKER, { ttlMs: 1_000 })));
  await runAt(200, put('q', 'kept'));
  await flush(state);
  const target = { type: 'prefix', prefix: bytes('p/') } as const;
  t.match(await eraseOffline(state, { target, principal: '', reason: '', wallMs: 5 }), { erased: 2 });
  await vacuumOffline(state);
  t.notMatch(await diskText(), MARKER);
  await call<void>((done) => state.reload(done));
  t.equal(state.model.expiry.keys, 0);
});

test('the ranges of a purge are few and cover every version, however many revisions and erasures there are', async (t) => {
  const spans = new VersionSpans(DEFAULT_SPAN_REVISIONS, 'spans');
  const revision = 1e9;
  const erasureOf = (key: string): Erasure => ({
    id: 1,
    revision,
    target: { type: 'key', key: bytes(key) },
    erased: 1,
    principal: '',
    reason: '',
    wallMs: 0,
    completedMs: null,
  });
  const situations = [
    { compactedThrough: revision - 1, count: 100 },
    { compactedThrough: 0, count: 100 },
    { compactedThrough: revision - 1, count: PURGE_RANGES_MAX + 1 },
  ];
  for (const { compactedThrough, count } of situations) {
    const empty = emptyHead(1);
    const head = { ...empty, revision, retainedHistory: { ...empty.retainedHistory, compactedThrough } };
    const erasures = Array.from({ length: count }, (_, i) => erasureOf(`k${i}`));
    const { records, versions } = diskRangesOfErasures(spans, head, erasures);
    t.ok(records.length + versions.length < 1_000);
    for (const superseded of [2, revision - DEFAULT_SPAN_REVISIONS, revision]) {
      const key = stateKey(1, spans.keyOf('k7', { revision: 1, superseded }));
      t.ok(versions.some(({ gte, lt }) => gte.compare(key) <= 0 && key.compare(lt) < 0));
    }
  }
});
