/** Purging on real LevelDB databases, in the situations in which compactRange() alone leaves deleted values behind. */
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { findMarkers } from '../../../../../test/erasure/support/file-search.js';
import { until } from '../../../../../test/support/kvd-process.js';
import { randomFrom, scratch } from '../../../../store/state/test/helpers.js';
import { asPromise, closeStore, writeAll } from '../../src/as-promise.js';
import { ALL_KEYS, type KeyRange, type Pair, type PurgeScope } from '../../src/database/ordered-store.js';
import { type LiveTable, ManifestFollower, readManifest } from '../../src/leveldb/level-manifest.js';
import { LevelStore } from '../../src/leveldb/level-store.js';
import { planCompactions } from '../../src/leveldb/table-ranges.js';

const SECRET = 'secret-secret-secret-secret';
const MIB = 1024 * 1024;
const rangeOf = (gte: string, lt: string): KeyRange => ({ gte: Buffer.from(gte), lt: Buffer.from(lt) });
const PATIENT = rangeOf('patient/', 'patient0');

async function open(t: Test, writeBufferBytes = MIB) {
  let store: LevelStore | null = null;
  t.teardown(() => store && closeStore(store));
  const path = join(scratch(t), 'db');
  const options = { createIfMissing: true, writeBufferBytes, cacheBytes: MIB, compression: true };
  const opened = await LevelStore.open(path, options);
  store = opened;
  const compact = (range: KeyRange): Promise<void> => asPromise((done) => opened.compact(range, done));
  return {
    path,
    store: opened,
    compact,
    flush: () => compact(rangeOf('~', '~')),
    write: (key: string, value: string | null) =>
      writeAll(opened, [{ key: Buffer.from(key), value: value === null ? null : Buffer.from(value) }]),
    get: (key: string) => opened.get(Buffer.from(key))?.toString(),
    purge: (scope: PurgeScope = { ranges: [PATIENT] }) =>
      asPromise<void>((done) => opened.purge(scope, done)),
    secrets: () => findMarkers(path, [SECRET]),
    tables: () => readManifest(path).tables.map(({ name }) => name),
  };
}

for (const [situation, replacement] of [
  ['deleted', null],
  ['overwritten', 'harmless'],
] as const) {
  test(`a value that was ${situation} before its memtable was flushed`, async (t) => {
    const db = await open(t);
    await db.write('patient/17', SECRET);
    await db.write('patient/17', replacement);
    await db.write('patient/18', 'kept');
    await db.compact(ALL_KEYS);
    await db.compact(ALL_KEYS);
    t.match(db.secrets(), [/\.ldb$/], 'compactions leave it in a table that nothing overlaps');
    await db.purge();
    t.same(db.secrets(), []);
    t.equal(db.get('patient/17'), replacement ?? undefined);
    t.equal(db.get('patient/18'), 'kept');
  });
}

test('a purge with nothing to remove rewrites no table', async (t) => {
  const db = await open(t);
  await db.write('other', 'old');
  await db.write('patient/17', 'current');
  await db.flush();
  await db.write('other', 'new');
  await db.write('visit', 'new');
  await db.flush();
  const before = db.tables();
  await db.purge();
  t.same(db.tables(), before);
});

test('a purge waits for a reader that can still see the value, and does not disturb it', async (t) => {
  const db = await open(t);
  await db.write('patient/17', SECRET);
  await db.flush();
  const reader = db.store.range(PATIENT);
  await db.write('patient/17', null);
  let isPurged = false;
  const purged = db.purge().then(() => (isPurged = true));
  const isOnlyInCopy = (found: string[]): boolean =>
    found.length > 0 && found.every((each) => each.includes('copy-'));
  await until(() => isOnlyInCopy(db.secrets()), 'the value to be only in a copy');
  await db.write('other', 'writes go on');
  const pairs = await asPromise<readonly Pair[]>((done) => reader.next(10, done));
  t.equal(pairs[0]?.[1].toString(), SECRET);
  t.notOk(isPurged);
  reader.close();
  await purged;
  t.same(db.secrets(), []);
});

test('closing the store ends a purge with an error, and the next purge completes it', async (t) => {
  const db = await open(t);
  await db.write('patient/17', SECRET);
  await db.write('patient/17', null);
  const interrupted = t.rejects(db.purge(), { name: 'StoreError', kind: 'closed' });
  await closeStore(db.store);
  await interrupted;
  await asPromise<void>((done) => db.store.open(done));
  t.not(db.secrets().length, 0);
  await db.purge();
  t.same(db.secrets(), []);
});

