/** The property test of replay-property.test.ts, with many seeds. */
import { scaled } from '../../support/scale.js';
import { testSeeds } from './support/seeds.js';

testSeeds('handlers', scaled(300, 10_000));
testSeeds('canceled handlers', scaled(200, 3_000));
