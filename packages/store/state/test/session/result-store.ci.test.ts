/** Idempotency keys and idle sessions on disk, and the other counts that must not run out (RESULT-STORE.md). */
import {
  CLUSTER_VERSION,
  type Command,
  type CommandResult,
  encodeResult,
  IDEMPOTENCY_TTL_MS,
  NO_ORIGIN,
  op,
  type Origin,
  SESSION_TTL_MS,
  SESSIONS_MAX,
  tokenIdOf,
  TOKENS_MAX,
  type TxnOperation,
  versionOf,
} from '@kvd/store-protocol';
import type { SnapshotReader } from '@kvd/log-core';
import { eachPair, type KeyRange, type Pair, run } from '@kvd/storage';
import { test } from 'tap';
import { vacuumOffline } from '../../src/erasure/erase-offline.js';
import { KvState } from '../../src/kv-state.js';
import { type LoadedState, loadState, StateRecords } from '../../src/persistence/state-loader.js';
import { KIND_RESULT_STORE, kindRange, stateKey } from '../../src/persistence/state-records.js';
import { entryKey, lookupKey, payloadKey, SUMMARY_KEY } from '../../src/result-store/result-records.js';
import { ResultStore } from '../../src/result-store/result-store.js';
import { salvageResults } from '../../src/result-store/salvage-results.js';
import { Cluster, WALL } from '../auth-cluster.js';
import { SMALL_CACHE } from '../fresh-store.js';
import { bytes, call, flush, install, keyed, put, randomFrom, readSnapshot } from '../helpers.js';

const MARKER = 'a-value-to-be-erased';
const OPEN: Command = { type: 'open-session' };
const REDACTED = { code: 'KVD_SEQUENCE_FORGOTTEN' };
const EXPIRED = { code: 'KVD_SESSION_EXPIRED' };
const OVERLOADED = { code: 'KVD_OVERLOADED' };

const times = <T>(length: number, item: (i: number) => T): T[] => Array.from({ length }, (_, i) => item(i));
const hex = (result: CommandResult): string => Buffer.from(encodeResult(result)).toString('hex');

function txn(success: readonly TxnOperation[], origin: Origin = NO_ORIGIN): Command {
  return { type: 'txn', origin, compares: [], success, failure: [] };
}

function erase(key: string): Command {
  return { type: 'erase', origin: NO_ORIGIN, target: { type: 'key', key: bytes(key) } };
}

function createToken(name: string, endsMs = 0, secret = name): Command {
  const rights = { admin: false, grants: [{ access: 'write', prefix: bytes('') }], endsMs, rate: 0 } as const;
  return { type: 'token-create', origin: NO_ORIGIN, name, token: tokenIdOf(secret), rights };
}

async function openSession(cluster: Cluster, who: string): Promise<Origin> {
  const opened = await cluster.as(who, OPEN);
  if (opened.type !== 'session') throw new Error(JSON.stringify(opened));
  return { session: opened.session, sequence: 1, lowestUnanswered: 1 };
}

async function pairsIn({ store }: Cluster, range: KeyRange): Promise<Pair[]> {
  const pairs: Pair[] = [];
  await call<void>((done) =>
    run(
      store,
      eachPair(store.range(range), (pair) => void pairs.push(pair)),
      done,
    ),
  );
  return pairs;
}

async function storedRecords(cluster: Cluster): Promise<Pair[]> {
  await vacuumOffline(cluster.state);
  return pairsIn(cluster, kindRange(cluster.state.model.generation, KIND_RESULT_STORE, KIND_RESULT_STORE));
}

async function diskHas(cluster: Cluster, value: string): Promise<boolean> {
  return (await storedRecords(cluster)).some(([, record]) => record.includes(value));
}

const verify = ({ state }: Cluster): Promise<void> => call<void>((done) => state.scrub(done));

