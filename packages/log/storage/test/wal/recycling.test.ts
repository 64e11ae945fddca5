/** Recycled segments (WAL.md, rules L20 to L24), on a simulated disk that loses power, and on a real one. */
import { randomBytes } from 'node:crypto';
import { readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { MemoryDisk, type OpenedDirectory, openDirectory, openMemoryDirectory } from '@kvd/data-directory';
import { CLUSTER_VERSION } from '@kvd/protocol';
import { test } from 'tap';
import { testPinnedBug } from '../../../../../test/support/pinned-bug.js';
import { seededRandom, testSeeds } from '../../../../../test/support/random.js';
import { call, entry, persist } from '../../../../store/state/test/helpers.js';
import { numberKey } from '../../src/bytes/bytes.js';
import { ALL_KEYS } from '../../src/database/ordered-store.js';
import type { WalPosition } from '../../src/records/log-records.js';
import { segmentFileName } from '../../src/wal/disk-wal-files.js';
import { MemoryWalFiles } from '../../src/wal/memory-wal-files.js';
import type { OpenSegment } from '../../src/wal/open-segment.js';
import { salvageFrames } from '../../src/wal/replay.js';
import { FIRST_FRAME_OFFSET, type Frame, SECTOR_BYTES } from '../../src/wal/segment-format.js';
import { SpareSegments } from '../../src/wal/spare-segments.js';
import { WriteAheadLog } from '../../src/wal/write-ahead-log.js';
import { contents, inAnyOrder, initialMembers, OPTIONS, read, readAll, REQUEST, write } from './helpers.js';

const idle = ({ log }: OpenedDirectory) => new Promise<void>((resolve) => log.wal.queue.whenIdle(resolve));
const filesOf = ({ log }: OpenedDirectory) => log.dependencies.walFiles;

/** Writes, truncates, purges and loses power. Returns the first promise that was broken, or null. */
async function findViolation(seed: number, seen = { recycled: 0, crashes: 0 }): Promise<string | null> {
  const random = seededRandom(seed);
  const below = (n: number): number => Math.floor(random() * n);
  const disk = new MemoryDisk();
  const { runUntil, finish, open, crash } = inAnyOrder(disk, below);
  let opened = await open();
  await finish(write(opened, initialMembers(opened, CLUSTER_VERSION)));
  const values = ['', 'configuration'];
  let truncatedThrough = 0;
  for (let step = 1; step <= 400; step += 1) {
    const slot = values.length;
    const value = `<${step}>`.repeat(below(2) === 0 ? 20 : 400);
    const next = { chosenThrough: slot - 1, truncatedThrough: Math.max(truncatedThrough, slot - 4) };
    const number = opened.log.wal.lastWrite + 1;
    const isRecycled = opened.log.wal.active?.hasOldBytes === true;
    const isPurging = isRecycled && random() < 0.05;
    seen.recycled += Number(isRecycled);
    let isAcknowledged = false;
    const work = Promise.all([
      write(opened, persist([entry(slot, value)], next)).then(() => {
        isAcknowledged = true;
        return idle(opened);
      }),
      isPurging && call((done) => opened.log.purge(done)),
    ]);
    const mayCrash = opened.log.wal.segments.spares.numbers.length > 0 && random() < 0.25;
    if (!(await runUntil(work, mayCrash ? below(7) : undefined))) {
      crash();
      seen.crashes += 1;
      opened = await open();
      const isKept = opened.log.recovered.writeNumber === number;
      if (opened.repairNotices.length > 0 || (isAcknowledged && !isKept)) return 'a write is lost';
      const files = filesOf(opened);
      const numbers = files
        .list()
        .flatMap((segment) => salvageFrames(files, segment, FIRST_FRAME_OFFSET).map((frame) => frame.number));
      if (numbers.some((each, at) => each < (numbers[at - 1] ?? 0)))
        return 'salvage takes an old write for a later one';
      if (!isKept) continue;
    } else if (isPurging) {
      const stored = Buffer.concat(disk.wal?.slice(ALL_KEYS).map(([, bytes]) => bytes) ?? []);
      const isLeft = (each: string): boolean => stored.includes(each.slice(0, each.indexOf('>') + 1));
      if (values.slice(2, truncatedThrough + 1).some(isLeft)) return 'an erased value is left';
    }
    values.push(value);
    ({ truncatedThrough } = next);
    const found = contents(await finish(readAll(opened, truncatedThrough + 1, slot)));
    if (!isDeepStrictEqual(found, values.slice(truncatedThrough + 1))) return 'a value is wrong';
  }
  return null;
}

test('recycled segments keep what was acknowledged, and nothing that was purged, wherever the power fails', async (t) => {
  const seen = { recycled: 0, crashes: 0 };
  for (const seed of testSeeds(4)) t.equal(await findViolation(seed, seen), null, `seed ${seed}`);
  t.ok(seen.recycled > 100 && seen.crashes > 10, JSON.stringify(seen));
});

const recycleInOrder = Reflect.get(MemoryWalFiles.prototype, 'recycle');
const PLANTED_BUGS = [
  [
    'a recycled segment keeps its salt',
    MemoryWalFiles,
    'randomBytes',
    'a write is lost',
    () => Buffer.from('the salt'),
  ],
  [
    'a spare is renamed before it has its header',
    MemoryWalFiles,
    'recycle',
    'salvage takes an old write for a later one',
    function (this: MemoryWalFiles, ...[from, segment, header, done]: Parameters<MemoryWalFiles['recycle']>) {
      this.rename(from, segment, () => recycleInOrder.call(this, segment, segment, header, done));
    },
  ],
  ['a purge keeps the spares', SpareSegments, 'takeAll', 'an erased value is left', () => []],
  [
    'a purge leaves the rest of a recycled segment',
    WriteAheadLog,
    'truncateOpenSegments',
    'an erased value is left',
    () => [],
  ],
] as const;

for (const [title, { prototype }, method, violation, replacement] of PLANTED_BUGS)
  testPinnedBug(
    'wal-recycling',
    {
      name: title,
      search: { count: 12 },
      expected: new RegExp(`^${violation}$`),
      run: async (seed) => (await findViolation(seed)) ?? undefined,
    },
    () => {
      const original: unknown = Reflect.get(prototype, method);
      Reflect.set(prototype, method, replacement);
      return () => void Reflect.set(prototype, method, original);
    },
  );

/** Writes the next slot, and keeps only the last few. */
function appender(opened: OpenedDirectory, valueOf: (slot: number) => string) {
  let slot = 1;
  return async (keptSlots = 3): Promise<number> => {
    slot += 1;
    const truncatedThrough = Math.max(0, slot - keptSlots);
    await write(opened, persist([entry(slot, valueOf(slot))], { chosenThrough: slot - 1, truncatedThrough }));
    await idle(opened);
    return slot;
  };
}

test('a reader that has opened a segment before it was recycled finds its slots truncated, and not damaged', async (t) => {
  const opened = await openMemoryDirectory(new MemoryDisk(), OPTIONS);
  await write(opened, initialMembers(opened, CLUSTER_VERSION));
  const append = appender(opened, (slot) => String(slot).padEnd(1000));
  for (let count = 0; count < 3; count += 1) await append(100);
  const files = filesOf(opened);
  const [readFile, recycle] = [files.read.bind(files), files.recycle.bind(files)];
  const names = new Map<number, number>();
  files.recycle = (from, to, ...rest) => {
    names.set(from, to);
    recycle(from, to, ...rest);
  };
  const reading = new Promise<Parameters<typeof readFile>>(
    (resolve) => (files.read = (...call) => resolve(call)),
  );
  const result = read(opened, 2, 3);
  const [segment, ...rest] = await reading;
  files.read = readFile;
  while ((opened.log.wal.active?.segment ?? 0) <= (names.get(segment) ?? Number.POSITIVE_INFINITY))
    await append(20);
  readFile(names.get(segment) as number, ...rest);
  t.same(await result, []);
});

test('a purge clears a recycled segment that the write in flight has just left', async (t) => {
  const disk = new MemoryDisk();
  const opened = await openMemoryDirectory(disk, OPTIONS);
  await write(opened, initialMembers(opened, CLUSTER_VERSION));
  const { wal } = opened.log;
  const files = filesOf(opened);
  let value = 'secret'.repeat(300);
  const append = appender(opened, () => value);
  while (wal.segments.spares.numbers.length === 0) await append();
  value = 'small';
  // Small entries fill the segment by their number, long before they reach the end of its old values.
  const hasSecret = () =>
    Buffer.concat(disk.wal?.slice(ALL_KEYS).map(([, bytes]) => bytes) ?? []).includes('secret');
  const endsInSecret = ({ segment, offset }: WalPosition) =>
    files.readSync(segment, { start: offset, end: Number.POSITIVE_INFINITY }).includes('secret');
  const active = () => wal.active as OpenSegment;
  while (!endsInSecret(active())) await append();
  opened.log.setRecycling(false);
  while (active().entries < files.limits.segmentSlots) await append();
  opened.log.markHistory(Number.MAX_SAFE_INTEGER);
  await idle(opened);
  const full = active();
  t.ok(endsInSecret(full) && wal.tail.writes === 0);

  const writeFile = files.write.bind(files);
  const held = new Promise<Parameters<typeof writeFile>>(
    (resolve) => (files.write = (...call) => resolve(call)),
  );
  const appending = append();
  const frame = await held;
  t.not(active(), full);
  await call((done) => opened.log.purge(done));
  writeFile(...frame);
  await appending;
  t.notOk(hasSecret());
});

test('the spares are bounded, and are deleted when the disk is short of space', async (t) => {
  const opened = await openMemoryDirectory(new MemoryDisk(), OPTIONS);
  await write(opened, initialMembers(opened, CLUSTER_VERSION));
  const append = appender(opened, () => 'x'.repeat(2000));
  const files = filesOf(opened);
  const { wal } = opened.log;
  const unlisted = () =>
    files
      .list()
      .filter(
        (each) =>
          !wal.segments.unsealed.numbers.has(each) &&
          !wal.database.sealed.all.some(({ segment }) => segment === each),
      );
  for (let count = 0; count < 60; count += 1) await append(100);
  await append();
  await idle(opened);
  t.equal(unlisted().length, files.limits.spareSegments);
  opened.setReserve(false);
  for (let count = 0; count < 20; count += 1) await append();
  await idle(opened);
  t.same(unlisted(), []);
});

test('an unreadable sector of a recycled segment costs the vote only if it may have a frame', async (t) => {
  const disk = new MemoryDisk();
  const opened = await openMemoryDirectory(disk, OPTIONS);
  await write(opened, initialMembers(opened, CLUSTER_VERSION));
  const append = appender(opened, (slot) => `<${slot}>`.repeat(200));
  const { wal } = opened.log;
  while (wal.active?.hasOldBytes !== true) await append();
  const last = await append();
  const { segment } = wal.active;
  const frame = salvageFrames(filesOf(opened), segment, FIRST_FRAME_OFFSET).at(-1) as Frame;
  const { blockBytes } = filesOf(opened).limits;
  const keptFrom = (Math.floor(frame.end.offset / blockBytes) + 2) * blockBytes;
  const size = filesOf(opened).sizeOf(segment);
  t.ok(keptFrom < size, 'old bytes follow');
  for (let at = frame.offset - (frame.offset % SECTOR_BYTES); at < size; at += SECTOR_BYTES) {
    const crashed = disk.copy();
    crashed.wal?.apply([
      { key: Buffer.concat([numberKey('', segment), numberKey('', at)]), value: Buffer.of() },
    ]);
    const reopened = await openMemoryDirectory(crashed, OPTIONS);
    t.equal(reopened.repairNotices.length, at < keptFrom ? 1 : 0, `at offset ${at}`);
    if (at >= keptFrom) t.same(contents(await readAll(reopened, last, last)), [`<${last}>`.repeat(200)]);
  }
});

test('on a real disk, large and small frames overwrite an old file, and are there after a restart', async (t) => {
  const path = t.testdir();
  const opened = await openDirectory(path, REQUEST);
  await write(opened, initialMembers(opened, CLUSTER_VERSION));
  const noise = randomBytes(500_000).toString('hex');
  const valueOf = (slot: number) => `<${slot}>${noise.slice(0, [999_999, 70_001, 100][slot % 3])}`;
  const append = appender(opened, valueOf);
  const activeFile = () => join(path, 'log', segmentFileName(opened.log.wal.active?.segment ?? 0));
  const first = statSync(activeFile()).ino;
  while (opened.log.wal.active?.hasOldBytes !== true) await append();
  t.equal(statSync(activeFile()).ino, first);
  let last = 0;
  for (let count = 0; count < 9; count += 1) last = await append(10);
  const expected = Array.from({ length: 9 }, (_, at) => valueOf(last - 8 + at));
  t.ok(isDeepStrictEqual(contents(await readAll(opened, last - 8, last)), expected));
  t.ok(readFileSync(activeFile()).includes('<30>'), 'the file still has a truncated value');
  await call((done) => opened.log.purge(done));
  t.notOk(readFileSync(activeFile()).includes('<30>'), 'until it is purged');
  await append(11);
  await opened.close();
  const reopened = await openDirectory(path, REQUEST);
  t.teardown(() => reopened.close());
  t.same(reopened.repairNotices, []);
  t.ok(
    isDeepStrictEqual(contents(await readAll(reopened, last - 8, last + 1)), [
      ...expected,
      valueOf(last + 1),
    ]),
  );
});
