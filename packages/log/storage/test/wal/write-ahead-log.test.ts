/** The write-ahead log (WAL) in real data directories: when it is used, how startup replays it, and how recovery reads it. */
import type { SlotEntry } from '@kvd/paxos';
import {
  cpSync,
  existsSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import t, { type Test, test } from 'tap';
import { levelDbOptions, openDirectory, type OpenedDirectory } from '@kvd/data-directory';
import { openRecovery } from '@kvd/recovery';
import { salvageLog } from '../../src/log/salvage-log.js';
import { LevelStore } from '../../src/leveldb/level-store.js';
import { formatAckFile } from '../../src/log/ack-file.js';
import { HEAD_KEY } from '../../src/records/log-records.js';
import { DiskWalFiles, segmentFileName } from '../../src/wal/disk-wal-files.js';
import { readFrames } from '../../src/wal/replay.js';
import { encodeFrame, SECTOR_BYTES } from '../../src/wal/segment-format.js';
import { BALLOT, call, entry, persist, scratch } from '../../../../store/state/test/helpers.js';
import { useSmallCache, verifyInProcess } from '../../../../store/data-directory/test/disk-stubs.js';
import { CLUSTER, contents, flipBit, initialMembers, read, REQUEST, start, VOTES, write } from './helpers.js';

const MIB = 1024 * 1024;

useSmallCache(t);

const fileOf = (path: string, segment = 1): string => join(path, 'log', segmentFileName(segment));
const filesOf = (path: string): DiskWalFiles => new DiskWalFiles(join(path, 'log'));
const numbersIn = (path: string, segment = 1): number[] | undefined =>
  readFrames(filesOf(path), segment, SECTOR_BYTES)?.map(({ number }) => number);
/** Where the frame of this write begins. */
const offsetOf = (number: number): number =>
  readFrames(filesOf(template), 1, SECTOR_BYTES)?.find((frame) => frame.number === number)?.offset as number;
const flip = (path: string, number: number, sector = 0): void =>
  flipBit(fileOf(path), offsetOf(number) + sector * SECTOR_BYTES + 60);
const setAckFile = (path: string, number: number): void =>
  writeFileSync(join(path, 'acknowledged'), formatAckFile(number));
const idle = ({ log }: OpenedDirectory): Promise<void> =>
  new Promise((resolve) => log.wal.queue.whenIdle(resolve));

/** A closed directory whose database has writes 1 and 2. Only the WAL has writes 3 to 5. */
const template = join(scratch(t), 'data');
t.before(async () => {
  const opened = await openDirectory(template, REQUEST);
  for (const update of [initialMembers(opened), ...VOTES]) await write(opened, update);
  opened.setClusterId(CLUSTER);
  await opened.close();
});

function used(owner: Test): string {
  const path = join(scratch(owner), 'data');
  cpSync(template, path, { recursive: true });
  return path;
}

test('the first write goes to the database, and the later ones to a segment', async (t) => {
  const path = scratch(t);
  const opened = await openDirectory(path, REQUEST);
  await write(opened, persist([entry(2, 'a')]));
  t.same(numbersIn(path), [], 'the write that lists the segment goes to the database');
  const number = await write(opened, persist([entry(3, 'b')]));
  t.same(numbersIn(path), [number]);
  t.same(contents(await read(opened, 2, 3)), ['a', 'b']);
  await opened.close();
});

test('startup recovers writes that were only in the WAL, and copies the last, which may not have been synced', async (t) => {
  const path = used(t);
  t.same(numbersIn(path), [3, 4, 5]);
  t.same(await start(path), { slots: [2, 3, 4], setAside: '' });
  truncateSync(fileOf(path), offsetOf(5));
  verifyInProcess(t);
  t.same(await start(path), { slots: [2, 3, 4], setAside: '' });
});

test('a torn last write is dropped if it was not acknowledged, and nothing is appended after it', async (t) => {
  verifyInProcess(t);
  for (const sector of [0, 1, 2]) {
    const path = used(t);
    flip(path, 5, sector);
    setAckFile(path, 4);
    const opened = await openDirectory(path, REQUEST);
    t.same([opened.repairNotices, opened.log.recovered.writeNumber], [[], 4]);
    const before = readFileSync(fileOf(path));
    t.equal(await write(opened, persist([entry(4, 'd')])), 5);
    t.equal(await write(opened, persist([entry(5, 'e')])), 6);
    t.ok(readFileSync(fileOf(path)).equals(before));
    await opened.close();
    t.same(await start(path), { slots: [2, 3, 4, 5], setAside: '' });
  }
});

const DAMAGES: readonly (readonly [string, (path: string) => unknown, RegExp])[] = [
  ['a bit flips in the last write', (path) => flip(path, 5, 1), /write 5 was acknowledged/],
  ['the segment is cut short', (path) => truncateSync(fileOf(path), offsetOf(5)), /write 5 was acknowledged/],
  [
    'a bit flips in an earlier write, and the ack file is behind',
    (path) => [flip(path, 4), setAckFile(path, 1)],
    /write 4 is missing/,
  ],
  [
    'the segment is gone, and the ack file is behind',
    (path) => [rmSync(fileOf(path)), setAckFile(path, 1)],
    /segment 1 is missing/,
  ],
  [
    'a bit flips in an entry before the checkpoint',
    (path) => start(path).then(() => flip(path, 3)),
    /slot 2 in WAL segment 1 fails/,
  ],
];

for (const [index, [name, inflict, reason]] of DAMAGES.entries()) {
  test(`the log is quarantined when ${name}`, async (t) => {
    // One case shows that the child process reports damage of the WAL.
    if (index > 0) verifyInProcess(t);
    const path = used(t);
    await inflict(path);
    const had = existsSync(fileOf(path));
    t.match((await start(path)).setAside, reason);
    t.equal(existsSync(fileOf(join(path, 'set-aside', '1-log-damaged'))), had, 'with its segment');
    t.equal(existsSync(fileOf(path)), false);
  });
}

test('a replay needs no header of a segment, because the checkpoint has its salt', async (t) => {
  verifyInProcess(t);
  const path = used(t);
  flipBit(fileOf(path), 3);
  setAckFile(path, 1);
  t.same(await start(path), { slots: [2, 3, 4], setAside: '' });
});

test('a value that looks like the frame of a later write is not mistaken for one', async (t) => {
  verifyInProcess(t);
  const frame = encodeFrame(9, persist([entry(9, 'forged')]), { segment: 1, offset: 0 }, Buffer.alloc(8));
  // One of these copies begins at a sector.
  const copies = Buffer.concat(
    Array.from({ length: SECTOR_BYTES }, () => Buffer.concat([...frame.chunks, Buffer.of(0)])),
  );
  const path = scratch(t);
  const opened = await openDirectory(path, REQUEST);
  await write(opened, initialMembers(opened));
  await write(opened, persist([{ ...entry(2, ''), value: { type: 'batch', bytes: copies } }]));
  await opened.close();
  flipBit(fileOf(path), SECTOR_BYTES + 13);
  setAckFile(path, 2);
  t.same(await start(path), { slots: [], setAside: '' });
});

test('each entry is stored once, and a truncation deletes whole segments', async (t) => {
  verifyInProcess(t);
  const path = scratch(t);
  const opened = await openDirectory(path, REQUEST);
  opened.log.setRecycling(false);
  await write(opened, initialMembers(opened));
  const valueOf = (slot: number): string => String(slot).padEnd(MIB, '.');
  for (let slot = 2; slot <= 60; slot += 1) {
    await write(opened, persist([entry(slot, valueOf(slot))], { chosenThrough: slot }));
    await idle(opened);
  }
  const bytes = readdirSync(join(path, 'log')).reduce(
    (sum, name) => sum + statSync(join(path, 'log', name)).size,
    0,
  );
  t.ok(bytes < 60 * MIB, `${bytes} bytes`);
  t.same(filesOf(path).list().slice(0, 4), [1, 2, 3, 4]);
  await write(opened, persist([], { truncatedThrough: 40 }));
  // The checkpoint queues the deletion.
  await idle(opened);
  await idle(opened);
  t.equal(filesOf(path).list()[0], 3);
  await opened.close();
  const reopened = await openDirectory(path, REQUEST);
  t.ok(
    contents(await read(reopened, 41, 60)).join() ===
      Array.from({ length: 20 }, (_, i) => valueOf(41 + i)).join(),
  );
  await reopened.close();
});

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
  flip(damaged, 4);
  t.match(await planOf(damaged), { logDamage: /write 4 is missing/, accepted: 3 }, 'slots 1, 2 and 4');
});

test('without a log head, salvage does not overwrite a later vote with one from an old segment', async (t) => {
  verifyInProcess(t);
  const path = scratch(t);
  let opened = await openDirectory(path, REQUEST);
  await write(opened, initialMembers(opened));
  for (const each of [entry(2, 'old'), entry(3, 'a')]) await write(opened, persist([each]));
  await opened.close();
  opened = await openDirectory(path, REQUEST);
  await write(
    opened,
    persist([{ ...entry(2, 'later'), ballot: { ...BALLOT, counter: BALLOT.counter + 1 } }]),
  );
  await write(opened, persist([entry(4, 'only in the WAL')]));
  await opened.close();
  const store = await LevelStore.open(join(path, 'log'), levelDbOptions('log'));
  await call<void>((done) => store.batch([{ key: HEAD_KEY, value: Buffer.from('damaged') }], done));
  store.batch = () => t.fail('a damaged database may refuse writes');
  const found: SlotEntry[] = [];
  await call((done) => salvageLog(store, filesOf(path), 2, (each) => found.push(each), done));
  t.same(contents(found), ['later', 'a', 'only in the WAL']);
  await call<void>((done) => store.close(done));
});
