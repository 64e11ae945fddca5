/**
 * Deleted and overwritten values must not be resurrected, whatever readers are open while LevelDB compacts
 * (reader-barrier.ts). With small tables, large values and few keys, most tables end between two versions of a key,
 * which is where the bug can occur.
 */
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import {
  type KeyRange,
  type Pair,
  RANGE_PAGE_BYTES,
  type StoreOp,
} from '../../src/database/ordered-store.js';
import { type Database, databaseAt, type CompactionApi } from '../../src/leveldb/level-database.js';
import { LevelRangeReader } from '../../src/leveldb/level-range-reader.js';
import { LevelStore } from '../../src/leveldb/level-store.js';
import { MemtableEstimate, memtableBytesOf } from '../../src/leveldb/memtable-estimate.js';
import { isInOrder, misorderedVersions } from '../../src/leveldb/misordered-versions.js';
import { levelLogFiles } from '../../src/leveldb/level-log-file.js';
import { call, randomFrom, scratch } from '../../../../store/state/test/helpers.js';
import { testSeed } from '../../../../../test/support/random.js';

const OPTIONS = {
  createIfMissing: true,
  writeBufferBytes: 64 * 1024,
  cacheBytes: 1024 * 1024,
  compression: false,
  tableBytes: 1024 * 1024,
};
const KEYS = 100;
const VALUE_BYTES_MAX = 60_000;
const READERS_MAX = 3;
const ALL: KeyRange = { gte: Buffer.of(0), lt: Buffer.of(0xff) };

/** The operations that a run needs, on plain LevelDB or on a LevelStore. */
interface Driven {
  write(ops: readonly StoreOp[]): Promise<void>;
  compact(range: KeyRange): Promise<void>;
  get(key: Buffer): Buffer | undefined;
  /** A reader of all pairs as of now. */
  reader(): { read(): Promise<readonly Pair[]>; close(): Promise<void> };
  close(): Promise<void>;
}

async function ours(path: string): Promise<Driven> {
  const store = await LevelStore.open(path, OPTIONS);
  return {
    write: (ops) => call<void>((done) => store.batch(ops, done)),
    compact: (range) => call<void>((done) => store.compact(range, done)),
    get: (key) => store.get(key),
    reader() {
      const reader = store.range(ALL);
      return {
        async read() {
          const found: Pair[] = [];
          for (;;) {
            const pairs = await call<readonly Pair[]>((done) => reader.next(7, done));
            if (pairs.length === 0) return found;
            found.push(...pairs);
          }
        },
        close: async () => reader.close(),
      };
    },
    close: () => call<void>((done) => store.close(done)),
  };
}

async function unprotected(path: string): Promise<Driven> {
  const database: Database = databaseAt(path, OPTIONS);
  await database.open();
  return {
    write: (ops) =>
      database.batch(
        ops.map(({ key, value }) => (value === null ? { type: 'del', key } : { type: 'put', key, value })),
      ),
    compact: ({ gte, lt }) => (database as unknown as CompactionApi).compactRange(gte, lt),
    get: (key) => database.getSync(key),
    reader() {
      const iterator = database.iterator(ALL);
      return { read: () => iterator.all(), close: () => iterator.close() };
    },
    close: () => database.close(),
  };
}

const copiesIn = (path: string): readonly string[] =>
  readdirSync(path).filter((name) => name.startsWith('copy-'));

const keyOf = (i: number): Buffer => Buffer.from(`key ${String(i).padStart(3, '0')}`);

/** The first key whose value is not the one written last; null if there is none. */
function wrong(read: (i: number) => Buffer | undefined, seen: ReadonlyMap<number, number>): string | null {
  for (let i = 0; i < KEYS; i += 1) {
    const found = read(i)?.readUInt32BE();
    if (found !== seen.get(i))
      return `key ${i} has ${found ?? 'nothing'} instead of ${seen.get(i) ?? 'nothing'}`;
  }
  return null;
}

const asMap = (pairs: readonly Pair[]): ReadonlyMap<string, Buffer> =>
  new Map(pairs.map(([key, value]) => [key.toString(), value]));

