/** Keys with a TTL in the state machine, compared with a simple model (EXPIRY.md, X1 to X4). */
import assert from 'node:assert/strict';
import {
  type Command,
  type CommandResult,
  encodeCommand,
  type Entry,
  op,
  type ScanPage,
  type ScanRequest,
  type TxnCommand,
} from '@kvd/store-protocol';
import { encodeBatch, type SnapshotReader } from '@kvd/log-core';
import type { ExpiryTime } from '@kvd/store-service';
import { type Pair, run } from '@kvd/storage';
import { test } from 'tap';
import type { KvState } from '../../src/kv-state.js';
import { createMemoryState } from '../../src/memory-state.js';
import { firstPairs } from '../../src/persistence/read-coroutines.js';
import { KIND_EXPIRY_INDEX, kindRange } from '../../src/persistence/state-records.js';
import { bootstrap } from '../erasure/erasure-fixture.js';
import { SMALL_CACHE } from '../fresh-store.js';
import {
  apply,
  bytes,
  call,
  del,
  delRange,
  flush,
  install,
  put,
  randomFrom,
  readSnapshot,
  scanRequest,
  text,
} from '../helpers.js';

const NO_ORIGIN = { session: 0, sequence: 0, lowestUnanswered: 0 };
const KEYS = 'abcdefghijkl'.split('');

/** Small thresholds, so that bulk deletions and separately stored values occur. */
const emptyState = (): KvState =>
  createMemoryState(undefined, {
    ...SMALL_CACHE,
    cacheBytes: 64 * 1024,
    bulkDeleteKeysMin: 3,
    outOfLineBytes: 3,
  });

async function newState(): Promise<KvState> {
  const state = emptyState();
  await bootstrap(state);
  return state;
}

const at = (nowMs: number) => (): ExpiryTime => ({ expiredMs: nowMs, dueMs: nowMs });
const txn = (success: TxnCommand['success'], more: Partial<TxnCommand> = {}): Command => ({
  type: 'txn',
  origin: NO_ORIGIN,
  compares: [],
  success,
  failure: [],
  ...more,
});
const putFor = (key: string, ttlMs: number): Command => txn([op.put(key, '1', { ttlMs })]);
const expiredKeys = (state: KvState, nowMs: number, max: number): Promise<readonly Uint8Array[]> =>
  call((done) => state.expiredKeys(nowMs, max, done));

async function runAt(
  state: KvState,
  wallMs: number,
  command: Command,
  lastRevision?: number,
): Promise<CommandResult | undefined> {
  const batch = {
    ballot: { counter: 1, replicaId: 1 },
    clusterMs: 0,
    wallMs,
    commands: [encodeCommand(command)],
  };
  const value = { type: 'batch', bytes: encodeBatch(batch) } as const;
  if (lastRevision !== undefined) return state.apply(state.appliedThrough + 1, value, lastRevision)[0];
  return (await apply(state, value))[0];
}

async function scan(
  state: KvState,
  nowMs: number,
  more: Partial<ScanRequest>,
): Promise<{ entries: Entry[]; count: number }> {
  const found = { entries: [] as Entry[], count: 0 };
  for (let from: Uint8Array | null = bytes(''); from !== null;) {
    const request = scanRequest({ ...more, from });
    const page: ScanPage = await call((done) =>
      state.scan(request, done, more.revision ? undefined : at(nowMs)),
    );
    found.entries.push(...page.entries);
    found.count += page.count;
    from = page.next;
  }
  return found;
}

interface Version {
  readonly value: string;
  readonly version: number;
  readonly expiresMs: number | undefined;
}

const versionOf = (entry: Entry | null): Version | undefined =>
  entry === null
    ? undefined
    : { value: text(entry.value), version: entry.version, expiresMs: entry.expiresMs };

class Model {
  readonly keys = new Map<string, Version>();
  /** The keys after each revision. */
  readonly revisions = [new Map<string, Version>()];
  events: string[] = [];
  clockMs = 0;
  /** When each revision was created. */
  readonly revisionTimesMs = [0];

  beginSlot(wallMs: number): void {
    this.clockMs = Math.max(this.readClockMs, wallMs);
  }

