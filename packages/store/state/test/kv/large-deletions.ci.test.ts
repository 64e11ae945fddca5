/**
 * Deletions of very many keys: their records are prefetched before the slot is applied, and the resulting state is the
 * same as if the keys were deleted one by one. The tests count reads rather than measure time.
 */
import { deepStrictEqual, strictEqual } from 'node:assert';
import { CLUSTER_VERSION, type Command, type CommandResult, encodeCommand } from '@kvd/store-protocol';
import { test } from 'tap';
import { LeaseTable } from '../../src/lease/lease-table.js';
import { type KeyRange, MemoryContent, MemoryStore, type RangeReader } from '@kvd/storage';
import { KvState } from '../../src/kv-state.js';
import { putRecord } from '../../src/kv/kv-record.js';
import { initialStateOps, freshState } from '../../src/persistence/state-loader.js';
import { generationPrefix, kvKey } from '../../src/persistence/state-records.js';
import { setClusterVersion } from '../cluster-version.js';
import {
  apply,
  batch,
  bytes,
  call,
  delRange,
  flush,
  put,
  putAll,
  randomFrom,
  run,
  scanAll,
  text,
} from '../helpers.js';
import { testSeed } from '../../../../../test/support/random.js';

const NO_ORIGIN = { session: 0, sequence: 0, lowestUnanswered: 0 };
const KEYS = 2_000;

/** A store that counts its reads. */
class CountingStore extends MemoryStore {
  lookups = 0;
  readers = 0;
  lastRanges: readonly KeyRange[] = [];

  override get(key: Buffer): Buffer | undefined {
    this.lookups += 1;
    return super.get(key);
  }

  override range(...ranges: readonly KeyRange[]): RangeReader {
    this.readers += 1;
    this.lastRanges = ranges;
    return super.range(...ranges);
  }
}

function open(bulkDeleteKeysMin?: number): { state: KvState; store: CountingStore } {
  const content = new MemoryContent();
  content.apply(initialStateOps());
  const store = new CountingStore(content);
  const together = bulkDeleteKeysMin === undefined ? {} : { bulkDeleteKeysMin };
  const options = {
    cacheBytes: 0,
    outOfLineBytes: 8,
    spanRevisions: 50,
    versionLayout: 'spans',
    ...together,
  } as const;
  return { state: new KvState(store, freshState(), options), store };
}

const name = (i: number): string => `big/${String(i).padStart(6, '0')}`;

function txnOfPuts(first: number, count: number, lease = 0, value = 'v'): Command {
  const success = Array.from({ length: count }, (_, i) => {
    return { type: 'put', key: bytes(name(first + i)), value: bytes(value), lease } as const;
  });
  return { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] };
}

/** Writes keys directly to the disk, which is much faster than applying puts. The state's hash does not cover them. */
function storeKeys(store: MemoryStore, count: number): Promise<void> {
  const prefix = generationPrefix(freshState().head.generation);
  const options = { revision: 1, lease: { id: 0 }, outOfLineBytes: 8 };
  const value = bytes('v');
  const ops = Array.from({ length: count }, (_, i) => {
    const key = name(i);
    return { key: kvKey(prefix, key), value: putRecord(bytes(key), value, null, options) };
  });
  return call<void>((done) => store.batch(ops, done));
}

function foresee(state: KvState, command: Command): Promise<CommandResult | null> {
  return new Promise((resolve) => {
    state.prefetch(encodeCommand(command), resolve);
  });
}