/** Returns a description of the first failure, or null if there was none. */
async function run(
  driven: Driven,
  seed: number,
  steps: number,
  now = new Map<number, number>(),
): Promise<string | null> {
  const random = randomFrom(seed);
  const below = (end: number): number => Math.floor(random() * end);
  const readers: {
    readonly seen: ReadonlyMap<number, number>;
    readonly reader: ReturnType<Driven['reader']>;
  }[] = [];
  for (let step = 1; step <= steps; step += 1) {
    const ops: StoreOp[] = [];
    for (let n = 1 + below(4); n > 0; n -= 1) {
      const i = below(KEYS);
      const value = random() < 0.3 ? null : Buffer.alloc(4 + below(VALUE_BYTES_MAX), step);
      value?.writeUInt32BE(step);
      if (value === null) now.delete(i);
      else now.set(i, step);
      ops.push({ key: keyOf(i), value });
    }
    await driven.write(ops);
    if (random() < 0.05) {
      const [a, b] = [below(KEYS), below(KEYS)];
      await driven.compact({ gte: keyOf(Math.min(a, b)), lt: keyOf(Math.max(a, b)) });
    }
    if (readers.length < READERS_MAX && random() < 0.1)
      readers.push({ seen: new Map(now), reader: driven.reader() });
    if (random() < 0.05) {
      const [ended] = readers.splice(below(readers.length), 1);
      if (ended !== undefined) {
        const pairs = asMap(await ended.reader.read());
        await ended.reader.close();
        const failure = wrong((i) => pairs.get(keyOf(i).toString()), ended.seen);
        if (failure !== null) return `step ${step}, a reader: ${failure}`;
      }
    }
    const failure = wrong((i) => driven.get(keyOf(i)), now);
    if (failure !== null) return `step ${step}: ${failure}`;
  }
  return null;
}

async function runAt(
  t: Test,
  open: (path: string) => Promise<Driven>,
  seed: number,
  steps: number,
): Promise<string | null> {
  const driven = await open(scratch(t));
  try {
    return await run(driven, seed, steps);
  } finally {
    await driven.close();
  }
}

/** Writes successive integers from 1, each to every key of a set, so a reader must see the same number in all keys. */
async function readersBesideWrites(
  store: LevelStore,
  writes: number,
): Promise<readonly (readonly number[])[]> {
  const keys = Array.from({ length: 50 }, (_, i) => Buffer.from(`key ${i}`));
  const [key] = keys as [Buffer];
  const writeAll = (n: number): Promise<void> => {
    const value = Buffer.alloc(2_000);
    value.writeUInt32BE(n);
    return call<void>((done) =>
      store.batch(
        keys.map((key) => ({ key, value })),
        done,
      ),
    );
  };
  await writeAll(1);
  const readers = [];
  for (let n = 2; n <= writes; n += 1) {
    const written = writeAll(n);
    // Create the reader before the write, during it, or after LevelDB has completed it but before the callback.
    if (n % 3 === 1) await new Promise((resolve) => setImmediate(resolve));
    while (n % 3 === 2 && store.get(key)?.readUInt32BE() !== n) {
      // The callback cannot run before the next event loop iteration.
      const end = performance.now() + 5;
      while (store.get(key)?.readUInt32BE() !== n && performance.now() < end);
      if (store.get(key)?.readUInt32BE() !== n) await new Promise((resolve) => setImmediate(resolve));
    }
    const reader = store.range(ALL);
    const [first] = await call<readonly Pair[]>((done) => reader.next(1, done));
    readers.push({ reader, first });
    await written;
  }
  const seen: number[][] = [];
  for (const { reader, first } of readers) {
    const rest = await call<readonly Pair[]>((done) => reader.next(keys.length, done));
    const again = await call<readonly (Buffer | undefined)[]>((done) => reader.getMany(keys, done));
    const values = [first?.[1], ...rest.map(([, value]) => value), ...again];
    seen.push([...new Set(values.map((value) => value?.readUInt32BE() ?? 0))]);
    reader.close();
  }
  return seen;
}

const EXPOSING_SEED = 1;
const SEED = testSeed();

test('plain LevelDB resurrects overwritten values if readers are open while it compacts', async (t) => {
  const failure = await runAt(t, unprotected, EXPOSING_SEED, 3_000);
  t.match(failure, /^step \d+: key/, `seed ${EXPOSING_SEED}: ${failure}`);
});

test('a LevelStore does not resurrect values, and its readers see a snapshot as of their creation', async (t) => {
  for (const seed of [SEED, SEED + 1, SEED + 2])
    t.equal(await runAt(t, ours, seed, 300), null, `seed ${seed}`);
});

test('a reader created during a write sees all of the write or none of it, however long it stays open', async (t) => {
  const path = scratch(t);
  const store = await LevelStore.open(path, OPTIONS);
  const seen = await readersBesideWrites(store, 20);
  for (const [i, numbers] of seen.entries()) {
    t.equal(numbers.length, 1, `reader ${i + 1} saw ${numbers.join(' and ')}`);
    t.ok([i + 1, i + 2].includes(numbers[0] ?? 0), `reader ${i + 1} saw write ${numbers[0]}`);
    if (i % 3 === 0) t.equal(numbers[0], i + 2, 'LevelDB had done it');
  }
  await call<void>((done) => store.close(done));
  t.same(copiesIn(path), [], 'no copy is left');
});

