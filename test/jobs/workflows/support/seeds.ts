/** Checks the programs of a range of seeds. KVD_TEST_SEED sets the first seed, and KVD_TEST_RUNS their number. */
import t from 'tap';
import { check, describeFailure, type Failure, shrink } from './check.js';
import { generateStructuredProgram } from './generate-structured.js';
import { testRuns, testSeed } from '../../../support/random.js';

// Jobs fail and leave signals unread on purpose. Their warnings are noise, and their stack traces take time.
process.removeAllListeners('warning');
Error.stackTraceLimit = 1;

export async function firstFailure(firstSeed: number, seeds: number): Promise<Failure | undefined> {
  for (let seed = firstSeed; seed < firstSeed + seeds; seed += 1) {
    const failure = await check(generateStructuredProgram(seed), seed);
    if (failure !== undefined) return failure;
  }
  return undefined;
}

export function testSeeds(defaultSeeds: number): void {
  const firstSeed = testSeed();
  const seeds = testRuns(defaultSeeds);
  void t.test(`${seeds} generated handlers keep the promise, from seed ${firstSeed}`, async (t) => {
    const failure = await firstFailure(firstSeed, seeds);
    if (failure === undefined) t.pass();
    else
      t.fail(`KVD_TEST_SEED=${failure.seed} KVD_TEST_RUNS=1 reproduces this`, {
        shrunk: describeFailure(await shrink(failure)),
      });
  });
}