  get readClockMs(): number {
    return [...this.keys.values()].some(({ expiresMs }) => expiresMs !== undefined) ? this.clockMs : 0;
  }

  live(key: string, nowMs = this.clockMs, keys = this.keys): Version | undefined {
    const version = keys.get(key);
    return (version?.expiresMs ?? Number.POSITIVE_INFINITY) > nowMs ? version : undefined;
  }

  delete(keys: readonly string[]): void {
    for (const key of keys) this.keys.delete(key);
    this.events.push(...keys.map((key) => `delete ${key}`));
    if (keys.length > 0) this.revisions.push(new Map(this.keys));
  }

  expire(keys: readonly string[]): void {
    this.delete([...new Set(keys)].filter((key) => this.keys.has(key) && !this.live(key)));
  }

  put(key: string, value: string, expiresMs?: number): void {
    this.expire([key]);
    this.keys.set(key, { value, version: (this.keys.get(key)?.version ?? 0) + 1, expiresMs });
    this.events.push(`put ${key}`);
    this.revisions.push(new Map(this.keys));
  }
}

/** Applies a random command to the model, and returns it with the fields that its result must have. */
function randomCommand(model: Model, below: (limit: number) => number): [Command, Record<string, unknown>] {
  const key = KEYS[below(KEYS.length)] as string;
  const value = String(below(200));
  const ttlMs = 1 + below(60);
  const live = model.live(key);
  const liveFromKey = KEYS.filter((each) => each >= key && model.live(each));
  switch (below(14)) {
    case 0:
      model.put(key, value);
      return [put(key, value), {}];
    case 1:
      model.delete(live ? [key] : []);
      return below(2) === 0
        ? [del(key), { deleted: live ? 1 : 0 }]
        : [txn([op.delete(key)]), { results: [{ type: 'deleted', deleted: live ? 1 : 0 }] }];
    case 2:
      model.delete(liveFromKey);
      return [delRange(key, ''), { deleted: liveFromKey.length }];
    case 3:
      model.put(key, String(Number(live?.value ?? 0) + 1), live?.expiresMs);
      return [txn([op.add(key, 1)]), {}];
    case 4:
      model.put(key, value, live?.expiresMs);
      return [txn([op.put(key, value, { keepLease: true })]), {}];
    case 5: {
      if (!live) model.put(key, value, model.clockMs + ttlMs);
      const compares = [{ key: bytes(key), target: 'exists', exists: false }] as const;
      return [txn([op.put(key, value, { ttlMs })], { compares }), { succeeded: !live }];
    }
    case 6: {
      const count = {
        from: bytes(key),
        to: bytes(''),
        target: 'count',
        comparison: '=',
        number: liveFromKey.length,
      } as const;
      const compares = [
        { key: bytes(key), target: 'version', comparison: '=', number: live?.version ?? 0 },
      ] as const;
      return [txn([], { ranges: [count], compares }), { succeeded: true }];
    }
    case 7: {
      const keys = [key, key, ...KEYS.filter(() => below(3) === 0)];
      model.expire(keys);
      return [{ type: 'expire-keys', keys: keys.map(bytes) }, {}];
    }
    case 8:
      return [txn([op.get(live ? 'absent' : key)]), { results: [{ type: 'entry', entry: null }] }];
    default:
      model.put(key, value, model.clockMs + ttlMs);
      return [txn([op.put(key, value, { ttlMs })]), {}];
  }
}

async function copyBySnapshot(state: KvState): Promise<KvState> {
  const reader = await call<SnapshotReader>((done) => state.openFlushed('all', done));
  const copy = emptyState();
  await install(copy, await readSnapshot(reader), reader.slot);
  return copy;
}

