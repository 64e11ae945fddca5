/**
 * Historical reads, scans and events, compared with a model that retains everything, across flushes, reloads, snapshots
 * and compaction. Also covers transactions, leases and outcome queries.
 */
import {
  type Command,
  type CommandResult,
  type Compare,
  encodeCommand,
  encodeResponse,
  type HistoryPage,
  type HistoryPosition,
  type KvEvent,
  LEASE_KEYS_MAX,
  CLUSTER_VERSION,
  PAGE_BYTES_MAX,
  PRINCIPAL_BYTES_MAX,
  REASON_BYTES_MAX,
  type TxnOperation,
} from '@kvd/store-protocol';
import type { Value } from '@kvd/paxos';
import type { Done } from '@kvd/log-core';
import { test } from 'tap';
import {
  type KeyRange,
  MemoryContent,
  MemoryStore,
  type OrderedStore,
  type RangeReader,
  type StoreOp,
} from '@kvd/storage';
import { KvState } from '../../src/kv-state.js';
import type { KvStateOptions } from '../../src/kv-state-options.js';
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

/** Most values in the fuzz test are stored out of line, and some inline. */
const OPTIONS = {
  cacheBytes: 2000,
  outOfLineBytes: 6,
  bulkDeleteKeysMin: 3,
  spanRevisions: 50,
  initialScanEvents: 20,
  versionLayout: 'spans',
} as const;
const NO_ORIGIN = { session: 0, sequence: 0, lowestUnanswered: 0 };
const MEMBER = { replicaId: 1, role: 'voter', incarnation: 'ab'.repeat(16), address: '127.0.0.1:1' } as const;
/** The latest cluster version is in effect from the second slot on. */
const INITIAL_CONFIGURATION = {
  type: 'configuration',
  configuration: {
    clusterId: 'cd'.repeat(16),
    alpha: 1,
    replaces: 0,
    members: [MEMBER],
    acceptQuorum: 0,
    level: CLUSTER_VERSION,
  },
} as const;

function putsOf(keys: readonly string[], value: string): TxnOperation[] {
  return keys.map((key) => ({ type: 'put', key: bytes(key), value: bytes(value), lease: 0 }));
}

function txn(
  compares: readonly Compare[],
  success: readonly TxnOperation[],
  failure: readonly TxnOperation[] = [],
): Command {
  return { type: 'txn', origin: NO_ORIGIN, compares, success, failure };
}

const putOp = (key: string, value: string, lease = 0): TxnOperation => ({
  type: 'put',
  key: bytes(key),
  value: bytes(value),
  lease,
});
const getOp = (key: string): TxnOperation => ({ type: 'get', key: bytes(key) });
const addOp = (key: string, delta: bigint): TxnOperation => ({ type: 'add', key: bytes(key), delta });

function getAt(state: KvState, key: string, revision: number): Promise<string | null> {
  const request = { type: 'get', timeoutMs: 1, consistency: 'stale', key: bytes(key), revision } as const;
  return call<{ readonly value: Uint8Array } | null>((done) => state.getAt(request, done)).then((entry) =>
    entry === null ? null : text(entry.value),
  );
}

async function history(state: KvState, from: string, to: string, revision: number): Promise<HistoryPage[]> {
  const pages: HistoryPage[] = [];
  let start: HistoryPosition | null = { revision, index: 0 };
  while (start !== null) {
    const query = { from: bytes(from), to: bytes(to), start, limit: 0, previous: true };
    const page: HistoryPage = await call((done) => state.history(query, done));
    pages.push(page);
    start = page.next;
  }
  return pages;
}

async function historyBack(state: KvState, from: string, to: string, limit: number): Promise<HistoryPage[]> {
  const pages: HistoryPage[] = [];
  let before: HistoryPosition | null = { revision: 0, index: 0 };
  while (before !== null) {
    const query = { from: bytes(from), to: bytes(to), before, limit };
    const page: HistoryPage = await call((done) => state.historyBack(query, done));
    if (limit > 0 && page.revisions.length > limit) throw new Error('more revisions than the limit');
    pages.push(page);
    before = page.next;
  }
  return pages;
}

