/**
 * The write-ahead log (WAL) in real data directories: when it is used, how startup replays it, and how recovery reads
 * it.
 */
import type { LogEntry, Persist } from '@kvd/paxos';
import { cpSync, existsSync, readFileSync, rmSync, symlinkSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import t, { type Test, test } from 'tap';
import {
  levelDbOptions,
  MemoryDisk,
  openDirectory,
  type OpenedDirectory,
  openMemoryDirectory,
} from '@kvd/data-directory';
import { versionOf } from '@kvd/protocol';
import { openRecovery, salvageLog } from '@kvd/recovery';
import { StoreError } from '../../src/errors.js';
import { LevelStore } from '../../src/leveldb/level-store.js';
import { HEAD_KEY } from '../../src/log/log-records.js';
import { DiskWalFile, SECTOR_BYTES, encodeWalWrite, decodeWalWrites } from '../../src/log/wal-file.js';
import { formatAckFile } from '../../src/log/ack-file.js';
import {
  BALLOT,
  batch,
  call,
  entry,
  INCARNATION,
  persist,
  put,
  randomFrom,
  scratch,
  text,
} from '../../../../store/state/test/helpers.js';
import { useSmallCache, verifyInProcess } from '../../../../store/data-directory/test/disk-stubs.js';

const REQUEST = { replicaId: 1, initialCluster: '1=127.0.0.1:1', reserve: false };
const CLUSTER = 'cd'.repeat(16);

useSmallCache(t);

const write = ({ log }: OpenedDirectory, batch: Persist): Promise<number> =>
  call<number>((done) => log.write(batch, done));
const read = ({ log }: OpenedDirectory, from: number, through: number, bytesMax = 1e7): Promise<LogEntry[]> =>
  call<LogEntry[]>((done) => log.read(from, through, bytesMax, done));
const contents = (entries: readonly LogEntry[]): string[] =>
  entries.map(({ value }) => (value.type === 'batch' ? text(value.bytes) : value.type));
const fileOf = (path: string): string => join(path, 'log', 'AHEAD');
const numbersIn = (path: string): number[] =>
  decodeWalWrites(readFileSync(fileOf(path)), 0).map(([number]) => number);
const inMemory = (disk: MemoryDisk): Promise<OpenedDirectory> =>
  openMemoryDirectory(disk, { ...REQUEST, newIncarnation: () => INCARNATION });

/** The write of an initial configuration with the given cluster version, in slot 1. */
function initialMembers({ identity }: OpenedDirectory, level = versionOf('wal')): Persist {
  const members = [{ ...identity, role: 'voter' as const, address: '127.0.0.1:1' }];
  const configuration = { clusterId: CLUSTER, alpha: 16, replaces: 0, members, acceptQuorum: 0, level };
  const entries = [{ ...entry(1, ''), value: { type: 'configuration' as const, configuration } }];
  return { entries, promised: BALLOT, chosenThrough: 1, configurations: [{ slot: 1, configuration }] };
}

function change(file: string, edit: (bytes: Buffer) => void): void {
  const bytes = readFileSync(file);
  edit(bytes);
  writeFileSync(file, bytes);
}

const flip = (path: string, sector: number): void =>
  change(fileOf(path), (bytes) =>
    bytes.writeUInt8(bytes.readUInt8(sector * SECTOR_BYTES + 40) ^ 1, sector * SECTOR_BYTES + 40),
  );

/**
 * A closed directory whose database has writes 1 and 2. Only the WAL file has writes 3 and 4, which take one sector
 * each, and write 5, which takes three. They are votes for slots 2 to 4.
 */
const template = join(scratch(t), 'data');
t.before(async () => {
  const opened = await openDirectory(template, REQUEST);
  await write(opened, initialMembers(opened));
  for (const [slot, value] of [
    [2, 'a'],
    [3, 'b'],
    [4, 'c'.repeat(1000)],
  ] as const)
    await write(opened, persist([{ ...entry(slot, ''), value: batch([put(`k${slot}`, value)]) }]));
  opened.setClusterId(CLUSTER);
  await opened.close();
});

function used(owner: Test): string {
  const path = join(scratch(owner), 'data');
  cpSync(template, path, { recursive: true });
  return path;
}

async function start(path: string): Promise<{ slots: number[]; setAside: string }> {
  const opened = await openDirectory(path, REQUEST);
  await opened.close();
  return {
    slots: opened.log.recovered.accepted.map(({ slot }) => slot),
    setAside: opened.repairNotices.join(),
  };
}

test('no WAL file is created until the identity file records its cluster version, so a downgrade remains possible', async (t) => {
  const path = scratch(t);
  const opened = await openDirectory(path, REQUEST);
  await write(opened, initialMembers(opened, versionOf('wal') - 1));
  await write(opened, persist([entry(2, 'a')]));
  t.equal(existsSync(fileOf(path)), false);
  await write(opened, initialMembers(opened));
  t.match(JSON.parse(readFileSync(join(path, 'identity.json'), 'utf8')), { level: versionOf('wal') });
  t.same(numbersIn(path), [], 'the write that notes the file goes to the database');
  const number = await write(opened, persist([entry(3, 'b')]));
  t.same(numbersIn(path), [number]);
  await opened.close();
});

test('startup recovers writes that were only in the WAL, also from a copy of the directory', async (t) => {
  const path = used(t);
  t.same(numbersIn(path), [3, 4, 5]);
  t.same(await start(path), { slots: [2, 3, 4], setAside: '' });
  change(fileOf(path), (bytes) => bytes.fill(0));
  verifyInProcess(t);
  t.same(await start(path), { slots: [2, 3, 4], setAside: '' }, 'the first start gave it to the database');
});

test('a torn last write is dropped if it was not acknowledged, and its number is not written to the WAL again', async (t) => {
  verifyInProcess(t);
  const path = used(t);
  flip(path, 3);
  writeFileSync(join(path, 'acknowledged'), formatAckFile(4));
  const opened = await openDirectory(path, REQUEST);
  t.same([opened.repairNotices, opened.log.recovered.marker], [[], 4]);
  const before = readFileSync(fileOf(path));
  t.equal(await write(opened, persist([entry(4, 'd'.repeat(1000))])), 5);
  t.ok(readFileSync(fileOf(path)).equals(before));
  await opened.close();
  t.same(await start(path), { slots: [2, 3, 4], setAside: '' });
});

const DAMAGES: readonly (readonly [string, (path: string) => void, RegExp])[] = [
  ['a bit flips in the last write', (path) => flip(path, 3), /marker 5 was acknowledged/],
  [
    'a bit flips in an earlier write, and the ack file is behind',
    (path) => {
      flip(path, 1);
      writeFileSync(join(path, 'acknowledged'), formatAckFile(1));
    },
    /write 4 is missing/,
  ],
  [
    'the file is gone, and the ack file is behind',
    (path) => {
      rmSync(fileOf(path));
      writeFileSync(join(path, 'acknowledged'), formatAckFile(1));
    },
    /the WAL file is missing/,
  ],
  ['the file is cut short', (path) => truncateSync(fileOf(path), 4096), /has 4096 bytes/],
];

for (const [index, [name, inflict, reason]] of DAMAGES.entries()) {
  test(`the log is quarantined when ${name}`, async (t) => {
    // One case shows that the child process reports damage of the WAL.
    if (index > 0) verifyInProcess(t);
    const path = used(t);
    inflict(path);
    const had = existsSync(fileOf(path));
    t.match((await start(path)).setAside, reason);
    t.equal(existsSync(fileOf(join(path, 'set-aside', '1-log-damaged'))), had, 'with its file');
    t.equal(existsSync(fileOf(path)), false);
  });
}

test('recovery reads the WAL, even that of a corrupt log, and leaves it unchanged', async (t) => {
  const planOf = async (path: string): Promise<unknown> => {
    const before = readFileSync(fileOf(path));
    const recovery = await openRecovery([path], { scratch: scratch(t) });
    await recovery.close();
    t.ok(readFileSync(fileOf(path)).equals(before));
    return recovery.plan.directories[0];
  };
  t.match(await planOf(used(t)), { logDamage: null, accepted: 3 });
  const damaged = used(t);
  flip(damaged, 1);
  t.match(await planOf(damaged), { logDamage: /write 4 is missing/, accepted: 3 }, 'slots 1, 2 and 4');
});

test('without a log head, salvage does not overwrite a later vote with one from an old WAL round', async (t) => {
  const path = scratch(t);
  const opened = await openDirectory(path, REQUEST);
  await write(opened, initialMembers(opened));
  const large = 'later'.repeat(10_000);
  for (const each of [entry(3, 'a'), entry(2, 'old'), entry(2, large), entry(4, 'only in the file')])
    await write(opened, persist([each]));
  await opened.close();
  const store = await LevelStore.open(join(path, 'log'), levelDbOptions('log'));
  await call<void>((done) => store.batch([{ key: HEAD_KEY, value: Buffer.from('damaged') }], done));
  store.batch = () => t.fail('a damaged database may refuse writes');
  const found: LogEntry[] = [];
  const file = new DiskWalFile(join(path, 'log'));
  await call((done) => salvageLog(store, file, 2, (each) => found.push(each), done));
  t.ok(contents(found).join() === `${large},a,only in the file`);
  await call<void>((done) => store.close(done));
});

test('the WAL file counts as missing only if it does not exist, not on other errors', (t) => {
  const folder = scratch(t);
  t.equal(new DiskWalFile(folder).read(), null);
  symlinkSync('AHEAD', join(folder, 'AHEAD'));
  t.throws(() => new DiskWalFile(folder).read(), { code: 'ELOOP' });
  t.end();
});

test('a value that looks like a sector of a later write is not mistaken for one', (t) => {
  const forged = encodeWalWrite(9, [{ key: Buffer.from('h'), value: null }]);
  for (let shift = 0; shift < SECTOR_BYTES; shift += 1) {
    const value = Buffer.concat([Buffer.alloc(shift), forged]);
    if (decodeWalWrites(encodeWalWrite(3, [{ key: Buffer.from('e'), value }]), 3).length > 0)
      t.fail(`at ${shift}`);
  }
  t.equal(decodeWalWrites(forged, 3).length, 1);
  t.end();
});

test('once the database has run out of disk space, no write is accepted until space is available', async (t) => {
  const disk = new MemoryDisk();
  const opened = await inMemory(disk);
  await write(opened, initialMembers(opened));
  disk.log?.failWrites(new StoreError('no-space', 'full'), 'always');
  await write(opened, persist([entry(2, 'small')]));
  await t.rejects(write(opened, persist([entry(3, 'large'.repeat(1000))])), {
    name: 'StoreError',
    kind: 'no-space',
  });
  await t.rejects(
    call((done) => opened.log.reload(done)),
    { name: 'StoreError', kind: 'no-space' },
  );
  await t.rejects(write(opened, persist([entry(3, 'small')])), { name: 'StoreError', kind: 'no-space' });
  disk.log?.heal();
  await call((done) => opened.log.reload(done));
  await write(opened, persist([entry(3, 'later')]));
  t.same(contents(await read(opened, 2, 9)), ['small', 'later']);
});

test('reads see the latest entries of the WAL and the database, across many WAL rounds, truncations, reloads and restarts', async (t) => {
  verifyInProcess(t);
  const seed = Math.floor(Math.random() * 2 ** 31);
  t.comment(`seed ${seed}`);
  const random = randomFrom(seed);
  const below = (n: number): number => Math.floor(random() * n);
  for (const isReal of [false, true]) {
    const [disk, path] = [new MemoryDisk(), scratch(t)];
    const open = (): Promise<OpenedDirectory> => (isReal ? openDirectory(path, REQUEST) : inMemory(disk));
    let opened = await open();
    await write(opened, initialMembers(opened));
    const values = ['', 'configuration'];
    let truncatedThrough = 0;
    for (let step = 1; step <= 600; step += 1) {
      // Either rewrite one of the last slots or write the next one.
      const slot = Math.max(2, values.length - below(3));
      values[slot] = `${step} ${'x'.repeat(random() < 0.01 ? 40_000 : below(isReal ? 8000 : 700))}`;
      const chosenThrough = Math.max(1, values.length - 4);
      if (step % 150 === 0) truncatedThrough = chosenThrough - 20;
      await write(opened, persist([entry(slot, values[slot])], { chosenThrough, truncatedThrough }));
      if (step % 170 === 0) await call((done) => opened.log.reload(done));
      if (step % 290 === 0) {
        await opened.close();
        opened = await open();
      }
      const from = Math.max(truncatedThrough + 1, values.length - 1 - below(12));
      const through = from + below(12);
      const bytesMax = random() < 0.3 ? 2000 : 1e7;
      const found = contents(await read(opened, from, through, bytesMax));
      const wanted = values.slice(from, bytesMax === 2000 ? from + Math.max(1, found.length) : through + 1);
      if (!isDeepStrictEqual(found, wanted)) return void t.fail(`step ${step}: slots ${from} to ${through}`);
    }
    t.same(opened.repairNotices, []);
    await opened.close();
  }
});
