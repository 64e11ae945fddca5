import { EXTENDED_SEEDS_FROM } from '@kvd/sim';
import { testSeed } from '../../support/random.js';

/** The first seed for the simulator. It is among those whose runs have all features, such as sites and erasures. */
export function firstSeed(): number {
  const seed = testSeed();
  return seed < EXTENDED_SEEDS_FROM ? EXTENDED_SEEDS_FROM + seed : seed;
}
