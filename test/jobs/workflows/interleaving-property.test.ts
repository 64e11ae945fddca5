/**
 * A call keeps its outcome, its child and its idempotency key, however the branches interleave (docs/internals/WORKFLOWS.md, H13).
 * KVD_TEST_SEED sets the first seed, and KVD_TEST_RUNS their number.
 */
import t from 'tap';
import { CallIds } from '../../../packages/sdk/client/src/jobs/replay/call-ids.js';
import { Turns } from '../../../packages/sdk/client/src/jobs/replay/turns.js';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';
import { runInterleavingTrial, type Violation } from './support/interleaving-trial.js';
import { testRuns, testSeed } from '../../support/random.js';

const HUNT_SEEDS_MAX = 300;
process.removeAllListeners('warning');

async function firstViolation(
  firstSeed: number,
  seeds: number,
  ignoredRule?: Violation['rule'],
): Promise<(Violation & { seed: number }) | undefined> {
  for (let seed = firstSeed; seed < firstSeed + seeds; seed += 1) {
    const violation = await runInterleavingTrial(seed);
    if (violation !== undefined && violation.rule !== ignoredRule) return { ...violation, seed };
  }
  return undefined;
}

const firstSeed = testSeed();
const seeds = testRuns(60);
t.test(`${seeds} generated workflows keep their calls apart, from seed ${firstSeed}`, async (t) => {
  t.strictSame(await firstViolation(firstSeed, seeds), undefined);
});

const BUGS: Record<string, () => () => void> = {
  'calls are numbered in the order of the run': () =>
    wrap(CallIds.prototype, 'assign', () => () => undefined),
  'a step starts before its id is stored': () => wrap(Turns.prototype, 'mustSaveIdsFirst', () => () => false),
  "a retry changes a released worker's history before its ids are known": () =>
    wrap(CallIds.prototype, 'hasCallWithoutEntry', () => () => false),
};

for (const [name, plant] of Object.entries(BUGS))
  t.test(`finds the planted bug: ${name}`, async (t) => {
    t.teardown(plant());
    const violation = await firstViolation(1, HUNT_SEEDS_MAX, 'ends');
    t.ok(violation, JSON.stringify(violation));
  });
