/** The property test of structured-property.test.ts, with many seeds. */
import { testSeeds } from './support/seeds.js';

testSeeds(1_000);
