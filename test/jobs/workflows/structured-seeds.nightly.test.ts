/** The property test of structured-property.test.ts, with many seeds. */
import { scaled } from '../../support/scale.js';
import { testSeeds } from './support/seeds.js';

testSeeds(scaled(300, 10_000));