for (const seed of [1, 2])
  test(`a key protects its request for an hour, through upgrades, restarts and snapshots (seed ${seed})`, async (t) => {
    const random = randomFrom(seed);
    const pick = (count: number): number => Math.floor(random() * count);
    const counters = ['a', 'a\0', 'a\0\0', 'ab', 'b'];
    const steady = await Cluster.start(versionOf('erasure'));
    const disturbed = await Cluster.start(versionOf('erasure'));
    const both = async (command: Command): Promise<CommandResult> => {
      disturbed.clusterMs = steady.clusterMs;
      await steady.as('root', command);
      return disturbed.as('root', command);
    };
    const applied = new Map<number, { atMs: number; result: string; counter: string; isErased: boolean }>();
    const wrong: number[] = [];
    for (let step = 0; step < 600; step += 1) {
      if (step === 60) for (const cluster of [steady, disturbed]) await cluster.setLevel(CLUSTER_VERSION);
      steady.clusterMs += (pick(2) * IDEMPOTENCY_TTL_MS) / 40;
      const id = pick(30);
      const counter = counters[id % counters.length] as string;
      const { revision } = disturbed.state;
      const result = await both(keyed(`key ${id}`, txn([op.add(counter, 1), op.get(counter)])));
      const first = applied.get(id);
      if (first === undefined || steady.clusterMs >= first.atMs + IDEMPOTENCY_TTL_MS) {
        if (disturbed.state.revision === revision) wrong.push(step);
        applied.set(id, { atMs: steady.clusterMs, result: hex(result), counter, isErased: false });
      } else {
        const isRedacted = result.type === 'error' && result.code === REDACTED.code;
        const isRight = first.isErased ? isRedacted : hex(result) === first.result;
        if (!isRight || disturbed.state.revision !== revision) wrong.push(step);
      }
      if (pick(20) === 0) {
        await both(erase(counter));
        for (const each of applied.values()) each.isErased ||= each.counter === counter;
      }
      if (pick(10) === 0) disturbed.state.captureSnapshot();
      if (pick(25) > 0) continue;
      await vacuumOffline(disturbed.state);
      const reader = await call<SnapshotReader>((done) => disturbed.state.openSnapshot(done));
      const chunks = await readSnapshot(reader, 100_000);
      if (pick(2) === 0) await install(disturbed.state, chunks, reader.slot);
      else await call<void>((done) => disturbed.state.reload(done));
    }
    t.same(wrong, []);
    t.equal(disturbed.state.stateHash, steady.state.stateHash);
  });

test('keys that expire together are deleted over several slots, and can be used again meanwhile', async (t) => {
  const cluster = await Cluster.start(CLUSTER_VERSION);
  await cluster.as('root', ...times(1_000, (i) => keyed(`key ${i}`, txn([op.add('n', 1)]))));
  await cluster.reload();
  cluster.clusterMs += IDEMPOTENCY_TTL_MS;
  const reuse = keyed('key 999', put('a', ''));
  const result = await cluster.as('root', reuse);
  t.match(result, { type: 'put' });
  t.ok(cluster.state.hasExpiredResults);
  while (cluster.state.hasExpiredResults) await cluster.as('root');
  t.same(await cluster.as('root', reuse), result);
  cluster.clusterMs += IDEMPOTENCY_TTL_MS;
  await cluster.as('root');
  t.same(await storedRecords(cluster), []);
  await verify(cluster);
});

test('a token that fills its space is refused until its keys expire, and others are not', async (t) => {
  const cluster = await Cluster.start(CLUSTER_VERSION);
  const write = (i: number): Command => keyed(`key ${i}`, put('a', ''));
  await cluster.as('root', createToken('greedy'), createToken('modest'));
  const last = await cluster.as('greedy', ...times(200, write));
  await flush(cluster.state);
  const loaded = await call<LoadedState>((done) => loadState(cluster.store, done));
  cluster.state = new KvState(cluster.store, loaded, { ...SMALL_CACHE, storedResultsBytesMax: 20_000 });
  t.match(await cluster.as('greedy', write(200)), OVERLOADED);
  t.match(await cluster.as('greedy', { type: 'keyed-outcome', idempotencyKey: bytes('new') }), OVERLOADED);
  t.same(await cluster.as('greedy', write(199)), last);
  t.match(await cluster.as('modest', ...times(100, write)), { type: 'put', revision: 300 });
  cluster.clusterMs += IDEMPOTENCY_TTL_MS;
  t.match(await cluster.as('greedy', write(200)), { type: 'put' });
});

