/** Sealed segments and history in real data directories: what a start verifies, and what a scan finds and a repair restores. */
import { cpSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test, test } from 'tap';
import { MemoryDisk, openDirectory, type OpenedDirectory, openMemoryDirectory } from '@kvd/data-directory';
import { checksumOfValue, type ScannedPage } from '@kvd/log-core';
import type { SlotEntry } from '@kvd/paxos';
import { damaged as damage } from '../../src/errors.js';
import { commitKey, type SealedSegment } from '../../src/records/log-records.js';
import { salvageLog } from '../../src/log/salvage-log.js';
import { ROW_BYTES } from '../../src/wal/sealed-index.js';
import { DISK_WAL_LIMITS, DiskWalFiles, segmentFileName } from '../../src/wal/disk-wal-files.js';
import { call, entry, persist, scratch } from '../../../../store/state/test/helpers.js';
import { useSmallCache, verifyInProcess } from '../../../../store/data-directory/test/disk-stubs.js';
import { contents, flipBit, initialMembers, OPTIONS, readAll, REQUEST, start, write } from './helpers.js';

useSmallCache(t);
Object.assign(DISK_WAL_LIMITS, { segmentSlots: 20 });

const LAST_SLOT = 100;
const HISTORY_THROUGH = 50;
const textOf = (slot: number): string => `<the command of slot ${slot}>`;
const textsOf = (from: number, through: number): string[] =>
  Array.from({ length: through - from + 1 }, (_, i) => textOf(from + i));

async function idle({ log }: OpenedDirectory): Promise<void> {
  // One step may queue the next.
  for (let step = 0; step < 8; step += 1)
    await new Promise<void>((resolve) => log.wal.queue.whenIdle(resolve));
}

async function fill(opened: OpenedDirectory, from: number, through: number): Promise<void> {
  for (let slot = from; slot <= through; slot += 1) {
    await write(opened, persist([entry(slot, textOf(slot))], { chosenThrough: slot - 1 }));
    await idle(opened);
  }
  await write(opened, persist([], { chosenThrough: through }));
}

const readTexts = async (opened: OpenedDirectory, from = 2, through = LAST_SLOT): Promise<string[]> =>
  contents(await readAll(opened, from, through));

async function damagedSlots({ log }: OpenedDirectory): Promise<ScannedPage['damaged']> {
  const damaged: ScannedPage['damaged'][number][] = [];
  for (let slot = 2; slot <= LAST_SLOT;) {
    const page = await call<ScannedPage>((done) => log.scan(slot, LAST_SLOT, 1e9, done));
    damaged.push(...page.damaged);
    slot = page.throughSlot + 1;
  }
  return damaged;
}

const filesOf = (path: string): string[] =>
  new DiskWalFiles(join(path, 'log')).list().map((segment) => join(path, 'log', segmentFileName(segment)));
const fileWith = (path: string, slot: number): string =>
  filesOf(path).find((file) => readFileSync(file).includes(textOf(slot))) as string;
const flipIn = (path: string, slot: number): void =>
  flipBit(fileWith(path, slot), readFileSync(fileWith(path, slot)).indexOf(textOf(slot)));

const template = join(scratch(t), 'data');
t.before(async () => {
  const opened = await openDirectory(template, REQUEST);
  await write(opened, initialMembers(opened));
  await fill(opened, 2, LAST_SLOT);
  opened.log.markHistory(HISTORY_THROUGH);
  await opened.close();
});

function used(owner: Test): string {
  verifyInProcess(owner);
  const path = join(scratch(owner), 'data');
  cpSync(template, path, { recursive: true });
  return path;
}

test('sealed slots have no records, are read like the others, and go with their segment', async (t) => {
  const path = used(t);
  const opened = await openDirectory(path, REQUEST);
  opened.log.setRecycling(false);
  t.ok(opened.log.wal.database.slotCount <= 40);
  t.ok(opened.log.wal.database.head.sealedThrough > HISTORY_THROUGH + 10, 'some votes are sealed too');
  t.same(await readTexts(opened), textsOf(2, LAST_SLOT));
  await write(opened, persist([], { truncatedThrough: 45 }));
  await idle(opened);
  t.equal(fileWith(path, 30), undefined);
  t.same(await readTexts(opened, 46), textsOf(46, LAST_SLOT));
  await opened.close();
});

