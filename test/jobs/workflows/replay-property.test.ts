/**
 * Generated handlers keep the promise of workflows, wherever they are interrupted (docs/internals/WORKFLOWS.md, "Tests").
 * This file has a few seeds, the regressions and the planted bugs. replay-seeds.nightly.test.ts has many more seeds.
 */
import t from 'tap';
import { check, describeFailure } from './support/check.js';
import { PLANTED_BUGS } from './support/planted-bugs.js';
import { REGRESSIONS } from './support/regressions.js';
import { firstFailure, testSeeds } from './support/seeds.js';

const REGRESSION_TIMINGS = 2;
const HUNT_SEEDS_MAX = 500;

testSeeds('handlers', 20);
testSeeds('canceled handlers', 20);

for (const { name, program, seed = 1 } of REGRESSIONS)
  t.test(name, async (t) => {
    const failure = await check(program, seed, REGRESSION_TIMINGS);
    t.equal(failure && describeFailure(failure), undefined);
  });

for (const { name, kind = 'handlers', violates, plant } of PLANTED_BUGS)
  t.test(`finds the planted bug: ${name}`, async (t) => {
    t.teardown(plant());
    const failure = await firstFailure(kind, 1, HUNT_SEEDS_MAX);
    t.ok(failure !== undefined && violates.includes(failure.rule), `seed ${failure?.seed}: ${failure?.rule}`);
  });