test('a range deletion is prefetched before it is proposed, and stays correct while other writes change the range', async (t) => {
  const { state, store } = open();
  for (let first = 0; first < KEYS; first += 1000) await run(state, [txnOfPuts(first, 1000)]);
  await flush(state);
  const command = delRange('big/', 'big0');
  t.ok(state.readsRanges(encodeCommand(command)));
  t.notOk(state.readsRanges(encodeCommand(put('a', ''))));
  t.equal(await foresee(state, command), null);
  // Add one key, delete one, update one, and flush all of it.
  await run(state, [put(name(KEYS), ''), put(name(1), 'anew')]);
  await flush(state);
  await run(state, [{ type: 'delete', origin: NO_ORIGIN, key: bytes(name(0)) }]);
  await flush(state);
  const before = { lookups: store.lookups, readers: store.readers };
  const value = batch([command]);
  t.ok(state.prepare(value, () => t.fail('nothing is left to read')));
  t.match(state.apply(state.appliedThrough + 1, value), [{ type: 'deleted', deleted: KEYS }]);
  t.strictSame(
    { lookups: store.lookups, readers: store.readers },
    before,
    'apply reads nothing from the disk',
  );
  t.equal(state.get(bytes(name(KEYS))), null);
});

test('an oversized deletion is rejected before it is proposed, unless it was already applied', async (t) => {
  const { state, store } = open();
  const [opened] = await run(state, [{ type: 'open-session' }]);
  const session = opened?.type === 'session' ? opened.session : 0;
  const done = delRange('big/', 'big0', { session, sequence: 1, lowestUnanswered: 1 });
  await run(state, [txnOfPuts(0, 10)]);
  t.match(await run(state, [done]), [{ deleted: 10 }]);
  await flush(state);
  await storeKeys(store, 100_001);
  const { revision } = state;
  t.match(await foresee(state, delRange('big/', 'big0')), { type: 'error', code: 'KVD_TOO_LARGE' });
  t.equal(await foresee(state, done), null, 'it gets its stored answer');
  t.match(await run(state, [done]), [{ deleted: 10 }]);
  t.equal(await foresee(state, delRange('big/', name(100_000))), null, 'as many as a revision can delete');
  t.equal(state.revision, revision);
});

test('revoking a lease with many keys does not look them up one by one', async (t) => {
  const { state, store } = open();
  const [granted] = await run(state, [{ type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 1000 }]);
  const lease = granted?.type === 'lease' ? granted.lease : 0;
  for (let first = 0; first < KEYS; first += 1000) await run(state, [txnOfPuts(first, 1000, lease)]);
  await flush(state);
  await run(state, [put(name(0), 'no longer its')]);
  const before = store.lookups;
  const [ended] = await run(state, [{ type: 'lease-revoke', origin: NO_ORIGIN, lease }]);
  t.match(ended, { type: 'deleted', deleted: KEYS - 1 });
  t.equal(store.lookups, before);
  t.ok(state.get(bytes(name(0))));
});

test('leases that expire at the same time are ended in batches', async (t) => {
  const { state } = open();
  const grants = Array.from(
    { length: 4 },
    () => ({ type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 1000 }) as const,
  );
  const leases = (await run(state, grants)).map((result) => (result.type === 'lease' ? result.lease : 0));
  for (const [n, lease] of leases.entries())
    for (let i = 0; i < 4; i += 1) await run(state, [txnOfPuts(n * 10_000 + i * 1000, 1000, lease)]);
  t.strictSame(state.dueLeases(2000, 64), leases.slice(0, 2), 'no more than 10,000 keys at once');
});

test("an expired lease does not wait behind thousands of another owner's leases that expired earlier", async (t) => {
  const leases = new LeaseTable();
  for (let id = 1; id <= 5_000; id += 1) leases.grant({ id }, { ttlMs: 1, expiresMs: id, owner: 'crowd' });
  leases.grant({ id: 5_001 }, { ttlMs: 1, expiresMs: 9_000, owner: 'lock' });
  t.strictSame(leases.due(9_000, 4), [1, 5_001, 2, 3]);
});

