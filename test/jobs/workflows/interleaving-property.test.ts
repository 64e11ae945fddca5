/**
 * A call keeps its outcome, its child and its idempotency key, however the branches interleave (docs/internals/WORKFLOWS.md, H13).
 * KVD_TEST_SEED sets the first seed, and KVD_TEST_RUNS their number.
 */
import t from 'tap';
import { CallIds } from '../../../packages/sdk/client/src/jobs/replay/call-ids.js';
import { Turns } from '../../../packages/sdk/client/src/jobs/replay/turns.js';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';
import { runInterleavingTrial, type Violation } from './support/interleaving-trial.js';
import { testPinnedBug } from '../../support/pinned-bug.js';
import { testRuns, testSeed } from '../../support/random.js';

const HUNT_SEEDS_MAX = 300;
process.removeAllListeners('warning');

async function firstViolation(
  firstSeed: number,
  seeds: number,
): Promise<(Violation & { seed: number }) | undefined> {
  for (let seed = firstSeed; seed < firstSeed + seeds; seed += 1) {
    const violation = await runInterleavingTrial(seed);
    if (violation !== undefined) return { ...violation, seed };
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
  testPinnedBug(
    'interleavings',
    {
      name,
      search: { count: HUNT_SEEDS_MAX },
      expected: /^(?!ends$)/,
      run: async (seed) => (await runInterleavingTrial(seed))?.rule,
    },
    plant,
  );