async function checkReads(state: KvState, model: Model, readMs: number, revision: number): Promise<void> {
  const nowMs = Math.max(readMs, model.readClockMs);
  const keys = revision === 0 ? model.keys : model.revisions[revision];
  const shownMs = revision === 0 ? nowMs : model.revisionTimesMs[revision];
  const expected = KEYS.flatMap((key) => model.live(key, shownMs, keys) ?? []);
  assert.deepEqual((await scan(state, nowMs, { revision, limit: 3 })).entries.map(versionOf), expected);
  assert.equal((await scan(state, nowMs, { revision, countOnly: true })).count, expected.length);
  for (const key of KEYS) {
    const request = { type: 'get', timeoutMs: 1, consistency: 'stale', key: bytes(key), revision } as const;
    const entry =
      revision === 0
        ? state.get(request.key, at(nowMs))
        : await call<Entry | null>((done) => state.getAt(request, done));
    assert.deepEqual(versionOf(entry), model.live(key, shownMs, keys));
  }
  const due = KEYS.filter((key) => model.keys.has(key) && !model.live(key, nowMs));
  due.sort((a, b) => (model.keys.get(a)?.expiresMs ?? 0) - (model.keys.get(b)?.expiresMs ?? 0));
  assert.deepEqual((await expiredKeys(state, readMs, 3)).map(text), due.slice(0, 3));
  assert.equal(state.mayHaveExpiredKeys(readMs), due.length > 0);
}

test('keys expire as in the model, under flushes, reloads, snapshots and clocks that go backward', async (t) => {
  for (let seed = 1; seed <= 6; seed += 1) {
    const random = randomFrom(seed);
    const below = (limit: number): number => Math.floor(random() * limit);
    const model = new Model();
    const neverFlushed = await newState();
    neverFlushed.watchRevisions(true);
    let state = await newState();
    let wallMs = 1_800_000_000_000;
    for (let step = 0; step < 250; step += 1) {
      wallMs += below(16) - 5;
      model.beginSlot(wallMs);
      model.events = [];
      const [command, expected] = randomCommand(model, below);
      while (model.revisionTimesMs.length < model.revisions.length) model.revisionTimesMs.push(wallMs);
      const result = await runAt(state, wallMs, command);
      assert.deepEqual(result, { ...result, ...expected }, `seed ${seed}, step ${step}`);
      await runAt(neverFlushed, wallMs, command);
      assert.equal(state.stateHash, neverFlushed.stateHash);
      assert.equal(state.revision, model.revisions.length - 1);
      const revisions = neverFlushed.takeRevisions();
      const events = revisions.flatMap((each) =>
        each.events.map(
          (event) => `${event.type} ${text(event.type === 'put' ? event.entry.key : event.key)}`,
        ),
      );
      if (revisions.every(({ overflowRange }) => overflowRange === undefined))
        assert.deepEqual(events, model.events);

      const disturbance = below(20);
      if (disturbance < 3) await flush(state);
      if (disturbance === 0) await call<void>((done) => state.reload(done));
      if (disturbance === 3) state = await copyBySnapshot(state);
      if (disturbance === 4) state.captureSnapshot();
      if (disturbance <= 3) await call<void>((done) => state.scrub(done));
      if (below(2) === 0)
        await checkReads(
          state,
          model,
          wallMs + below(30) - 10,
          below(2) * Math.max(0, state.revision - below(6)),
        );
      if (disturbance === 4) await call<void>((done) => state.persistSnapshot(done));
    }
  }
  t.pass();
});

test('a backlog larger than a page is found in order, from disk and from memory', async (t) => {
  const state = await newState();
  const keys = Array.from({ length: 900 }, (_, i) => `key/${i}`);
  const puts = keys.map((key, i) => op.put(key, '', { ttlMs: 1 + i }));
  await runAt(state, 1_000, txn(puts.filter((_, i) => i % 3 !== 0)));
  await flush(state);
  await runAt(state, 1_000, txn(puts.filter((_, i) => i % 3 === 0)));
  const deleted: string[] = [];
  while (state.mayHaveExpiredKeys(1_800)) {
    const due = await expiredKeys(state, 1_800, 140);
    deleted.push(...due.map(text));
    await runAt(state, 1_800, { type: 'expire-keys', keys: due });
  }
  t.same(deleted, keys.slice(0, 800));
  t.equal(state.keys, 100);
});

