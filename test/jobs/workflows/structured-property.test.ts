/**
 * Generated structured handlers keep their contract, wherever they are interrupted (docs/internals/WORKFLOWS.md, "Tests"). This file
 * has a few seeds and the planted bugs. structured-seeds.search.test.ts has many more seeds.
 */
import { testPinnedBug } from '../../support/pinned-bug.js';
import { REPLAY_BUGS } from './support/planted-bugs.js';
import { firstFailure, testSeeds } from './support/seeds.js';
import { STRUCTURED_BUGS } from './support/structured-bugs.js';

const HUNT_SEEDS_MAX = 500;

testSeeds(50);

for (const { name, violates, plant } of [...REPLAY_BUGS, ...STRUCTURED_BUGS])
  testPinnedBug(
    'structured-workflows',
    {
      name,
      search: { count: HUNT_SEEDS_MAX },
      expected: new RegExp(`^(${violates.join('|')})$`),
      run: async (seed) => (await firstFailure(seed, 1))?.rule,
    },
    plant,
  );
