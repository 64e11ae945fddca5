/** Bugs that the product had until the simulator found them. Each is planted again, and its pinned seed must expose it. */
import { REGRESSION_BUGS } from '@kvd/sim';
import { testStoreBug } from './support/store-bug.js';

for (const bug of REGRESSION_BUGS) testStoreBug('regressions', bug);