/** An event as one line: revision, key, new value and previous one. */
function line(revision: number, event: KvEvent): string {
  const before = event.previous === null ? '-' : text(event.previous.value);
  const key = event.type === 'put' ? event.entry.key : event.key;
  return `${revision} ${text(key)} ${event.type === 'put' ? text(event.entry.value) : '-'} ${before}`;
}

function lines(pages: readonly HistoryPage[]): string[] {
  return pages.flatMap(({ revisions }) =>
    revisions.flatMap(({ revision, events }) => events.map((event) => line(revision, event))),
  );
}

/** Reorders lines that arrived newest revision first. Lines within a revision are already in order. */
function oldestFirst(back: readonly string[]): string[] {
  const groups: string[][] = [];
  for (const each of back) {
    const last = groups.at(-1);
    if (last?.[0]?.split(' ')[0] === each.split(' ')[0]) last?.push(each);
    else groups.push([each]);
  }
  return groups.reverse().flat();
}

for (const kind of KINDS) {
  test(`fuzzed historical reads agree with a model that retains everything, on ${kind}`, async (t) => {
    const seed = testSeed(20_26);
    t.comment(`KVD_TEST_SEED=${seed}`);
    const random = randomFrom(seed);
    const pick = (n: number): number => Math.floor(random() * n);
    // Names with zero bytes, and names that are prefixes of one another, to test the order of encoded keys.
    const names = Array.from(
      { length: 40 },
      (_, i) => ['a', 'a\0', 'kvd/', 'ab', 'kvd/a\0', 'kve', 'b\xff'][i % 7] + `${i % 8}`,
    );
    const key = (): string => names[pick(names.length)] ?? 'a';
    // The first versions are written in the layout of older directories, so a reload finds both layouts.
    const options: { -readonly [K in keyof KvStateOptions]: KvStateOptions[K] } = {
      ...OPTIONS,
      versionLayout: 'one-order',
    };
    let state = new KvState(await freshStore(t, kind), freshState(), options);
    const witness = smallState();
    /** The whole state after every revision. */
    const states: Map<string, string>[] = [new Map()];
    const events: string[] = [];
    const log: Value[] = [];
    /** The compact revisions of all keys and of the system keyspace. */
    let [compacted, programs] = [0, 0];
    const compactedIn = (from: string, to: string): number =>
      from < 'kvd0' && (to === '' || to > 'kvd/') ? Math.max(compacted, programs) : compacted;
    /** A revision at which these keys can be read. In a scan, revision 0 means the current revision. */
    const pastOf = (from: string, to: string): number => {
      const oldest = compactedIn(from, to);
      return Math.max(Math.min(1, states.length - 1), oldest + pick(states.length - oldest));
    };
    for (const each of [state, witness]) await apply(each, INITIAL_CONFIGURATION);
    log.push(INITIAL_CONFIGURATION);

    const change = (changes: ReadonlyMap<string, string | null>): void => {
      const before = states.at(-1) ?? new Map();
      const after = new Map(before);
      const lived = [...changes].filter(([name, value]) => value !== null || before.has(name));
      if (lived.length === 0) return;
      for (const [name, value] of lived) {
        events.push(`${states.length} ${name} ${value ?? '-'} ${before.get(name) ?? '-'}`);
        if (value === null) after.delete(name);
        else after.set(name, value);
      }
      states.push(after);
    };

    // Both stores get the same steps. Only the store differs, so LevelDB, which is slower, stops earlier.
    const steps = scaled(kind === 'LevelDB' ? 80 : 160, 300);
    const unseen = new Set(['one-order', 'spans', 'compact', 'compact-programs', 'install']);
    // The run continues until all of these have happened, and ends with a step that checks the historical reads.
    for (let step = 0; step < steps || unseen.size > 0 || step % 10 !== 1; step += 1) {
      const commands: Command[] = [];
      for (let i = pick(6); i >= 0; i -= 1) {
        const dice = pick(10);
        const present = states.at(-1) ?? new Map<string, string>();
        if (dice === 0) {
          const [from = '', to = ''] = [key(), key()].sort();
          commands.push(delRange(from, to));
          // A range deletion spares the system keyspace, unless it lies inside it.
          const isSpared = (name: string): boolean =>
            name.startsWith('kvd/') && !(from >= 'kvd/' && to <= 'kvd0');
          const gone = [...present.keys()]
            .filter((name) => name >= from && name < to && !isSpared(name))
            .sort();
          change(new Map(gone.map((name) => [name, null])));
        } else if (dice < 3) {
          const name = key();
          commands.push(del(name));
          change(new Map([[name, null]]));
        } else if (dice < 6) {
          const name = key();
          const value = `v${pick(1e6)}`;
          commands.push(put(name, value));
          change(new Map([[name, value]]));
        } else {
          // Moves two keys if a third one exists, else deletes one of them.
          const [a, b, c] = [key(), key(), key()];
          if (a === b) continue;
          const value = `t${pick(1e6)}`;
          commands.push(
            txn(
              [{ key: bytes(c), target: 'exists', exists: true }],
              [putOp(a, value), putOp(b, value)],
              [{ type: 'delete', key: bytes(a) }],
            ),
          );
          change(
            present.has(c)
              ? new Map([
                  [a, value],
                  [b, value],
                ])
              : new Map([[a, null]]),
          ); // prettier-ignore
        }
      }
      const value = batch(commands, step);
      log.push(value);
      assert.deepEqual(
        await apply(state, value),
        await apply(witness, value),
        `results of slot ${log.length}`,
      );
      const what = pick(12);
      if (what < 4) await flush(state);
      else if (what === 4) state.captureSnapshot();
      else if (what === 5) {
        if (step > 30 && !unseen.has('one-order')) options.versionLayout = 'spans';
        unseen.delete(options.versionLayout);
        await call<void>((done) => state.reload(done));
        for (let slot = state.appliedThrough; slot < log.length; slot += 1)
          await apply(state, log[slot] ?? { type: 'noop' });
      } else if (what === 6 && (unseen.has('compact-programs') || pick(3) === 0)) {
        const revision = pick(states.length);
        const types = ['compact', 'compact-programs'] as const;
        const type = types.find((each) => unseen.has(each)) ?? types[pick(2)] ?? 'compact';
        if (type === 'compact') compacted = Math.max(compacted, revision);
        else programs = Math.max(programs, revision);
        unseen.delete(type);
        const compact = batch([{ type, revision }], step);
        log.push(compact);
        assert.deepEqual(await apply(state, compact), [{ type: 'done' }]);
        await apply(witness, compact);
      } else if (what === 7 && (unseen.has('install') || pick(4) === 0)) {
        // Another replica installs the snapshot, and the test continues with it.
        const reader = await call<Parameters<Parameters<KvState['openFlushed']>[1]>[1]>((done) =>
          state.openFlushed('all', done),
        );
        const other = new KvState(await freshStore(t, kind), freshState(), options);
        await install(other, await readSnapshot(reader), reader.slot);
        state = other;
        unseen.delete('install');
      }
      assert.equal(state.stateHash, witness.stateHash);
      if (step % 10 !== 0) continue;

      if (states.length === 1) continue;
      const name = key();
      const known = pastOf(name, `${name}\0`);
      assert.equal(
        await getAt(state, name, known),
        states[known]?.get(name) ?? null,
        `${name} after revision ${known}`,
      );
      const [from = '', to = ''] = [key(), key()].sort();
      const past = pastOf(from, to);
      const then = states[past] ?? new Map<string, string>();
      const reverse = pick(2) === 0;
      const wanted = [...then]
        .filter(([found]) => found >= from && found < to)
        .sort(([a], [b]) => (a < b ? -1 : 1));
      if (reverse) wanted.reverse();
      const found: string[][] = [];
      // A filtered search, which may omit entries that do not contain this digit.
      const digit = String(pick(10));
      const inKeys = pick(2) === 0;
      const hasDigit = ([name = '', value = '']: readonly string[]): boolean =>
        value.includes(digit) || (inKeys && name.includes(digit));
      const matches = (record: Uint8Array, start: number): boolean =>
        text(record.subarray(start)).includes(digit);
      const search = pick(2) === 0 ? {} : { prefilter: { inKeys, inValues: true, matches } };
      let range: { from: Uint8Array; to: Uint8Array } | null = { from: bytes(from), to: bytes(to) };
      while (range !== null) {
        const page = await scanPage(state, {
          ...range,
          ...search,
          reverse,
          revision: past,
          limit: 1 + pick(4),
        });
        assert.equal(page.revision, past);
        for (const entry of page.entries) found.push([text(entry.key), text(entry.value)]);
        if (page.next === null) range = null;
        else range = reverse ? { ...range, to: page.next } : { ...range, from: page.next };
        // Changes between two pages must not be visible.
        if (pick(4) === 0) await flush(state);
      }
      const isSearch = 'prefilter' in search;
      assert.deepEqual(
        isSearch ? found.filter(hasDigit) : found,
        isSearch ? wanted.filter(hasDigit) : wanted,
        `${isSearch ? `search for ${digit}` : 'scan'} from ${from} to ${to} after revision ${past}`,
      );
      const gone = compactedIn(from, to);
      const since = gone + 1 + pick(states.length - gone);
      assert.deepEqual(
        lines(await history(state, from, to, since)),
        events.filter((event) => {
          const [revision, changed = ''] = event.split(' ');
          return Number(revision) >= since && changed >= from && changed < to;
        }),
        `events from revision ${since} on`,
      );
      for (const [first, end] of [
        [from, to],
        [name, `${name}\0`],
        ['', ''],
      ] as const) {
        const back = lines(await historyBack(state, first, end, pick(4)));
        const isWanted = ([revision, changed = '']: string[]): boolean =>
          Number(revision) > compactedIn(first, end) && changed >= first && (end === '' || changed < end);
        const expected = events.filter((event) => isWanted(event.split(' ')));
        assert.deepEqual(oldestFirst(back), expected, `events of ${first} to ${end} backwards`);
      }
      const ofName = compactedIn(name, `${name}\0`);
      if (ofName > 0) await assert.rejects(getAt(state, name, ofName - 1), { code: 'KVD_COMPACTED' });
      const ofAll = compactedIn('', '');
      if (ofAll > 0) {
        await assert.rejects(scanPage(state, { revision: ofAll - 1 || states.length }), {
          code: ofAll === 1 ? 'KVD_FUTURE_REVISION' : 'KVD_COMPACTED',
        });
        await assert.rejects(history(state, '', '', ofAll), { code: 'KVD_COMPACTED' });
      }
      await assert.rejects(getAt(state, name, states.length), { code: 'KVD_FUTURE_REVISION' });
    }
    // The first flush may only store a snapshot that an earlier step has captured.
    await flush(state);
    await flush(state);
    await call<void>((done) => state.scrub(done));
    await call<void>((done) => state.reload(done));
    t.equal(state.stateHash, witness.stateHash);
    t.equal(state.contentHash, witness.contentHash);
  });

  test(`compaction leaves only the necessary records on disk, on ${kind}`, async (t) => {
    const store = await freshStore(t, kind);
    const state = new KvState(store, freshState(), SMALL_CACHE);
    for (let i = 0; i < 50; i += 1) {
      await run(
        state,
        Array.from({ length: 20 }, (_, k) => put(`k${k}`, `${i}`)),
      );
      await flush(state);
    }
    const records = (): Promise<number> => countRecords(store);
    const before = await records();
    await one(state, { type: 'compact', revision: state.revision });
    await flush(state);
    // Compaction runs in the background, so wait until the record count on disk shows that it is complete.
    while ((await records()) > 20 + 1) await flush(state);
    t.ok(before > 1000, `${before} records before`);
    t.equal(await getAt(state, 'k3', state.revision), '49');
    await call<void>((done) => state.scrub(done));
    await call<void>((done) => state.reload(done));
    t.equal(await getAt(state, 'k3', state.revision), '49');
    t.same(lines(await history(state, '', '', state.revision + 1)), []);
  });
}

