/**
 * Generated structured handlers keep their contract, wherever they are interrupted (docs/internals/WORKFLOWS.md, "Tests"). This file
 * has a few seeds and the planted bugs. structured-seeds.search.test.ts has many more seeds.
 */
import t from 'tap';
import { REPLAY_BUGS } from './support/planted-bugs.js';
import { firstFailure, testSeeds } from './support/seeds.js';
import { STRUCTURED_BUGS } from './support/structured-bugs.js';

const HUNT_SEEDS_MAX = 500;

testSeeds(50);

for (const { name, violates, plant } of [...REPLAY_BUGS, ...STRUCTURED_BUGS])
  t.test(`finds the planted bug: ${name}`, async (t) => {
    t.teardown(plant());
    const failure = await firstFailure(1, HUNT_SEEDS_MAX);
    t.ok(failure !== undefined && violates.includes(failure.rule), `seed ${failure?.seed}: ${failure?.rule}`);
  });
