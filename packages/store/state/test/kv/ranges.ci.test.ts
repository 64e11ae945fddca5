/** Deletions and scans of key ranges. */
import { type Entry, PAGE_BYTES_MAX, type ScanPage } from '@kvd/store-protocol';
import { test } from 'tap';
import { DELETE_RANGE_KEYS_MAX } from '../../src/kv/delete-ranges.js';
import { one, smallState } from '../fresh-store.js';
import {
  batch,
  bytes,
  call,
  del,
  delRange,
  flush,
  put,
  putAll,
  run,
  scanAll,
  scanPage,
  text,
} from '../helpers.js';
import { keysOf } from '../kv-state-fixture.js';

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