test('the history of system keys can be compacted before that of other keys, even in a revision that changed both', async (t) => {
  const store = await freshStore(t, 'a memory store');
  const state = new KvState(store, freshState(), SMALL_CACHE);
  await apply(state, INITIAL_CONFIGURATION);
  const both = txn([], [putOp('kvd/a', 'x'), putOp('a', '1'), putOp('kvd/b', 'x'), putOp('b', '1')]);
  for (let i = 0; i < 200; i += 1) await run(state, [both, put('kvd/lock', `${i}`)]);
  await flush(state);
  const { revision } = state;
  const later = lines(await history(state, 'a', 'c', 1));
  const [first] = await history(state, 'a', 'c', 1);
  t.equal(later.length, 400);
  await one(state, { type: 'compact-programs', revision });
  await flush(state);
  // 199 versions of each of two keys, their revision records, and the current records.
  while ((await countRecords(store)) > 2 * 199 + 10 + 5) await flush(state);
  t.same(lines(await history(state, 'a', 'c', 1)), later, 'nothing else is lost');
  t.same((await historyBack(state, 'a', 'c', 0)).flatMap(({ revisions }) => revisions).length, 200);
  // A reader may resume in the middle of a revision that has since lost events to compaction.
  const query = {
    from: bytes('a'),
    to: bytes('c'),
    start: { revision: 3, index: 2 },
    limit: 1,
    previous: true,
  };
  const page: HistoryPage = await call((done) => state.history(query, done));
  t.same(lines([page]), ['3 b 1 1']);
  t.equal(first?.compactRevision, 0);
  for (const [from, to] of [
    ['', ''],
    ['kvd/lock', 'kvd/lock\0'],
    ['b', 'kvd/a'],
  ] as const)
    await t.rejects(history(state, from, to, revision), { code: 'KVD_COMPACTED' }, 'never half an answer');
  await t.rejects(scanPage(state, { revision: revision - 1 }), { code: 'KVD_COMPACTED' });
  t.equal(await getAt(state, 'a', 7), '1');
  await call<void>((done) => state.scrub(done));
  await call<void>((done) => state.reload(done));
  t.equal(state.compactRevisionOf({ from: bytes(''), to: bytes('') }), revision);
  t.equal(state.compactRevision, 0);
});