test('an erased value is in no backup before the vacuum, and in no record after it', async (t) => {
  const cluster = await Cluster.start(CLUSTER_VERSION);
  await cluster.as('root', put('a', MARKER), ...times(1_200, (i) => keyed(`key ${i}`, txn([op.get('a')]))));
  t.ok(await diskHas(cluster, MARKER));
  cluster.state.continueVacuum = () => undefined;
  await cluster.as('root', erase('a'), put('a', 'a-later-value'), keyed('later', txn([op.get('a')])));
  await flush(cluster.state);
  const backup = await call<SnapshotReader>((done) => cluster.state.openDurable('present', done));
  t.notOk(Buffer.concat(await readSnapshot(backup, 100_000)).includes(MARKER));
  await cluster.reload();
  t.notOk(await diskHas(cluster, MARKER));
  t.ok(await diskHas(cluster, 'a-later-value'));
  await verify(cluster);
});

test('a start reads no stored result, and a verification finds any that is lost or corrupt', async (t) => {
  const cluster = await Cluster.start(CLUSTER_VERSION);
  await cluster.as('root', keyed('key', txn([op.add('n', 1)])));
  const records = await storedRecords(cluster);
  t.equal(records.length, 4);
  for (const [key, intact] of records) {
    for (const value of [null, Buffer.from('corrupt')]) {
      await call<void>((done) => cluster.store.batch([{ key, value }], done));
      await cluster.reload();
      await t.rejects(verify(cluster), { kind: 'damaged', message: /./ });
    }
    await call<void>((done) => cluster.store.batch([{ key, value: intact }], done));
  }
  await verify(cluster);
});

test('a salvage keeps every key whose entry is intact', async (t) => {
  const cluster = await Cluster.start(CLUSTER_VERSION);
  await cluster.as('', ...times(3, (i) => keyed(`${i}`, txn([op.add('n', 1)]))));
  await flush(cluster.state);
  const { generation, erasures, clusterMs } = cluster.state.model;
  const lost = [entryKey(0), payloadKey(1), lookupKey('k2'), SUMMARY_KEY];
  const deletions = lost.map((key) => ({ key: stateKey(generation, key), value: null }));
  await call<void>((done) => cluster.store.batch(deletions, done));
  async function* scan(range: KeyRange): AsyncGenerator<Pair> {
    yield* await pairsIn(cluster, range);
  }
  const records = new StateRecords();
  const disk = new Map<string, Buffer>();
  const source = { generation, erasures, scan, get: (key: Buffer) => cluster.store.get(key) };
  await salvageResults(source, async (key, record) => {
    records.add(key, record);
    disk.set(key.toString('hex'), record);
  });
  records.checkCurrent({ keys: 0, contentHash: records.contentHash() });
  const readFromDisk = (key: Buffer): Buffer | undefined => disk.get(key.toString('hex'));
  const salvaged = new ResultStore(records.results, { clusterMs, erasures, readFromDisk });
  t.equal(salvaged.get('k0'), undefined);
  t.match(salvaged.get('k1')?.result, REDACTED);
  t.match(salvaged.get('k2')?.result, { type: 'txn', revision: 3 });
});

