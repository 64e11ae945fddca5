/** What a state returns for its compact revision: either all of that revision's changes in order, or nothing. */
import { type Command, NO_ORIGIN } from '@kvd/store-protocol';
import type { SnapshotReader } from '@kvd/log-core';
import { test } from 'tap';
import { KvState } from '../../src/kv-state.js';
import type { KeyChange } from '../../src/history/key-changes.js';
import { freshState } from '../../src/persistence/state-loader.js';
import { createMemoryState } from '../../src/memory-state.js';
import { freshStore, one } from '../fresh-store.js';
import { bytes, call, delRange, flush, install, put, putAll, readSnapshot, run, text } from '../helpers.js';

async function changesAt(state: KvState, revision: number, from = 'a', to = 'c'): Promise<string[] | null> {
  const query = { from: bytes(from), to: bytes(to), revision };
  const changes = await call<readonly KeyChange[] | null>((done) => state.keyChangesAt(query, done));
  return changes?.map(({ type, key, hadPrevious }) => `${type} ${text(key)} ${hadPrevious}`) ?? null;
}

test('in an older cluster, the changes of the compact revision are available until the state is reloaded', async (t) => {
  const state = new KvState(await freshStore(t, 'a memory store'), freshState());
  await run(state, [put('a', '1'), put('b', '1')]);
  const success = [
    { type: 'put', key: bytes('b2'), value: bytes('2'), lease: 0 },
    { type: 'delete', key: bytes('b') },
    { type: 'put', key: bytes('outside'), value: bytes('2'), lease: 0 },
    { type: 'put', key: bytes('a'), value: bytes('2'), lease: 0 },
  ] as const;
  const txn: Command = { type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] };
  await one(state, txn);
  const { revision } = state;
  const expected = ['put b2 false', 'delete b true', 'put a true'];
  await one(state, { type: 'compact', revision });
  t.strictSame(await changesAt(state, revision), expected, 'before the compactor has run');
  while ((await changesAt(state, revision - 1)) !== null) await flush(state);
  t.strictSame(await changesAt(state, revision), expected, 'after it has removed the record');
});

for (const [keys, isKnown] of [
  [3_000, true],
  [10_001, false],
] as const) {
  test(`a deletion of ${keys} keys is returned completely or not at all while it is being compacted`, async (t) => {
    const state = new KvState(await freshStore(t, 'a memory store'), freshState());
    const names = Array.from({ length: keys }, (_, i) => `a${100_000 + i}`);
    const puts = names.map((name) => put(name, '1'));
    for (let at = 0; at < keys; at += 1_000) await run(state, puts.slice(at, at + 1_000));
    await run(state, [delRange('a', 'b')]);
    const { revision } = state;
    await one(state, { type: 'compact', revision });
    const expected = isKnown ? names.map((name) => `delete ${name} true`).join() : undefined;
    for (let round = 0; round < 10; round += 1) {
      t.ok((await changesAt(state, revision))?.join() === expected);
      await flush(state);
    }
  });
}

test('the changes of the compact revision survive a reload and a snapshot, until the next compaction', async (t) => {
  const state = createMemoryState();
  const names = Array.from({ length: 1_000 }, (_, i) => `a${1_000 + i}`);
  const expected = names.map((name) => `delete ${name} true`).join();
  await run(state, [putAll(names)]);
  await run(state, [delRange('a', 'b'), { type: 'compact', revision: 2 }]);
  while (state.diskHead.retainedHistory.compactedThrough < 2) {
    t.ok((await changesAt(state, 2))?.join() === expected, 'while it is being compacted');
    await flush(state);
  }
  await call<void>((done) => state.reload(done));
  const copy = createMemoryState();
  const snapshot = await call<SnapshotReader>((done) => state.openSnapshot(done));
  await install(copy, await readSnapshot(snapshot), state.appliedThrough);
  for (const each of [state, copy]) {
    t.ok((await changesAt(each, 2))?.join() === expected);
    await run(each, [put('b', '1'), { type: 'compact', revision: 3 }]);
    while (each.diskHead.retainedHistory.compactedThrough < 3) await flush(each);
    t.same([await changesAt(each, 2), await changesAt(each, 3)], [null, ['put b false']]);
    t.equal(each.diskHead.retainedHistory.records, 1);
  }
});