async function countRecords(store: OrderedStore): Promise<number> {
  const reader = store.range({ gte: Buffer.from('G'), lt: Buffer.from('H') });
  let count = 0;
  for (;;) {
    const pairs = await call<readonly unknown[]>((done) => reader.next(1000, done));
    if (pairs.length === 0) break;
    count += pairs.length;
  }
  reader.close();
  return count;
}

test('a scan at a recent revision does not read older versions', async (t) => {
  const state = smallState();
  const keys = Array.from({ length: 30 }, (_, i) => `k${String(i).padStart(2, '0')}`);
  // More versions than a scan reads before it falls back to the other strategy.
  for (let i = 0; i < 100; i += 1)
    await run(
      state,
      keys.map((key) => put(key, `${i}`)),
    );
  await one(state, del('k07'));
  await flush(state);
  const then = state.revision;
  await run(state, [
    put('k03', 'later'),
    put('k03', 'twice'),
    del('k04'),
    put('k07', 'again'),
    put('new', ''),
  ]);
  for (const flushed of [false, true]) {
    if (flushed) await flush(state);
    for (const reverse of [false, true]) {
      const found: string[] = [];
      let range: { from: Uint8Array; to: Uint8Array } | null = { from: bytes('k'), to: bytes('z') };
      while (range !== null) {
        const page = await scanPage(state, { ...range, reverse, revision: then, limit: 7 });
        for (const entry of page.entries) found.push(text(entry.key) + text(entry.value));
        if (page.next === null) range = null;
        else range = reverse ? { ...range, to: page.next } : { ...range, from: page.next };
      }
      const wanted = keys.filter((key) => key !== 'k07').map((key) => `${key}99`);
      t.same(found, reverse ? wanted.reverse() : wanted);
    }
    const { count } = await scanPage(state, { revision: then, countOnly: true });
    t.equal(count, 29);
  }
});