test('abandoned sessions neither block new ones nor end those of idle clients', async (t) => {
  const hashes = new Set<string>();
  for (const restarts of [false, true]) {
    const cluster = await Cluster.start(CLUSTER_VERSION);
    await cluster.as('root', createToken('app'), createToken('other'), put('a', MARKER));
    const idle = await openSession(cluster, 'app');
    const abandoned = await openSession(cluster, 'app');
    cluster.clusterMs += 60_000;
    // Sessions and results are used out of order, which a restart forgets.
    await cluster.as('app', put('b', '', abandoned));
    const read = txn([op.get('a'), op.put('b', '')], { ...idle, sequence: 4, lowestUnanswered: 2 });
    await cluster.as('app', read);
    const writes = [txn([op.add('n', 1)], { ...idle, sequence: 3 }), put('b', '', { ...idle, sequence: 2 })];
    const results: string[] = [];
    for (const write of writes) results.push(hex(await cluster.as('app', write)));
    if (restarts) await cluster.reload();

    for (let opened = 0; opened < 1.2 * SESSIONS_MAX; opened += 4_000)
      t.match(await cluster.as('app', ...times(4_000, () => OPEN)), { type: 'session' });
    t.ok(cluster.state.model.sessions.size <= SESSIONS_MAX);
    if (restarts) t.ok(await diskHas(cluster, MARKER));
    await cluster.as('root', erase('a'));
    if (restarts) t.notOk(await diskHas(cluster, MARKER));
    t.match(await cluster.as('other', read), EXPIRED);
    await cluster.as('other', { type: 'close-session', session: idle.session });
    t.match(await cluster.as('app', read), REDACTED);
    if (restarts) await cluster.reload();
    for (const [i, write] of writes.entries()) t.equal(hex(await cluster.as('app', write)), results[i]);
    t.match(await cluster.as('app', put('b', '', idle)), { message: /has acknowledged/ });
    t.match(await cluster.as('app', { type: 'close-session', session: idle.session }, read), EXPIRED);
    cluster.clusterMs += 2 * SESSION_TTL_MS;
    t.match(await cluster.as('app', put('b', '', abandoned)), EXPIRED);
    await flush(cluster.state);
    await verify(cluster);
    hashes.add(cluster.state.stateHash);
  }
  t.equal(hashes.size, 1);
});

test('the large results of abandoned sessions do not block transactions', async (t) => {
  const cluster = await Cluster.start(CLUSTER_VERSION);
  await cluster.as('root', put('large', 'x'.repeat(63_000)));
  const newRequest = async (): Promise<Command> =>
    txn([op.get('large'), op.put('a', '')], await openSession(cluster, 'root'));
  const first = await newRequest();
  const result = await cluster.as('root', first);
  await flush(cluster.state);
  for (let i = 0; i < 1_200; i += 1) await cluster.as('root', await newRequest());
  t.equal(cluster.state.revision, 1_202);
  t.ok(hex(await cluster.as('root', first)) === hex(result));
  await cluster.reload();
  await verify(cluster);
});

test('at the limit on tokens, a new token replaces the one that expired first', async (t) => {
  const cluster = await Cluster.start(versionOf('erasure'));
  const { auth } = cluster.state.model;
  await cluster.as('root', createToken('late', WALL + 200), createToken('early', WALL + 100));
  await cluster.as('root', createToken('valid', WALL + 5_000));
  for (const half of ['a', 'b'])
    await cluster.as('root', ...times(TOKENS_MAX / 2, (i) => createToken(`${half}${i}`)));
  cluster.clusterMs += 1_000;
  t.match(await cluster.as('root', createToken('first')), OVERLOADED);
  await cluster.setLevel(CLUSTER_VERSION);
  t.match(await cluster.as('root', createToken('first', 0, 'root')), { code: 'KVD_BAD_REQUEST' });
  t.ok(auth.has('early'), 'a refused command evicts nothing');
  t.match(await cluster.as('root', createToken('first')), { type: 'done' });
  t.same([auth.has('early'), auth.has('late')], [false, true]);
  t.match(await cluster.as('root', createToken('second')), { type: 'done' });
  t.match(await cluster.as('root', createToken('third')), OVERLOADED);
});