test('the log is measured by its files, whether they are sealed or not, also right after a start', async (t) => {
  const path = used(t);
  const opened = await openDirectory(path, REQUEST);
  const files = filesOf(path);
  const bytesFrom = (file: string): number =>
    files.slice(files.indexOf(file)).reduce((sum, each) => sum + statSync(each).size, 0);
  for (const slot of [30, 95]) {
    const bytes = bytesFrom(fileWith(path, slot));
    t.ok(
      opened.log.slotOfLast(bytes) <= slot && opened.log.slotOfLast(bytes) > slot - 30,
      `slot ${slot} fits`,
    );
    t.ok(opened.log.slotOfLast(bytes - 1) > slot, `slot ${slot} does not fit`);
  }
  t.equal(opened.log.slotOfLast(1e9), 1);
  await opened.close();
});

const DAMAGES: Record<string, (file: string) => void> = {
  'a flipped bit': (file) => flipBit(file, readFileSync(file).indexOf(textOf(30))),
  'a zeroed block': (file) => writeFileSync(file, readFileSync(file).fill(0, 0, 1024)),
  'a flipped bit in the index': (file) => flipBit(file, statSync(file).size - 7),
  'a shortened file': (file) => truncateSync(file, 1024),
  'a missing file': (file) => rmSync(file),
};

for (const [name, inflict] of Object.entries(DAMAGES))
  test(`${name} in history costs no vote, is found by a read, and is repaired for good`, async (t) => {
    const path = used(t);
    const file = fileWith(path, 30);
    inflict(file);
    const opened = await openDirectory(path, REQUEST);
    t.same(opened.repairNotices, []);
    await t.rejects(readTexts(opened), { name: 'StoreError', kind: 'damaged' });
    const copies = (await damagedSlots(opened)).map(({ slot }) => entry(slot, textOf(slot)));
    // One peer may have only some of them.
    for (const some of [copies.slice(1), copies.slice(0, 1)])
      await call((done) => opened.log.repair(some, done));
    await idle(opened);
    await opened.close();
    const reopened = await openDirectory(path, REQUEST);
    t.same(await readTexts(reopened), textsOf(2, LAST_SLOT));
    t.notOk(filesOf(path).includes(file), 'the damaged file is gone');
    await reopened.close();
  });

/** A closed log whose slots are all history. Returns its path and the file with its last slot. */
async function closedAt(owner: Test, historyThrough = 5): Promise<[string, string]> {
  verifyInProcess(owner);
  const path = join(scratch(owner), 'data');
  const opened = await openDirectory(path, REQUEST);
  await write(opened, initialMembers(opened));
  await fill(opened, 2, 5);
  opened.log.markHistory(historyThrough);
  await opened.close();
  return [path, fileWith(path, 5)];
}

test('the loss of the last segment costs no vote if the log was closed with only history in it', async (t) => {
  const [path, file] = await closedAt(t);
  rmSync(file);
  const opened = await openDirectory(path, REQUEST);
  t.same(opened.repairNotices, []);
  await t.rejects(readTexts(opened, 2, 5), { name: 'StoreError', kind: 'damaged' });
  const copies = [2, 3, 4, 5].map((slot) => entry(slot, textOf(slot)));
  await call((done) => opened.log.repair(copies, done));
  await fill(opened, 6, 8);
  await opened.close();
  const reopened = await openDirectory(path, REQUEST);
  t.same(await readTexts(reopened, 2, 8), textsOf(2, 8));
  await reopened.close();
  rmSync(fileWith(path, 8));
  t.match(await start(path), { setAside: /segment \d+ is missing/ }, 'the next segment has votes again');
});

test('slots become history after a start, although no write follows', async (t) => {
  const [path, file] = await closedAt(t, 3);
  const opened = await openDirectory(path, REQUEST);
  opened.log.markHistory(5);
  await idle(opened);
  t.equal(opened.log.wal.database.head.historyThrough, 5);
  await opened.close();
  rmSync(file);
  t.equal((await start(path)).setAside, '');
});

test('a closed log needs its last segment if that has a vote', async (t) => {
  const [path, file] = await closedAt(t, 4);
  rmSync(file);
  t.match(await start(path), { setAside: /segment \d+ is missing/ });
});

test('a scan says which checksum a copy must have', async (t) => {
  const path = used(t);
  const opened = await openDirectory(path, REQUEST);
  for (const slot of [30, 99]) flipIn(path, slot);
  t.match(
    await damagedSlots(opened),
    [30, 99].map((slot) => ({ slot, checksum: checksumOfValue(entry(slot, textOf(slot)).value) })),
  );
  await opened.close();
});