/**
 * Simulates a disk with its own thread. `land` puts a batch on the disk; `answer` then invokes the writer's callback.
 */
class LandingStore extends MemoryStore {
  /** Called before each reader is created. */
  beforeRange = (): void => undefined;
  land = (): void => undefined;
  answer = (): void => undefined;

  constructor(private readonly disk = new MemoryContent()) {
    super(disk);
  }

  override range(...ranges: readonly KeyRange[]): RangeReader {
    this.beforeRange();
    return super.range(...ranges);
  }

  override batchFromPages(pages: Iterable<readonly StoreOp[]>, done: Done<void>): void {
    const ops = [...pages].flat();
    this.land = () => this.disk.apply(ops);
    this.answer = () => done(null, undefined);
  }
}

test('a historical read misses nothing that a concurrent flush writes', async (t) => {
  for (const landsAt of [1, 2, 3, 4, 5, 6]) {
    const store = new LandingStore();
    await call<void>((done) => store.batch(initialStateOps(), done));
    const state = new KvState(store, freshState(), OPTIONS);
    // Enough revisions that a flush writes several revision records, and versions in several spans.
    const write = async (count: number): Promise<void> => {
      const first = state.revision + 1;
      await run(
        state,
        Array.from({ length: count }, (_, i) => put('hot', `at ${first + i}`)),
      );
    };
    await write(300);
    let flushed = flush(state);
    store.land();
    store.answer();
    await flushed;
    await write(400);
    flushed = flush(state);
    let readers = 0;
    store.beforeRange = () => {
      readers += 1;
      if (readers === landsAt) store.land();
    };
    const then = 350;
    const scanned = scanPage(state, { revision: then });
    const read = history(state, '', '', then + 1);
    for (let turn = 0; turn < 20; turn += 1)
      await call<void>((done) => store.defer(() => done(null, undefined)));
    if (readers < landsAt) store.land();
    store.answer();
    await flushed;
    const pages = await read;
    t.same(
      (await scanned).entries.map(({ value, modRevision }) => [text(value), modRevision]),
      [[`at ${then}`, then]],
      `${landsAt}: a scan`,
    );
    assert.deepEqual(
      lines(pages).map((found) => found.split(' ')[0]),
      Array.from({ length: 350 }, (_, i) => String(then + 1 + i)),
      `${landsAt}: the history`,
    );
  }
});

