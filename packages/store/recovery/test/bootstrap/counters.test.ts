/** Restores begin in the order in which they are made, and each leaves room for the signals of workflows. */
import { firstNumberOf, SIGNAL_NUMBER_LIMIT } from '@kvd/store-protocol';
import { test } from 'tap';
import { SLOT_STEP } from '../../src/bootstrap/convert-snapshot.js';
import { type FormerCluster, revisionStepAt } from '../../src/bootstrap/counters.js';

const DAY_MS = 86_400_000;
const TAKEN_MS = Date.UTC(2027, 0);
const BACKUP = { revision: 42, slot: 50, timeMs: TAKEN_MS };

const firstRevision = (former: FormerCluster, afterMs: number, random = 0): number =>
  former.revision + revisionStepAt(former, TAKEN_MS + afterMs, random);

test('a later restore begins above the changes of an earlier one, whichever backups they take', async (t) => {
  const original = { revision: 42, slot: 50, timeMs: TAKEN_MS - 21 * DAY_MS };
  const restored = { revision: firstRevision(original, -20 * DAY_MS), slot: SLOT_STEP + 50 };
  for (const cluster of [original, restored]) {
    const backups = [19, 1, 0].map((days) => ({
      ...cluster,
      revision: cluster.revision + (19 - days) * 1_000_000,
      timeMs: TAKEN_MS - days * DAY_MS,
    }));
    for (const first of backups) {
      t.ok(firstRevision(first, 0) >= first.revision + 1_000_000_000);
      for (const second of backups)
        t.equal(firstRevision(second, 60_000), firstRevision(first, 0) + 60 * 10_000);
    }
  }
});

test('a cluster that was ahead of the clock is continued a billion higher, and more with the age of its backup', async (t) => {
  const busy = { ...BACKUP, revision: 1_000_000_000_000 };
  t.equal(firstRevision(busy, 0), busy.revision + 1_000_000_000);
  t.equal(firstRevision(busy, 60_000), firstRevision(busy, 0) + 60 * 10_000);
});

test('recoveries of a restored cluster whose last time is unknown are in order too', async (t) => {
  const former = { revision: firstRevision(BACKUP, 0), slot: SLOT_STEP + 50, timeMs: null };
  t.equal(firstRevision(former, DAY_MS + 60_000, 0), firstRevision(former, DAY_MS, 0.9) + 60 * 10_000);
});

test('restores differ if the clock is behind the backup or far ahead', async (t) => {
  for (const afterMs of [-DAY_MS, 36_500 * DAY_MS])
    t.ok(firstRevision(BACKUP, afterMs, 0.6) - firstRevision(BACKUP, afterMs, 0.4) > 1e9);
});

test('no time of a restore leads to a revision that the key of a signal has no room for', async (t) => {
  const firsts = Array.from({ length: 100 }, (_, years) =>
    firstRevision(BACKUP, years * 365 * DAY_MS, 0.999),
  );
  t.ok(firstNumberOf(Math.max(...firsts) + 4e11) < SIGNAL_NUMBER_LIMIT);
});
