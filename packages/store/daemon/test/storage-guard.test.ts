import { StoreError } from '@kvd/storage';
import { test } from 'tap';
import { StorageGuard, DiskSpaceMonitor } from '@kvd/host';
import { FakeClock } from './fake-clock.js';
import { FakeReplica } from './fake-replica.js';

const noSpace = new StoreError('no-space', 'No space left on device');
const broken = new StoreError('io', 'Input/output error');

interface Watched {
  readonly guard: StorageGuard;
  readonly replica: FakeReplica;
  readonly clock: FakeClock;
  readonly happened: string[];
  readonly disk: { full: boolean; freeBytes: number };
}

function watch(full = false): Watched {
  const replica = new FakeReplica();
  const clock = new FakeClock();
  const happened: string[] = [];
  const disk = { full, freeBytes: 1e9 };
  const guard = new StorageGuard({
    replica,
    clock,
    setReserve: (held) => {
      happened.push(held ? 'ensure' : 'free');
      if (held && disk.full) throw noSpace;
    },
    markLogCorrupt: () => happened.push('condemn'),
    freeBytes: () => disk.freeBytes,
    freeBytesOnReserve: () =>
      happened.findLast((what) => /ensure|free/.test(what)) === 'free' ? disk.freeBytes : null,
    log: () => undefined,
    shutDown: (reason) => happened.push(`give up: ${reason}`),
  });
  return { guard, replica, clock, happened, disk };
}

test('on a full disk the reserve is released, and the log is reopened with backoff until a write succeeds', (t) => {
  const { guard, replica, clock, happened, disk } = watch();
  t.strictSame(happened.splice(0), ['ensure']);
  replica.recoveryErrors.push(noSpace, noSpace);
  guard.onStoreError(noSpace);
  guard.onFailure({ kind: 'log', error: noSpace });
  guard.onFailure({ kind: 'log', error: noSpace });
  t.strictSame(replica.calls, [], 'not at once');
  const waits: number[] = [];
  for (let attempt = 1; attempt <= 4; attempt += 1) {
    let waitedMs = 0;
    while (replica.calls.length < attempt) {
      clock.pass(50);
      waitedMs += 50;
    }
    waits.push(waitedMs);
    // The third attempt works, but the first write after it fails again.
    if (attempt === 3) guard.onFailure({ kind: 'log', error: noSpace });
  }
  t.strictSame(waits, [250, 500, 1_000, 2_000]);
  t.equal(guard.isDiskFull, true);
  clock.pass(60_000);
  t.strictSame(happened, ['free'], 'and the reserve is not made again meanwhile');
  guard.onLogWritten();
  t.equal(guard.isDiskFull, false);
  disk.freeBytes = 60_000_000;
  clock.pass(60_000);
  t.strictSame(happened, ['free'], 'nor while there is little room');
  disk.freeBytes = 110_000_000;
  clock.pass(10_000);
  t.strictSame(happened, ['free', 'ensure']);
  clock.pass(60_000);
  t.equal(replica.calls.length, 4, 'no attempt after it worked');
  t.end();
});

test('any other log failure terminates the process, because only a verification can determine what was lost', (t) => {
  for (const error of [broken, new StoreError('damaged', 'bad'), new Error('strange')]) {
    const { guard, replica, clock, happened } = watch();
    guard.onFailure({ kind: 'log', error });
    t.strictSame(happened, ['ensure', `give up: the log failed: ${error.message}`]);
    clock.pass(60_000);
    t.strictSame(replica.calls, []);
  }
  t.end();
});

test('a log that is found damaged on reopening also terminates the process', (t) => {
  const { guard, replica, clock, happened } = watch();
  replica.recoveryErrors.push(new StoreError('damaged', 'a commit record is missing'));
  guard.onFailure({ kind: 'log', error: noSpace });
  clock.pass(250);
  t.equal(happened.at(-1), 'give up: the log failed: a commit record is missing');
  t.end();
});

test('a state store failure is left to the replica, which may use the space of the reserve', (t) => {
  const { guard, clock, happened, replica } = watch();
  guard.onStoreError(broken);
  guard.onFailure({ kind: 'state', error: broken });
  t.strictSame(happened, ['ensure']);
  guard.onStoreError(noSpace);
  guard.onFailure({ kind: 'state', error: noSpace });
  t.strictSame(happened, ['ensure', 'free']);
  clock.pass(10_000);
  t.strictSame(happened, ['ensure', 'free', 'ensure'], 'which is taken again later');
  t.strictSame(replica.calls, []);
  t.end();
});

test('a reserve that is needed repeatedly is reallocated with exponential backoff (a quota does not reveal the free space)', (t) => {
  const { guard, clock, happened } = watch();
  const waits: number[] = [];
  for (let time = 1; time <= 4; time += 1) {
    guard.onStoreError(noSpace);
    const before = happened.length;
    let waitedMs = 0;
    while (happened.length === before) {
      clock.pass(1_000);
      waitedMs += 1_000;
    }
    waits.push(waitedMs);
  }
  t.strictSame(waits, [10_000, 20_000, 40_000, 80_000]);
  t.end();
});

test('a data directory that was rolled back terminates the process', (t) => {
  const { guard, happened } = watch();
  guard.onFailure({ kind: 'rolled-back' });
  t.match(happened.at(-1), /^give up: the data directory is an older copy/);
  t.equal(happened.at(-2), 'condemn', 'and has the next start set it aside');
  t.end();
});

test('allocating the reserve is retried when there is no space, and a stopped guard does nothing', (t) => {
  const { guard, clock, happened, disk } = watch(true);
  clock.pass(10_000);
  disk.full = false;
  clock.pass(10_000);
  t.strictSame(happened, ['ensure', 'ensure', 'ensure']);
  clock.pass(100_000);
  guard.stop();
  guard.onFailure({ kind: 'log', error: broken });
  t.equal(happened.length, 3);
  t.end();
});

test('free disk space is reported as the last remaining bytes only while the reserve is in use', (t) => {
  let hasReserve = true;
  const directory = { name: '/nowhere', hasReserve: () => hasReserve, repairs: () => [] };
  const room = new DiskSpaceMonitor({ ...directory, name: t.testdir({ file: 'x' }) });
  const { disk, isReserveReleased } = room.read();
  if (disk === null) throw new Error('the file system says how large it is');
  t.ok(disk.totalBytes >= disk.freeBytes && disk.freeBytes > 0);
  t.equal(isReserveReleased, false);
  t.equal(room.freeBytesOnReserve, null);
  hasReserve = false;
  t.equal(room.read().isReserveReleased, true);
  t.ok((room.freeBytesOnReserve ?? 0) > 0);
  t.equal(new DiskSpaceMonitor(directory).read().disk, null);
  t.end();
});

test('a replica that is using its reserve reports a full disk before a write fails', (t) => {
  const { guard, replica, clock, disk } = watch();
  disk.freeBytes = 1e6;
  clock.pass(60_000);
  t.equal(replica.isDiskFull, false, 'it has its reserve');
  guard.onStoreError(noSpace);
  disk.freeBytes = 60e6;
  clock.pass(10_000);
  t.equal(replica.isDiskFull, false, 'there is room again');
  disk.freeBytes = 1e6;
  clock.pass(10_000);
  t.equal(replica.isDiskFull, true, 'somebody else has filled the disk');
  disk.freeBytes = 1e9;
  clock.pass(10_000);
  t.equal(replica.isDiskFull, false);
  t.end();
});