test('a history read from the oldest revision does not fail because of a concurrent compaction', async (t) => {
  const store = await freshStore(t, 'a memory store');
  const state = new KvState(store, freshState(), OPTIONS);
  await run(state, [put('a', '1'), put('a', '2'), put('a', '3')]);
  await flush(state);
  const [fromOldest, fromFirst] = [history(state, '', '', 0), history(state, '', '', 1)];
  await one(state, { type: 'compact', revision: 2 });
  await t.rejects(fromFirst, { code: 'KVD_COMPACTED', message: /the oldest that can be read is 3$/ });
  t.strictSame(lines(await fromOldest), ['3 a 3 2']);
});

/** Counts point lookups. */
class CountingStore extends MemoryStore {
  lookups = 0;

  override get(key: Buffer): Buffer | undefined {
    this.lookups += 1;
    return super.get(key);
  }
}

test('the number of lookups for one history page is bounded', async (t) => {
  const content = new MemoryContent();
  content.apply(initialStateOps());
  const store = new CountingStore(content);
  // Each revision has its own span, and each version is superseded 300 revisions after it was written.
  const state = new KvState(store, freshState(), { ...OPTIONS, cacheBytes: 0, spanRevisions: 1 });
  const keys = Array.from({ length: 300 }, (_, i) => `k${i}`);
  for (const value of ['first', 'second'])
    await run(
      state,
      keys.map((key) => put(key, value)),
    );
  await flush(state);
  let most = 0;
  const query = { from: bytes(''), to: bytes(''), limit: 0, previous: true };
  const found: string[] = [];
  let start: HistoryPosition | null = { revision: 1, index: 0 };
  while (start !== null) {
    store.lookups = 0;
    const at: HistoryPosition = start;
    const page: HistoryPage = await call((done) => state.history({ ...query, start: at }, done));
    found.push(...lines([page]));
    most = Math.max(most, store.lookups);
    start = page.next;
  }
  t.strictSame(found, [
    ...keys.map((key, i) => `${1 + i} ${key} first -`),
    ...keys.map((key, i) => `${301 + i} ${key} second first`),
  ]);
  t.ok(most < 10_000, `${most} lookups for a page`);
});