test('deleting keys in bulk or one by one gives the same results and hashes', async (t) => {
  const seed = testSeed();
  t.comment(`seed ${seed}`);
  const random = randomFrom(seed);
  const int = (below: number): number => Math.floor(random() * below);
  const states = [open(1).state, open(Number.POSITIVE_INFINITY).state];
  const granted = await Promise.all(
    states.map((state) => run(state, [{ type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 1e6 }])),
  );
  const lease = granted[0]?.[0]?.type === 'lease' ? granted[0][0].lease : 0;
  const range = (): { from: Uint8Array; to: Uint8Array } => {
    const first = int(300);
    return { from: bytes(name(first)), to: bytes(name(first + 1 + int(200))) };
  };
  const command = (): Command => {
    const kind = int(4);
    if (kind === 0) return { type: 'delete-range', origin: NO_ORIGIN, ...range() };
    if (kind === 1) return put(name(int(400)), 'x'.repeat(int(20)));
    if (kind === 2) return txnOfPuts(int(300), 1 + int(100), random() < 0.5 ? lease : 0, 'y'.repeat(int(20)));
    const success = [
      { type: 'delete-range', ...range() },
      { type: 'get', key: bytes(name(int(400))) },
      { type: 'put', key: bytes('other'), value: bytes('z'), lease: 0 },
    ] as const;
    return { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] };
  };
  let deleted = 0;
  for (let slot = 0; slot < 150; slot += 1) {
    const value = batch(Array.from({ length: 1 + int(4) }, command));
    const [together, single] = await Promise.all(states.map((state) => apply(state, value)));
    deepStrictEqual(together, single);
    strictEqual(states[0]?.stateHash, states[1]?.stateHash, `slot ${slot}`);
    for (const state of states) if (random() < 0.2) await flush(state);
    for (const result of single ?? []) if (result.type === 'deleted') deleted += result.deleted;
  }
  t.ok(deleted > 500, `${deleted} keys were deleted`);
  for (const state of states) {
    await flush(state);
    await call<void>((done) => state.scrub(done));
  }
});

test('a scan does not read the keys of a range deletion that is not on disk yet, and misses no other', async (t) => {
  const random = randomFrom(testSeed());
  const pick = (bound: number): number => Math.floor(random() * bound);
  const { state, store } = open(2);
  const live = new Set<string>();
  for (let step = 0; step < 300; step += 1) {
    const [first, count] = [pick(200), 1 + pick(40)];
    const isPut = random() < 0.6;
    await run(state, [isPut ? txnOfPuts(first, count) : delRange(name(first), name(first + count))]);
    for (let i = first; i < first + count; i += 1) live[isPut ? 'add' : 'delete'](name(i));
    if (random() < 0.2) await flush(state);
    const [from, to, reverse] = [name(pick(100)), name(100 + pick(150)), random() < 0.5];
    const found = await scanAll(state, { from: bytes(from), to: bytes(to), reverse, limit: 1 + pick(50) });
    const expected = [...live].filter((key) => key >= from && key < to).sort();
    deepStrictEqual(
      found.map(({ key }) => text(key)),
      reverse ? expected.reverse() : expected,
    );
  }
  await run(state, [txnOfPuts(0, 250)]);
  await flush(state);
  await run(state, [delRange(name(0), name(249))]);
  t.equal((await scanAll(state)).length, 1);
  const deleted = kvKey(generationPrefix(freshState().head.generation), name(100));
  t.ok(store.lastRanges.every(({ gte, lt }) => deleted.compare(gte) < 0 || deleted.compare(lt) >= 0));
});

test('nor does it read those of a deletion of everything, which spares the keys below kvd/', async (t) => {
  const { state, store } = open(2);
  await setClusterVersion(state, CLUSTER_VERSION);
  await run(state, [putAll(['kvd/kept', 'user/1', 'user/2', 'user/3'])]);
  await flush(state);
  await run(state, [delRange('', '')]);
  t.same(
    (await scanAll(state)).map(({ key }) => text(key)),
    ['kvd/kept'],
  );
  const deleted = kvKey(generationPrefix(freshState().head.generation), 'user/2');
  t.ok(store.lastRanges.every(({ gte, lt }) => deleted.compare(gte) < 0 || deleted.compare(lt) >= 0));
});
