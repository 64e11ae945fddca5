/**
 * Checksum verification of table files in real LevelDB directories: intact and corrupted, at rest and while being
 * written.
 */
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import {
  closeSync,
  copyFileSync,
  existsSync,
  openSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { basename, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Test, test } from 'tap';
import type { Pair } from '../../src/database/ordered-store.js';
import { checkTablesInChild, openDirectory } from '@kvd/data-directory';
import { liveTables, manifestPathOf } from '../../src/leveldb/level-manifest.js';
import { LevelStore, type LevelStoreOptions } from '../../src/leveldb/level-store.js';
import { checkTable, checkTables } from '../../src/leveldb/table-check.js';
import {
  kvStateOf,
  call,
  INITIAL_CLUSTER,
  flush,
  put,
  randomFrom,
  run,
  scratch,
} from '../../../../store/state/test/helpers.js';
import { seededRandom, testSeed } from '../../../../../test/support/random.js';

const random = seededRandom(testSeed());

const FOOTER_BYTES = 48;
const TRAILER_BYTES = 5;
const KIB = 1024;
/** The smallest write buffer that LevelDB accepts, to produce many tables quickly. */
const OPTIONS: LevelStoreOptions = {
  createIfMissing: true,
  writeBufferBytes: 64 * KIB,
  cacheBytes: 0,
  compression: true,
};
const ALL = { gte: Buffer.of(0), lt: Buffer.of(0xff) };

/** Keys with a common prefix, so that the index can be compressed too. */
const keyOf = (number: number): Buffer =>
  Buffer.from(`${'key '.repeat(12)}${String(number).padStart(9, '0')}`);

async function write(
  store: LevelStore,
  numbers: readonly number[],
  value: () => Buffer = () => randomBytes(300),
): Promise<void> {
  const ops = numbers.map((number) => ({ key: keyOf(number), value: value() }));
  await call<void>((done) => store.batch(ops, done));
}

const close = (store: LevelStore): Promise<void> => call<void>((done) => store.close(done));
const count = (length: number, from = 0): number[] => Array.from({ length }, (_, i) => from + i);
const tablesOf = (directory: string): string[] =>
  readdirSync(directory)
    .filter((name) => name.endsWith('.ldb'))
    .sort();

/** A database with one table, and the path of that table. */
async function oneTable(
  t: Test,
  compression: boolean,
): Promise<{ readonly directory: string; readonly table: string }> {
  const directory = join(scratch(t), 'db');
  const options = { ...OPTIONS, compression };
  const store = await LevelStore.open(directory, options);
  await write(store, count(60), () => Buffer.from('value '.repeat(40)));
  await close(store);
  // Opening the database writes its WAL file out as a table.
  await close(await LevelStore.open(directory, options));
  const [name = 'none', ...others] = tablesOf(directory);
  t.strictSame(others, []);
  return { directory, table: join(directory, name) };
}

for (const compression of [true, false]) {
  const kind = compression ? 'compressed' : 'uncompressed';
  test(`a flipped bit anywhere in a table is detected, ${kind}`, async (t) => {
    const { directory, table } = await oneTable(t, compression);
    const content = readFileSync(table);
    const typeOfIndex = content.readUInt8(content.length - FOOTER_BYTES - TRAILER_BYTES);
    t.equal(typeOfIndex, compression ? 1 : 0, `its index is ${kind}`);
    await checkTables(directory);

    // Covers every byte of the data, filter, meta index and index blocks, their trailers, and the footer. The highest
    // bit is excluded, because flipping it may only add a zero byte to a varint.
    const random = randomFrom(content.length);
    const unnoticed: number[] = [];
    const file = openSync(table, 'r+');
    for (const [at, byte] of content.entries()) {
      writeSync(file, Buffer.of(byte ^ (1 << Math.floor(random() * 7))), 0, 1, at);
      try {
        checkTable(table);
        unnoticed.push(at);
      } catch (error) {
        if (!isDamage(error)) t.fail(`at ${at}: ${String(error)}`);
      }
      writeSync(file, Buffer.of(byte), 0, 1, at);
    }
    closeSync(file);
    const filling = unnoticed.filter((at) => at >= content.length - FOOTER_BYTES && content[at] === 0);
    t.strictSame(unnoticed, filling, 'except for the zeros in the footer, which nothing reads');
    await checkTables(directory);

    truncateSync(table, content.length - 1);
    await t.rejects(checkTables(directory), { kind: 'damaged', message: /^db\/\d+\.ldb: / });
    truncateSync(table, 10);
    await t.rejects(checkTables(directory), { kind: 'damaged', message: /too short/ });
    rmSync(table);
    await t.rejects(checkTables(directory), { code: 'ENOENT' });
  });
}

function isDamage(error: unknown): boolean {
  return error instanceof Error && 'kind' in error && error.kind === 'damaged';
}

test('a flipped bit at a random offset in one of many tables is detected', async (t) => {
  for (const compression of [true, false]) {
    const directory = join(scratch(t), 'db');
    const store = await LevelStore.open(directory, { ...OPTIONS, compression });
    for (let round = 0; round < 20; round += 1) await write(store, count(500, round * 400));
    // Includes blocks that are larger than one read.
    await write(store, count(3, 1_000_000), () => randomBytes(1500 * KIB));
    await call<void>((done) => store.compact(ALL, done));
    await close(store);
    await checkTables(directory);
    const tables = [...liveTables(directory)];
    t.ok(tables.length > 3, `${tables.length} tables`);
    for (let i = 0; i < 40; i += 1) {
      const path = join(directory, tables[i % tables.length] ?? '');
      const at = Math.floor(random() * (statSync(path).size - FOOTER_BYTES));
      flip(path, at);
      await t.rejects(checkTables(directory), { kind: 'damaged', message: /fails its checksum/ }, `at ${at}`);
      flip(path, at);
    }
    await checkTables(directory);
  }
});

function flip(path: string, at: number): void {
  const file = openSync(path, 'r+');
  const byte = readFileSync(path).readUInt8(at);
  writeSync(file, Buffer.of(byte ^ 4), 0, 1, at);
  closeSync(file);
}

test('only live LevelDB tables are checked', async (t) => {
  const directory = join(scratch(t), 'db');
  await close(await LevelStore.open(directory, OPTIONS));
  t.strictSame([...liveTables(directory)], [], 'there are none in an empty database');
  await checkTables(directory);

  // Long keys make the MANIFEST longer than one of its blocks.
  const store = await LevelStore.open(directory, OPTIONS);
  const long = (number: number): Buffer => Buffer.concat([keyOf(number), Buffer.alloc(4000, 'k')]);
  for (let round = 0; round < 30; round += 1) {
    const ops = count(20, round * 7).map((number) => ({ key: long(number), value: randomBytes(4000) }));
    await call<void>((done) => store.batch(ops, done));
  }
  await call<void>((done) => store.compact(ALL, done));
  await close(store);
  t.ok(statSync(manifestPathOf(directory)).size > 64 * KIB);
  t.strictSame([...liveTables(directory)].sort(), tablesOf(directory));
  await checkTables(directory);

  // A partial table, as left by an interrupted compaction.
  const [live = ''] = tablesOf(directory);
  const leftover = join(directory, '000999.ldb');
  copyFileSync(join(directory, live), leftover);
  truncateSync(leftover, 5000);
  await checkTables(directory);
  await close(await LevelStore.open(directory, OPTIONS));
  t.notOk(tablesOf(directory).includes('000999.ldb'), 'LevelDB removes it');
  await checkTables(directory);
});

test('a MANIFEST truncated by a crash is not corruption, but a flipped bit in it is', async (t) => {
  const { directory } = await oneTable(t, true);
  const manifest = manifestPathOf(directory);
  const content = readFileSync(manifest);
  const tables = liveTables(directory);
  for (const tail of [Buffer.alloc(3, 1), Buffer.alloc(100), Buffer.from('00000000ff7f0100', 'hex')]) {
    writeFileSync(manifest, Buffer.concat([content, tail]));
    t.strictSame(liveTables(directory), tables);
  }
  writeFileSync(manifest, content.subarray(0, content.length - 1));
  t.ok(liveTables(directory).size <= tables.size);
  writeFileSync(manifest, content);
  flip(manifest, 12);
  t.throws(() => liveTables(directory), { kind: 'damaged', message: /MANIFEST fails its checksum/ });
});

test('killing a process during compaction causes no corruption', async (t) => {
  const directory = join(scratch(t), 'db');
  const script = `
    import { randomBytes } from 'node:crypto';
    import { LevelStore } from ${JSON.stringify(new URL('../../dist/leveldb/level-store.js', import.meta.url))};
    const store = await LevelStore.open(${JSON.stringify(directory)}, ${JSON.stringify(OPTIONS)});
    console.log('open');
    for (;;) {
      const ops = Array.from({ length: 100 }, () => ({ key: randomBytes(8), value: randomBytes(1000) }));
      await new Promise((resolve) => store.batch(ops, resolve));
    }`;
  let leftovers = 0;
  // A busy machine needs more rounds to write enough tables for a compaction.
  for (let round = 0; round < 5 || liveTables(directory).size <= 5; round += 1) {
    const child = spawn(process.execPath, ['--input-type=module', '-e', script], {
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    await once(child.stdout, 'data');
    await sleep(200 + random() * 200);
    await t.resolves(checkTables(directory), 'the check also passes while the database is open');
    child.kill('SIGKILL');
    await once(child, 'exit');
    await t.resolves(checkTables(directory), 'the tables are intact after the kill');
    const live = liveTables(directory);
    leftovers += tablesOf(directory).filter((name) => !live.has(name)).length;
  }
  t.comment(`${leftovers} tables were left over`);
});

test('a state can be checked while a replica has it open', async (t) => {
  const path = join(scratch(t), 'data');
  const request = { replicaId: 1, initialCluster: INITIAL_CLUSTER };
  const filled = await openDirectory(path, request);
  await run(
    kvStateOf(filled.state),
    count(200).map((number) => put(`key ${number}`, 'v'.repeat(number * 5))),
  );
  await flush(kvStateOf(filled.state));
  await filled.close();
  const opened = await openDirectory(path, request);
  const { signal } = new AbortController();
  await checkTablesInChild(path, signal);
  for (const part of ['state', 'values']) {
    const [name = 'none'] = liveTables(join(path, part));
    flip(join(path, part, name), 100);
    await t.rejects(checkTablesInChild(path, signal), {
      kind: 'damaged',
      message: new RegExp(`${part}/${name}: the block at \\d+ fails its checksum`),
    });
    flip(join(path, part, name), 100);
  }
  const stopping = new AbortController();
  const check = checkTablesInChild(path, stopping.signal);
  stopping.abort();
  await t.rejects(check, { name: 'AbortError' });
  await opened.close();
});

const noProc = !existsSync('/proc/self/maps') && 'there is no /proc here';

test('LevelDB keeps all tables of a database open', { skip: noProc }, async (t) => {
  const directory = join(scratch(t), 'db');
  const store = await LevelStore.open(directory, { ...OPTIONS, compression: false });
  // More tables than LevelDB memory-maps, each with one value.
  const numbers = count(1_050);
  for (const number of numbers) await write(store, [number], () => Buffer.alloc(70 * KIB));
  const found = numbers.filter((number) => store.get(keyOf(number)) !== undefined);
  t.equal(found.length, numbers.length);
  const mapped = readFileSync('/proc/self/maps', 'utf8').split('\n');
  const opened = readdirSync('/proc/self/fd').map((file) => {
    // The descriptor that was used to list the directory is already closed.
    return existsSync(`/proc/self/fd/${file}`) ? readlinkSync(`/proc/self/fd/${file}`) : '';
  });
  const names = [...mapped, ...opened].filter(
    (line) => line.includes(`${directory}/`) && line.endsWith('.ldb'),
  );
  t.equal(new Set(names.map((name) => basename(name))).size, tablesOf(directory).length);
  t.ok(names.length > 1_000, `${names.length} tables`);
  await close(store);
});

test('readers get an error at an unreadable block, with any page size', async (t) => {
  for (const [numbers, length] of [
    [600, 200],
    // Here the pages are limited by their size in bytes.
    [60, 50_000],
  ] as const) {
    const directory = join(scratch(t), 'db');
    const store = await LevelStore.open(directory, { ...OPTIONS, writeBufferBytes: 8 * KIB * KIB });
    await write(store, count(numbers), () => Buffer.from('value '.repeat(length / 6)));
    await close(store);
    await close(await LevelStore.open(directory, OPTIONS));
    const table = join(directory, tablesOf(directory)[0] ?? 'none');
    const bytes = readFileSync(table);
    bytes.fill(0xff, Math.floor(bytes.length * 0.4), Math.floor(bytes.length * 0.4) + 8);
    writeFileSync(table, bytes);

    const damaged = await LevelStore.open(directory, OPTIONS);
    const inOrder = count(numbers).map((number) => keyOf(number).toString());
    for (const reverse of [false, true]) {
      for (const pairsMax of [1, 7, 64, 1000]) {
        const reader = damaged.range({ ...ALL, reverse });
        const found: string[] = [];
        const read = async (): Promise<void> => {
          for (;;) {
            const pairs = await call<readonly Pair[]>((done) => reader.next(pairsMax, done));
            if (pairs.length === 0) return;
            found.push(...pairs.map(([key]) => key.toString()));
          }
        };
        await t.rejects(read(), { kind: 'damaged', message: /corrupt/i });
        const expected = reverse ? inOrder.toReversed() : inOrder;
        t.same(
          found,
          expected.slice(0, found.length),
          `nothing is left out before it: ${numbers} keys, ${pairsMax} a page, reverse: ${reverse}`,
        );
        reader.close();
      }
    }
    await close(damaged);
  }
});
