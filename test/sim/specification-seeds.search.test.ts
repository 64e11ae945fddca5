/** The specification allows random runs of the simulator (docs/internals/SPECIFICATION.md, "Trace validation"). */
import { seedChecks } from '../../packages/verify/sim/src/spec/main.js';
import { testRuns } from '../support/random.js';
import { firstSeed } from './support/first-seed.js';
import { testChecks } from './support/spec-checks.js';

await testChecks(seedChecks(firstSeed(), testRuns(20), null));
