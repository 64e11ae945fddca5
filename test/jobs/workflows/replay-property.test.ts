/**
 * Generated handlers keep the promise of workflows, wherever they are interrupted (docs/internals/WORKFLOWS.md, "Tests").
 * SEED is the first seed, and SEEDS the number of handlers.
 */
import t from 'tap';
import { scaled } from '../../support/scale.js';
import { check, describeFailure, type Failure, shrink } from './support/check.js';
import { generateProgram } from './support/generate.js';
import { PLANTED_BUGS } from './support/planted-bugs.js';
import { REGRESSIONS } from './support/regressions.js';

const FIRST_SEED = Number(process.env['SEED'] ?? 1);
const SEEDS = Number(process.env['SEEDS'] ?? scaled(20, 10_000));
const REGRESSION_TIMINGS = 2;
const HUNT_SEEDS_MAX = 500;

// Jobs fail and leave signals unread on purpose. Their warnings are noise, and their stack traces take time.
process.removeAllListeners('warning');
Error.stackTraceLimit = 1;

async function firstFailure(firstSeed: number, seeds: number): Promise<Failure | undefined> {
  for (let seed = firstSeed; seed < firstSeed + seeds; seed += 1) {
    const failure = await check(generateProgram(seed), seed);
    if (failure !== undefined) return failure;
  }
  return undefined;
}

t.test(`${SEEDS} generated handlers keep the promise, from seed ${FIRST_SEED}`, async (t) => {
  const failure = await firstFailure(FIRST_SEED, SEEDS);
  if (failure === undefined) return t.pass();
  t.fail(`SEED=${failure.seed} SEEDS=1 reproduces this`, { shrunk: describeFailure(await shrink(failure)) });
});

for (const { name, program } of REGRESSIONS)
  t.test(name, async (t) => {
    const failure = await check(program, 1, REGRESSION_TIMINGS);
    t.equal(failure && describeFailure(failure), undefined);
  });

for (const { name, violates, plant } of PLANTED_BUGS)
  t.test(`finds the planted bug: ${name}`, async (t) => {
    t.teardown(plant());
    const failure = await firstFailure(1, HUNT_SEEDS_MAX);
    t.ok(failure !== undefined && violates.includes(failure.rule), `seed ${failure?.seed}: ${failure?.rule}`);
  });
