/** What a flush may leave out, and what loading may skip: the reopened state must be the same. */
import { CLUSTER_VERSION, type Command, NO_ORIGIN, op } from '@kvd/store-protocol';
import { MemoryContent, MemoryStore } from '@kvd/storage';
import { test } from 'tap';
import { KvState } from '../../src/kv-state.js';
import {
  initialStateOps,
  type LoadedState,
  loadState,
  scrubState,
} from '../../src/persistence/state-loader.js';
import { SMALL_CACHE } from '../fresh-store.js';
import { apply, bytes, call, del, delRange, flush, put, putAll, run } from '../helpers.js';

const MEMBER = { replicaId: 1, role: 'voter', incarnation: 'ab'.repeat(16), address: '127.0.0.1:1' } as const;

function emptyDisk(): MemoryContent {
  const content = new MemoryContent();
  content.apply(initialStateOps());
  return content;
}

async function open(content: MemoryContent): Promise<{ state: KvState; loaded: LoadedState }> {
  const store = new MemoryStore(content);
  await call<void>((done) => scrubState(store, done));
  const loaded = await call<LoadedState>((done) => loadState(store, done));
  return { state: new KvState(store, loaded, { ...SMALL_CACHE, bulkDeleteKeysMin: 2 }), loaded };
}

test('only a key that never reached the disk is deleted without a tombstone', async (t) => {
  const disk = emptyDisk();
  const { state } = await open(disk);
  await run(state, [putAll(['old', 'range/1', 'range/2'])]);
  await flush(state);
  const tombstones: string[] = [];
  const write = disk.apply.bind(disk);
  disk.apply = (ops) => {
    for (const { key, value } of ops) if (value === null) tombstones.push(key.toString('latin1'));
    write(ops);
  };
  await run(state, [put('brief', '1'), del('brief'), del('old'), put('old', '2'), del('old')]);
  await flush(state);
  t.same(
    ['brief', 'old'].map((key) => tombstones.some((diskKey) => diskKey.endsWith(key))),
    [false, true],
  );
  // After a bulk deletion, a key that is on disk looks new.
  await run(state, [delRange('range/', 'range0')]);
  await run(state, [put('range/1', '2'), del('range/1')]);
  await flush(state);
  const { state: reopened } = await open(disk);
  for (const key of ['brief', 'old', 'range/1', 'range/2']) t.equal(reopened.get(bytes(key)), null, key);
});

test("loading seeks past the jobs' data, and still finds every job of every queue", async (t) => {
  const disk = emptyDisk();
  const { state } = await open(disk);
  const clusterId = 'cd'.repeat(16);
  const configuration = {
    clusterId,
    alpha: 1,
    replaces: 0,
    members: [MEMBER],
    acceptQuorum: 0,
    level: CLUSTER_VERSION,
  };
  await apply(state, { type: 'configuration', configuration });
  const sizes = { a: 1_200, 'a-b': 3, b: 1_200 };
  for (const [queue, size] of Object.entries(sizes)) {
    const add: Command = {
      type: 'txn',
      origin: NO_ORIGIN,
      compares: [],
      success: [op.enqueue(queue, 1)],
      failure: [],
    };
    for (let added = 0; added < size; added += 3) await run(state, [add, add, add]);
  }
  await flush(state);
  const { queues } = (await open(disk)).loaded;
  for (const [queue, size] of Object.entries(sizes)) t.equal(queues.get(queue)?.pending.size, size, queue);
});