test('a lost vote is never taken for lost history, whether it is sealed or not', async (t) => {
  for (const slot of [HISTORY_THROUGH + 1, LAST_SLOT]) {
    const path = used(t);
    flipIn(path, slot);
    t.match((await start(path)).setAside, `slot ${slot} in WAL segment`);
  }
  const path = used(t);
  flipIn(path, HISTORY_THROUGH);
  t.equal((await start(path)).setAside, '');
  rmSync(fileWith(path, HISTORY_THROUGH - 1));
  t.match((await start(path)).setAside, /quarantined/, 'that file also has votes');
});

test('a repair stores no truncated slot, and a purge clears a segment that was damaged', async (t) => {
  const path = used(t);
  const opened = await openDirectory(path, REQUEST);
  for (const slot of [30, 35]) flipIn(path, slot);
  await write(opened, persist([], { truncatedThrough: 32 }));
  await call((done) => opened.log.purge(done));
  await call((done) =>
    opened.log.repair(
      [30, 35].map((slot) => entry(slot, textOf(slot))),
      done,
    ),
  );
  await idle(opened);
  t.same(
    [29, 30, 32].map((slot) => fileWith(path, slot)),
    [undefined, undefined, undefined],
  );
  t.same(await readTexts(opened, 33), textsOf(33, LAST_SLOT));
  await opened.close();
});

const UNREADABLE: Record<string, (isIndex: boolean, attempt: number) => boolean> = {
  'a disk that is away while it is read': (_isIndex, attempt) => attempt === 1,
  'a read of the whole index that fails': (isIndex) => isIndex,
};
for (const [name, fails] of Object.entries(UNREADABLE))
  test(`${name} costs a repair no intact slot`, async (t) => {
    const path = used(t);
    flipIn(path, 30);
    const opened = await openDirectory(path, REQUEST);
    const { files, database } = opened.log.wal;
    const sealed = database.sealed.find(30) as SealedSegment;
    const [read, writeEnd] = [files.read.bind(files), files.writeEnd.bind(files)];
    let attempt = 1;
    files.writeEnd = (...write) => {
      attempt += 1;
      writeEnd(...write);
    };
    files.read = (segment, range, done) =>
      fails(range.start >= sealed.indexOffset && range.end - range.start > 5 * ROW_BYTES, attempt)
        ? done(damage('EIO'), Buffer.of())
        : read(segment, range, done);
    const repair = () => call((done) => opened.log.repair([entry(30, textOf(30))], done));
    await repair().catch(repair);
    files.read = read;
    t.same(await damagedSlots(opened), []);
    await opened.close();
  });

test('a missing segment is found with a few reads, however many slots it has', async (t) => {
  const path = used(t);
  rmSync(fileWith(path, 30));
  const opened = await openDirectory(path, REQUEST);
  const { walFiles } = opened.log.dependencies;
  const reads = t.capture(walFiles, 'read', walFiles.read.bind(walFiles));
  const { damaged } = await call<ScannedPage>((done) => opened.log.scan(30, LAST_SLOT, 1e9, done));
  t.ok(damaged.length > 5);
  t.ok(reads().length <= 2);
  await opened.close();
});

test('a salvage finds each slot once, wherever its pointer is, and a lost commit record costs only its own', async (t) => {
  const opened = await openMemoryDirectory(new MemoryDisk(), OPTIONS);
  await write(opened, initialMembers(opened));
  await fill(opened, 2, LAST_SLOT);
  const { store, walFiles } = opened.log.dependencies;
  const salvage = async (): Promise<string[]> => {
    const entries: SlotEntry[] = [];
    await call((done) => salvageLog(store, walFiles, 2, (each) => entries.push(each), done));
    return contents(entries);
  };
  t.same(await salvage(), textsOf(2, LAST_SLOT));

  const { series } = opened.log.wal.database;
  const slots = [...series.pointers.keys()];
  t.ok(slots.length > 0, 'commit records have pointers');
  const owner = series.ownerOf(slots[0] as number) as number;
  const lost = slots.filter((slot) => series.ownerOf(slot) === owner).map(textOf);
  await call((done) => store.batch([{ key: commitKey(owner), value: null }], done));
  t.same(
    await salvage(),
    textsOf(2, LAST_SLOT).filter((text) => !lost.includes(text)),
  );
});
