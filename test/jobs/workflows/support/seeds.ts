/** Checks the programs of a range of seeds. KVD_TEST_SEED sets the first seed, and KVD_TEST_RUNS their number. */
import t from 'tap';
import { check, describeFailure, type Failure, shrink } from './check.js';
import { generateCanceledProgram, generateProgram } from './generate.js';
import { generateStructuredProgram } from './generate-structured.js';
import { testRuns, testSeed } from '../../../support/random.js';

const GENERATORS = {
  handlers: generateProgram,
  'canceled handlers': generateCanceledProgram,
  'structured handlers': generateStructuredProgram,
};
export type Kind = keyof typeof GENERATORS;

// Jobs fail and leave signals unread on purpose. Their warnings are noise, and their stack traces take time.
process.removeAllListeners('warning');
Error.stackTraceLimit = 1;

export async function firstFailure(
  kind: Kind,
  firstSeed: number,
  seeds: number,
): Promise<Failure | undefined> {
  for (let seed = firstSeed; seed < firstSeed + seeds; seed += 1) {
    const failure = await check(GENERATORS[kind](seed), seed);
    if (failure !== undefined) return failure;
  }
  return undefined;
}

export function testSeeds(kind: Kind, defaultSeeds: number): void {
  const firstSeed = testSeed();
  const seeds = testRuns(defaultSeeds);
  void t.test(`${seeds} generated ${kind} keep the promise, from seed ${firstSeed}`, async (t) => {
    const failure = await firstFailure(kind, firstSeed, seeds);
    if (failure === undefined) t.pass();
    else
      t.fail(`KVD_TEST_SEED=${failure.seed} KVD_TEST_RUNS=1 reproduces this`, {
        shrunk: describeFailure(await shrink(failure)),
      });
  });
}
