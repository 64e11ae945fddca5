/** Snapshots cost a bounded share of the work, however large the state is and however fast the log grows. */
import { test } from 'tap';
import { SnapshotSchedule } from '../src/snapshots/snapshot-schedule.js';

const MIB = 1024 * 1024;
const BATCH = { type: 'batch', bytes: new Uint8Array(MIB) } as const;

/** The MiB of commands after which a snapshot is due, if each takes `msPerMib`. */
function mibUntilDue(msPerMib: number, snapshotBytes = 0): number {
  let nowMs = 0;
  const ports = { steadyMs: () => nowMs, random: () => 0 };
  const schedule = new SnapshotSchedule(10_000, ports, () => ({ rank: 0, members: 1 }));
  schedule.restart(false);
  schedule.onStored(snapshotBytes);
  let mib = 0;
  for (; !schedule.isDue(false); mib++) {
    schedule.onApplied(BATCH);
    nowMs += msPerMib;
  }
  return mib;
}

test('a snapshot is due after 16 MiB, but a fast log may grow for a second, up to 64 MiB', async (t) => {
  t.strictSame([mibUntilDue(1_000), mibUntilDue(25), mibUntilDue(1)], [16, 40, 64]);
});

test('a large state waits until the log has grown by a quarter of its size', async (t) => {
  t.equal(mibUntilDue(1_000, 1_000 * MIB), 250);
});

test('failed snapshots back off, until one succeeds', async (t) => {
  let nowMs = 0;
  const ports = { steadyMs: () => nowMs, random: () => 0 };
  const schedule = new SnapshotSchedule(10_000, ports, () => ({ rank: 0, members: 1 }));
  const secondsUntilRetry = (): number => {
    const startMs = nowMs;
    schedule.onFailure();
    while (!schedule.isDue(true)) nowMs += 1_000;
    return (nowMs - startMs) / 1_000;
  };
  t.strictSame(Array.from({ length: 8 }, secondsUntilRetry), [5, 10, 20, 40, 80, 160, 300, 300]);
  schedule.onStored(0);
  t.equal(secondsUntilRetry(), 5);
});
