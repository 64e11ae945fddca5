/** Historical reads, scans and events: their pages, their cost, and what a concurrent flush or compaction does to them. */
import {
  encodeCommand,
  encodeResponse,
  type HistoryPage,
  type HistoryPosition,
  PAGE_BYTES_MAX,
  PRINCIPAL_BYTES_MAX,
  REASON_BYTES_MAX,
  type TxnOperation,
} from '@kvd/store-protocol';
import type { Done } from '@kvd/log-core';
import { test } from 'tap';
import { type KeyRange, MemoryContent, MemoryStore, type RangeReader, type StoreOp } from '@kvd/storage';
import { KvState } from '../../src/kv-state.js';
import { initialStateOps, freshState } from '../../src/persistence/state-loader.js';
import { freshStore, one, SMALL_CACHE, smallState } from '../fresh-store.js';
import { apply, bytes, call, del, delRange, flush, put, run, scanAll, scanPage, text } from '../helpers.js';
import assert from 'node:assert/strict';
import {
  countRecords,
  getAt,
  history,
  historyBack,
  INITIAL_CONFIGURATION,
  line,
  lines,
  NO_ORIGIN,
  OPTIONS,
  putOp,
  txn,
} from './history-fixture.js';

function putsOf(keys: readonly string[], value: string): TxnOperation[] {
  return keys.map((key) => ({ type: 'put', key: bytes(key), value: bytes(value), lease: 0 }));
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