test('no copy is left behind if its reader is closed while the copy is being created', async (t) => {
  const path = scratch(t);
  const store = await LevelStore.open(path, OPTIONS);
  t.teardown(() => call<void>((done) => store.close(done)));
  const write = (): Promise<void> =>
    call<void>((done) => store.batch([{ key: Buffer.from('key'), value: Buffer.alloc(100_000) }], done));
  const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
  const reader = store.range(ALL);
  let isMade = false;
  const written = (async () => {
    while (!isMade) await write();
  })();
  while (copiesIn(path).length === 0) await turn();
  isMade = true;
  reader.close();
  await written;
  while (copiesIn(path).length > 0) await turn();
  t.pass('it was removed');
});

test('a copy left behind by a crash is removed at the next start', async (t) => {
  const path = scratch(t);
  const before = await LevelStore.open(path, OPTIONS);
  await call<void>((done) => before.close(done));
  mkdirSync(join(path, 'copy-7'));
  writeFileSync(join(path, 'copy-7', '000005.ldb'), 'a table');
  const store = await LevelStore.open(path, OPTIONS);
  t.same(copiesIn(path), []);
  await call<void>((done) => store.close(done));
});

test('values resurrected under an earlier release are repaired when a store opens the database', async (t) => {
  let healed = 0;
  for (let seed = SEED; healed < 2 && seed < SEED + 20; seed += 1) {
    const path = scratch(t);
    const before = await unprotected(path);
    const now = new Map<number, number>();
    const failure = await run(before, seed, 1_000, now);
    // An iterator orders versions by sequence number, not by LevelDB level, so it shows whether any table still has the
    // newest ones.
    const reader = before.reader();
    const pairs = asMap(await reader.read());
    await reader.close();
    await before.close();
    if (failure === null || wrong((i) => pairs.get(keyOf(i).toString()), now) !== null) continue;
    healed += 1;
    t.notOk(isInOrder(path), 'its tables were not read yet');
    t.ok((await misorderedVersions(path))?.length, `seed ${seed}: ${failure}`);
    const store = await LevelStore.open(path, OPTIONS);
    t.equal(
      wrong((i) => store.get(keyOf(i)), now),
      null,
      `seed ${seed}, when it is open`,
    );
    await call<void>((done) => store.compact(ALL, done));
    t.equal(
      wrong((i) => store.get(keyOf(i)), now),
      null,
      `seed ${seed}, when it was compacted`,
    );
    await call<void>((done) => store.close(done));
    t.ok(isInOrder(path), 'its tables are not read again');
    t.same(await misorderedVersions(path), []);
    await (await unprotected(path)).close();
    t.notOk(isInOrder(path), 'unless an earlier release has opened it since');
  }
  t.equal(healed, 2);
});

test('LevelDB switches its memtable only when the estimate says that it may be full', async (t) => {
  const writeBufferBytes = 1024 * 1024;
  const random = randomFrom(SEED);
  for (const valueBytes of [0, 30, 300, 950, 1_100, 20_000]) {
    const path = scratch(t);
    const database = databaseAt(path, { ...OPTIONS, writeBufferBytes });
    await database.open();
    const memory = new MemtableEstimate(writeBufferBytes);
    let [replaced, free, n] = [0, 0, 0];
    while (replaced < 3) {
      const [file] = levelLogFiles(path).slice(-1);
      const isForeseen = memory.mayBeFull;
      const batch = Array.from({ length: 16 }, () => {
        n += 1;
        return {
          type: 'put',
          key: Buffer.from(`key ${n}`),
          value: Buffer.alloc(random() * valueBytes),
        } as const;
      });
      await database.batch(batch);
      if (levelLogFiles(path).at(-1) !== file) {
        if (!isForeseen) t.fail(`values up to ${valueBytes} B: after ${n} keys`);
        replaced += 1;
        memory.reset();
      } else if (!isForeseen) free += 1;
      for (const { key, value } of batch) memory.add(memtableBytesOf(key.length, value.length));
    }
    const share = (16 * free) / n;
    t.ok(
      share > 0.4,
      `values up to ${valueBytes} B: ${Math.round(100 * share)} % of the writes wait for nobody`,
    );
    await database.close();
  }
});

test('a page of large values is complete even if its reader moves to a copy in between', async (t) => {
  const database = databaseAt(scratch(t), OPTIONS);
  await database.open();
  t.teardown(() => database.close());
  const keys = Array.from({ length: 10 }, (_, i) => Buffer.from(`key ${i}`));
  await database.batch(keys.map((key) => ({ type: 'put', key, value: Buffer.alloc(RANGE_PAGE_BYTES / 2) })));
  let released = 0;
  const reader = new LevelRangeReader(database, [ALL], false, () => (released += 1));
  const page = call<readonly Pair[]>((done) => reader.next(keys.length, done));
  const gone = reader.fail(new Error('no more of it'));
  t.ok((await page).length >= 2);
  await gone;
  t.equal(released, 1);
  await t.rejects(
    call((done) => reader.next(1, done)),
    /no more of it/,
  );
});
