/** Checks the programs of a range of seeds. SEED sets the first seed, and SEEDS their number. */
import t from 'tap';
import { check, describeFailure, type Failure, shrink } from './check.js';
import { generateCanceledProgram, generateProgram } from './generate.js';
import { generateStructuredProgram } from './generate-structured.js';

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
  const firstSeed = Number(process.env['SEED'] ?? 1);
  const seeds = Number(process.env['SEEDS'] ?? defaultSeeds);
  void t.test(`${seeds} generated ${kind} keep the promise, from seed ${firstSeed}`, async (t) => {
    const failure = await firstFailure(kind, firstSeed, seeds);
    if (failure === undefined) t.pass();
    else
      t.fail(`SEED=${failure.seed} SEEDS=1 reproduces this`, {
        shrunk: describeFailure(await shrink(failure)),
      });
  });
}