test('deleted keys are found without their names, and other deletions are left alone', async (t) => {
  const db = await open(t);
  const scope = {
    ranges: [],
    deletedKeys: { range: ALL_KEYS, matches: (key: Buffer) => key.toString().endsWith('/erased') },
  };
  await db.write('1/erased', SECRET);
  await db.flush();
  await db.write('8/other', 'unrelated-unrelated');
  await db.write('8/other', null);
  await db.purge(scope);
  await db.write('1/erased', null);
  await db.purge(scope);
  t.same(db.secrets(), []);
  t.equal(findMarkers(db.path, ['unrelated-unrelated']).length, 1);
});

test('random writes, flushes and compactions, with writes during each purge', async (t) => {
  const random = randomFrom(17);
  const below = (limit: number): number => Math.floor(random() * limit);
  const db = await open(t, 64 * 1024);
  const follower = new ManifestFollower(db.path);
  const current = new Map<string, string | null>();
  const dead: string[] = [];
  let count = 0;
  const change = (prefix: string): Promise<void> => {
    const first = below(300);
    const ops = Array.from({ length: 1 + below(60) }, () => {
      const key = `${prefix}/${first + below(20)}`;
      const previous = current.get(key);
      if (prefix === 'patient' && typeof previous === 'string') dead.push(previous.trimEnd());
      count += 1;
      const value = random() < 0.3 ? null : `<value ${count}>`.padEnd(below(900));
      current.set(key, value);
      return { key: Buffer.from(key), value: value === null ? null : Buffer.from(value) };
    });
    return writeAll(db.store, ops);
  };
  let roundsWithDeadValues = 0;
  for (let round = 0; round < 6; round += 1) {
    for (let step = 0; step < 15; step += 1) {
      await change(random() < 0.8 ? 'patient' : 'visit');
      if (random() < 0.2) await db.flush();
      if (random() < 0.1) await db.compact(rangeOf(`patient/${below(5)}`, 'patient/5'));
    }
    const markers = dead.splice(0);
    // LevelDB's own compactions may have removed them already.
    if (findMarkers(db.path, markers).length > 0) roundsWithDeadValues += 1;
    await Promise.all([db.purge(), ...Array.from({ length: 10 }, () => change('visit'))]);
    t.same(findMarkers(db.path, markers), [], `round ${round}`);
    follower.liveTables();
  }
  t.ok(roundsWithDeadValues > 0, 'the purges had values to remove');
  t.same(
    [...current].filter(([key, value]) => db.get(key) !== (value ?? undefined)),
    [],
    'all current values are intact',
  );
  await closeStore(db.store);
  t.same(follower.liveTables(), readManifest(db.path).tables, 'the MANIFEST can be read incrementally');
});

test('a purge fails if LevelDB cannot write, although compactRange() reports nothing', {
  skip: spawnSync('prlimit', ['--version']).error === undefined ? false : 'there is no prlimit',
}, (t) => {
  const script = `
    import { execFileSync } from 'node:child_process';
    import { randomBytes } from 'node:crypto';
    import { asPromise, ALL_KEYS, LevelStore, writeAll } from '${new URL('../../dist/index.js', import.meta.url).href}';
    const options = { createIfMissing: true, writeBufferBytes: 1e6, cacheBytes: 1e6, compression: false };
    const store = await LevelStore.open(${JSON.stringify(join(scratch(t), 'db'))}, options);
    const limit = (bytes) => execFileSync('prlimit', ['--pid', String(process.pid), '--fsize=' + bytes + ':']);
    const purge = () => asPromise((done) => store.purge({ ranges: [ALL_KEYS] }, done)).then(() => 'ok', (error) => error.kind);
    await writeAll(store, ['a', 'b'].map((key) => ({ key: Buffer.from(key), value: randomBytes(200_000) })));
    await purge();
    await writeAll(store, [{ key: Buffer.from('a'), value: null }]);
    limit(100_000);
    console.log(await purge());
    limit('unlimited');
    await asPromise((done) => store.close(done));
    await asPromise((done) => store.open(done));
    console.log(await purge());`;
  // The code that tap loads into every process would exit on the signal that accompanies a rejected write.
  const env = { ...process.env, NODE_OPTIONS: '' };
  const child = spawnSync(process.execPath, ['--input-type=module', '-e', script], { encoding: 'utf8', env });
  t.equal(child.stdout, 'io\nok\n', child.stderr);
  t.end();
});

test('nearby ranges share a compaction, and a large range takes several', (t) => {
  const tables = 'abcdefghijklmnop'.split('').map((letter, number): LiveTable => {
    const smallest = Buffer.concat([Buffer.from(letter), Buffer.alloc(8)]);
    return { name: '', number, level: 3, smallest, largest: smallest, bytes: 20 * MIB };
  });
  const steps = planCompactions(tables, [rangeOf('a1', 'a2'), rangeOf('b1', 'b2'), rangeOf('h', 'z')]);
  t.same(
    steps.map(({ gte, lt }) => `${gte.toString()}-${lt.toString()}`),
    ['a1-b2', 'h-l', 'l-p', 'p-z'],
  );
  t.end();
});