test('a historical scan finds all keys without a lookup per key, even if all of them have changed often since', async (t) => {
  const content = new MemoryContent();
  content.apply(initialStateOps());
  const store = new CountingStore(content);
  const state = new KvState(store, freshState(), { ...OPTIONS, outOfLineBytes: 1000, cacheBytes: 0 });
  const keys = Array.from({ length: 3000 }, (_, i) => `k${String(i).padStart(4, '0')}`);
  const putAll = async (value: string) => {
    for (let from = 0; from < keys.length; from += 1000)
      await one(state, txn([], putsOf(keys.slice(from, from + 1000), value)));
  };
  await putAll('older');
  await putAll('then');
  const revision = state.revision;
  for (let i = 0; i < 4; i += 1) await putAll(`later ${i}`);
  await flush(state);
  store.lookups = 0;
  const { count } = await scanPage(state, { revision, countOnly: true });
  t.equal(count, keys.length);
  const entries = await scanAll(state, { revision });
  assert.deepEqual(
    entries.map(({ key, value }) => `${text(key)} ${text(value)}`),
    keys.map((key) => `${key} then`),
  );
  t.ok(store.lookups < 100, `${store.lookups} versions were looked up one by one`);
});

test('a revision with more events than a page or a record holds is read in parts', async (t) => {
  const state = smallState();
  for (let first = 0; first < 10_000; first += 2_000)
    await run(
      state,
      Array.from({ length: 2_000 }, (_, i) => put(`k${String(first + i).padStart(5, '0')}`, 'v')),
    ); // prettier-ignore
  await one(state, delRange('k', 'l'));
  const inMemory = lines(await history(state, '', '', 10_001));
  await flush(state);
  const pages = await history(state, '', '', 10_001);
  t.ok(pages.length > 2, `${pages.length} pages`);
  t.equal(inMemory.length, 10_000);
  assert.deepEqual(lines(pages), inMemory);
  t.equal(inMemory[9_999], '10001 k09999 - v');
});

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

test('a history page fits in a frame, however long its notes are', async (t) => {
  const state = smallState();
  const noted = {
    type: 'noted',
    principal: 'p'.repeat(PRINCIPAL_BYTES_MAX),
    reason: 'r'.repeat(REASON_BYTES_MAX),
    command: encodeCommand(put('k', 'v')),
  } as const;
  for (let i = 0; i < 10; i += 1) await run(state, Array(200).fill(noted));
  const pages = await history(state, '', '', 1);
  t.equal(pages.flatMap(({ revisions }) => revisions).length, 2_000);
  for (const page of pages) {
    const { length } = encodeResponse(1, page);
    t.ok(length <= 2 * PAGE_BYTES_MAX, `${length} bytes`);
  }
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

test('retention and the compact revision survive a reload, and compacting at a future revision is rejected', async (t) => {
  const state = smallState();
  await run(state, [put('a', '1'), put('a', '2')]);
  t.match(await one(state, { type: 'compact', revision: 3 }), { code: 'KVD_FUTURE_REVISION' });
  t.same(await one(state, { type: 'compact', revision: 2 }), { type: 'done' });
  t.same(await one(state, { type: 'compact', revision: 1 }), { type: 'done' }, 'it never goes back');
  t.equal(state.compactRevision, 2);
  await one(state, { type: 'set-retention', origin: NO_ORIGIN, keepRevisions: 7, keepMs: 60_000 });
  await flush(state);
  await call<void>((done) => state.reload(done));
  t.same(state.retention, { keepRevisions: 7, keepMs: 60_000 });
  t.equal(state.compactRevision, 2);
  t.equal(await getAt(state, 'a', 2), '2');
});

test('a watcher gets every revision once, when it is applied', async (t) => {
  const state = smallState();
  await run(state, [put('a', '1')]);
  state.watchRevisions(true);
  await run(state, [put('a', '2'), del('nothing')]);
  await one(state, txn([], [putOp('b', '3'), { type: 'delete', key: bytes('a') }]));
  const taken = state.takeRevisions();
  t.same(
    taken.flatMap(({ revision, events }) => events.map((event) => line(revision, event))),
    ['2 a 2 1', '3 b 3 -', '3 a - 2'],
  );
  t.same(state.takeRevisions(), []);
});
