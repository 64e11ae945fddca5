/** Two restores of one backup share no revision, and each leaves room for the signals of workflows. */
import { firstNumberOf, SIGNAL_NUMBER_LIMIT } from '@kvd/store-protocol';
import { test } from 'tap';
import { revisionStepAt } from '../../src/bootstrap/revision-step.js';

const DAY_MS = 86_400_000;
const BACKUP = { revision: 42, timeMs: Date.UTC(2026, 0) };
const stepAfter = (ageMs: number, random = 0): number =>
  revisionStepAt(BACKUP, BACKUP.timeMs + ageMs, random);

test('a later restore begins above the changes that an earlier one has made meanwhile', async (t) => {
  t.equal(stepAfter(0), 1_000_000_000);
  for (const [days, perSecond] of [
    [0, 10_000],
    [29, 10_000],
    [3_650, 1_000],
  ] as const)
    t.ok(stepAfter(days * DAY_MS + 60_000) >= stepAfter(days * DAY_MS) + 60 * perSecond, `${days} days`);
});

test('restores differ if the clock is behind the backup or far ahead', async (t) => {
  for (const ageMs of [-DAY_MS, 36_500 * DAY_MS]) t.ok(stepAfter(ageMs, 0.6) - stepAfter(ageMs, 0.4) > 1e9);
});

test('no age of a backup leads to a revision that the key of a signal has no room for', async (t) => {
  const steps = Array.from({ length: 100 }, (_, years) => stepAfter(years * 365 * DAY_MS, 0.999));
  t.ok(firstNumberOf(BACKUP.revision + Math.max(...steps) + 4e11) < SIGNAL_NUMBER_LIMIT);
});