test('a key that is stored during a search is found by the next one', async (t) => {
  const state = await newState();
  await runAt(state, 1_000, putFor('late', 500));
  const search = expiredKeys(state, 1_000, 10);
  state.captureSnapshot();
  await Promise.all([runAt(state, 1_000, putFor('early', 5), Number.POSITIVE_INFINITY), search]);
  t.ok(state.mayHaveExpiredKeys(1_005));
  t.same((await expiredKeys(state, 1_005, 10)).map(text), ['early']);
});

test('a read fails if the time leaves in doubt whether the key has expired', async (t) => {
  const state = await newState();
  await runAt(state, 1_000, putFor('a', 100));
  const inDoubt = (): ExpiryTime => ({ expiredMs: 0, dueMs: 1_100 });
  t.throws(() => state.get(bytes('a'), inDoubt), { code: 'KVD_UNAVAILABLE' });
  await t.rejects(
    call((done) => state.scan(scanRequest({ countOnly: true }), done, inDoubt)),
    { code: 'KVD_UNAVAILABLE' },
  );
  t.match(
    state.get(bytes('a'), () => ({ expiredMs: 0, dueMs: 1_099 })),
    { expiresMs: 1_100, lease: 0 },
  );
});

test('one revision expires a whole backlog for readers, and earlier revisions keep it', async (t) => {
  const state = await newState();
  await runAt(state, 1_000, txn(KEYS.map((key) => op.put(key, '', { ttlMs: 100 }))));
  t.notOk(state.isExpiryDecided(1_100));
  await runAt(state, 1_100, { type: 'expire-keys', keys: [bytes('a')] });
  t.ok(state.isExpiryDecided(1_100));
  t.equal((await scan(state, 0, { countOnly: true })).count, 0);
  t.equal((await scan(state, 0, { countOnly: true, revision: 1 })).count, KEYS.length);
});

test('the expiry clock is set back only from the time that the leader has checked', async (t) => {
  const state = await newState();
  await runAt(state, 9_000, putFor('a', 100));
  await runAt(state, 1_000, { type: 'rewind-expiry-clock', fromMs: 8_000 });
  t.equal(state.expiryClockMs, 9_000);
  await runAt(state, 1_000, { type: 'rewind-expiry-clock', fromMs: 9_000 });
  await runAt(state, 1_000, putFor('b', 100));
  t.equal(state.get(bytes('b'))?.expiresMs, 1_100);
});

test('a point-in-time restore can stop between the deletion of an expired key and its replacement', async (t) => {
  const state = await newState();
  await runAt(state, 1_000, putFor('a', 100));
  await runAt(state, 1_100, put('a', 'new'), 2);
  t.same([state.revision, state.keys], [2, 0]);
});

test('the scrub detects a missing index record', async (t) => {
  const state = await newState();
  await runAt(state, 1_000, putFor('a', 100));
  await flush(state);
  const range = kindRange(state.model.generation, KIND_EXPIRY_INDEX, KIND_EXPIRY_INDEX);
  const pairs = await call<readonly Pair[]>((done) =>
    run(state.store, firstPairs(state.store, 1, range), done),
  );
  await call<void>((done) =>
    state.store.batch(
      pairs.map(([key]) => ({ key, value: null })),
      done,
    ),
  );
  await t.rejects(
    call<void>((done) => state.scrub(done)),
    /expiry index/,
  );
});

test('time does not change a state without such keys', async (t) => {
  const [early, late] = [await newState(), await newState()];
  await runAt(early, 1_000, put('a', '1'));
  await runAt(late, 2_000, put('a', '1'));
  t.equal(early.stateHash, late.stateHash);
  t.notOk(early.model.expiry.wasEverUsed);
});

test('a TTL is rejected if it is invalid, has a lease, or is below kvd/', async (t) => {
  for (const ttlMs of [0, -1, 1.5, Number.NaN, 2 ** 53])
    t.throws(() => op.put('a', '', { ttlMs }), /ttlMs must be/);
  t.throws(() => op.put('a', '', { ttlMs: 1, lease: 7 }), /cannot be combined/);
  t.throws(() => op.put('a', '', { ttlMs: 1, keepLease: true }), /cannot be combined/);
  t.throws(() => op.put('kvd/lock/a', '', { ttlMs: 1 }), /below kvd\//);
});
