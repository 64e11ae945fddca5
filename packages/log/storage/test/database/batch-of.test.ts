/** Write batches that are built over several event loop iterations, on LevelDB and in memory. */
import { test } from 'tap';
import { MemoryContent, MemoryStore } from '../../src/database/memory-store.js';
import type { OrderedStore, StoreOp } from '../../src/database/ordered-store.js';
import { openStateStore } from '@kvd/data-directory';
import { LevelStore } from '../../src/leveldb/level-store.js';
import { call, scratch } from '../../../../store/state/test/helpers.js';

const PAGES = 5;

function page(i: number): readonly StoreOp[] {
  return [0, 1].map((j) => ({ key: Buffer.from(`key ${i} ${j}`), value: Buffer.from(`value ${i} ${j}`) }));
}

function* pages(onPage: (i: number) => void): Generator<readonly StoreOp[]> {
  for (let i = 0; i < PAGES; i += 1) {
    onPage(i);
    yield page(i);
  }
}

function holds(store: OrderedStore): number {
  const keys = Array.from({ length: PAGES }, (_, i) => page(i)).flat();
  return keys.filter(({ key, value }) => value !== null && store.get(key)?.equals(value) === true).length;
}

const levelOptions = {
  createIfMissing: true,
  writeBufferBytes: 65_536,
  cacheBytes: 65_536,
  compression: false,
};

for (const [name, open] of [
  ['LevelDB', (path: string): Promise<OrderedStore> => LevelStore.open(path, levelOptions)],
  ['memory', (): Promise<OrderedStore> => Promise.resolve(new MemoryStore(new MemoryContent()))],
  [
    'a state',
    (path: string): Promise<OrderedStore> => openStateStore(path, { createIfMissing: true, mayCreate: true }),
  ],
] as const) {
  test(`${name}: all pages are written as one batch, after the last one is built`, async (t) => {
    const store = await open(scratch(t));
    const before: number[] = [];
    await call<void>((done) =>
      store.batchFromPages(
        pages(() => before.push(holds(store))),
        done,
      ),
    );
    t.strictSame(before, Array(PAGES).fill(0));
    t.equal(holds(store), 2 * PAGES);
    await call<void>((done) => store.close(done));
  });

  test(`${name}: nothing is written if building a page fails`, async (t) => {
    const store = await open(scratch(t));
    const failing = pages((i) => {
      if (i === PAGES - 1) throw new Error('no page');
    });
    await t.rejects(
      call<void>((done) => store.batchFromPages(failing, done)),
      /no page/,
    );
    t.equal(holds(store), 0);
    await call<void>((done) => store.batch(page(0), done));
    t.equal(holds(store), 2, 'and the store goes on');
    await call<void>((done) => store.close(done));
  });
}

test('LevelDB: building a batch yields to the event loop', async (t) => {
  const store = await LevelStore.open(scratch(t), levelOptions);
  let [made, turnsOfOthers] = [0, 0];
  const other = (): void => {
    turnsOfOthers += 1;
    if (made < PAGES) setImmediate(other);
  };
  setImmediate(other);
  await call<void>((done) =>
    store.batchFromPages(
      pages(() => (made += 1)),
      done,
    ),
  );
  t.ok(turnsOfOthers >= PAGES - 1, `${turnsOfOthers} turns while ${PAGES} pages were made`);
  await call<void>((done) => store.close(done));
});
