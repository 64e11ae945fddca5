/** The system calls that make writes durable on other platforms and runtimes, observed on real files. */
import { constants, fstatSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { type Test, test } from 'tap';
import { type Durability, durabilityOf, type Runtime } from '../src/durability.js';
import { LevelStore } from '../src/leveldb/level-store.js';
import { levelDbOptions } from '@kvd/data-directory';
import { DiskWalFiles, segmentFileName } from '../src/wal/disk-wal-files.js';
import { SECTOR_BYTES } from '../src/wal/segment-format.js';
import { call, scratch } from '../../../store/state/test/helpers.js';

const LINUX: Runtime = { platform: 'linux', versions: { node: '22.0.0' } };
const MACOS: Runtime = { ...LINUX, platform: 'darwin' };
const DENO: Runtime = { ...LINUX, versions: { node: '22.0.0', deno: '2.3.6' } };
const BUN: Runtime = { ...LINUX, versions: { node: '22.0.0', bun: '1.2.0' } };

/** Records when each flush starts and ends, and whether `isWritten` was true when it started. */
class ObservedDrive {
  readonly events: string[] = [];
  readonly durability: Durability;
  failure: Error | null = null;
  flushedInode = 0;

  constructor(runtime: Runtime, isWritten: () => boolean) {
    const real = durabilityOf(runtime);
    this.durability = {
      ...real,
      flush: (fd, done) => {
        this.events.push(isWritten() ? 'flush after the write' : 'flush');
        this.flushedInode = fstatSync(fd).ino;
        real.flush(fd, (error) => {
          this.events.push('flushed');
          done(this.failure ?? error);
        });
      },
    };
  }

  takeEvents(): string[] {
    return this.events.splice(0);
  }
}

const VOTE = Buffer.from('a vote that must survive');
const OPS = [{ key: Buffer.from('key'), value: VOTE }];
const IN_ORDER = ['flush after the write', 'flushed'];

async function openDatabase(t: Test, runtime: Runtime): Promise<[LevelStore, ObservedDrive, string]> {
  const folder = join(scratch(t), 'log');
  const drive = new ObservedDrive(runtime, () =>
    readdirSync(folder).some(
      (name) => name.endsWith('.log') && readFileSync(join(folder, name)).includes(VOTE),
    ),
  );
  const options = { ...levelDbOptions('log'), createIfMissing: true, durability: drive.durability };
  return [await LevelStore.open(folder, options), drive, folder];
}

test('on macOS, a batch or an open completes only after the drive cache is flushed', async (t) => {
  const [store, drive, folder] = await openDatabase(t, MACOS);
  t.same(drive.takeEvents(), ['flush', 'flushed']);
  await call<void>((done) => store.batch(OPS, done));
  t.same(drive.takeEvents(), IN_ORDER);
  t.equal(drive.flushedInode, statSync(folder).ino);
  await call<void>((done) => store.batchFromPages([OPS, OPS], done));
  t.same(drive.takeEvents(), IN_ORDER, 'a batch of several pages');
  await call<void>((done) => store.close(done));
  await call<void>((done) => store.open(done));
  t.same(drive.takeEvents(), ['flush', 'flushed']);
  await call<void>((done) => store.close(done));
});

test('a failed flush fails the write and later writes too', async (t) => {
  const [store, drive] = await openDatabase(t, MACOS);
  const write = (): Promise<void> => call<void>((done) => store.batch(OPS, done));
  drive.failure = Object.assign(new Error('EIO: i/o error, fdatasync'), { code: 'EIO' });
  await t.rejects(write(), /EIO/);
  drive.failure = null;
  await t.rejects(write(), /EIO/);
  await call<void>((done) => store.close(done));
});

test('on Linux, a batch needs no extra flush call', async (t) => {
  for (const runtime of [LINUX, DENO, BUN]) {
    const [store, drive] = await openDatabase(t, runtime);
    await call<void>((done) => store.batch(OPS, done));
    await call<void>((done) => store.close(done));
    t.same(drive.events, []);
  }
});

test('the WAL relies on O_DSYNC only in Node.js on Linux', async (t) => {
  for (const runtime of [LINUX, MACOS, DENO, BUN, { ...LINUX, platform: 'freebsd' as const }]) {
    const folder = scratch(t);
    const path = join(folder, segmentFileName(1));
    const drive = new ObservedDrive(runtime, () => readFileSync(path).indexOf(VOTE) === SECTOR_BYTES);
    const file = new DiskWalFiles(folder, false, drive.durability);
    await call<void>((done) => file.writeEnd(1, 0, Buffer.alloc(SECTOR_BYTES), done));
    await call<void>((done) =>
      file.write(
        { segment: 1, offset: SECTOR_BYTES, chunks: [Buffer.alloc(SECTOR_BYTES, VOTE)], isDirect: false },
        done,
      ),
    );
    t.same(drive.events, runtime === LINUX ? [] : IN_ORDER, JSON.stringify(runtime));
    if (runtime !== LINUX) t.equal(drive.flushedInode, statSync(path).ino);
    else if (process.platform === 'linux') t.ok(openFlagsOf(path) & constants.O_DSYNC);
    file.close();
  }
});

test('only Bun on macOS gets a durability warning', async (t) => {
  for (const runtime of [LINUX, MACOS, DENO, BUN]) t.equal(durabilityOf(runtime).warning, null);
  t.match(durabilityOf({ ...BUN, platform: 'darwin' }).warning, /power failure may lose acknowledged writes/);
});

/** The flags with which this process has the file open, as Linux reports them. */
function openFlagsOf(path: string): number {
  const { ino, dev } = statSync(path);
  const fd = readdirSync('/proc/self/fd').find((each) => {
    const found = statSync(`/proc/self/fd/${each}`, { throwIfNoEntry: false });
    return found?.ino === ino && found.dev === dev;
  });
  const [, flags = '0'] = /^flags:\s*(\d+)/m.exec(readFileSync(`/proc/self/fdinfo/${fd}`, 'utf8')) ?? [];
  return Number.parseInt(flags, 8);
}
