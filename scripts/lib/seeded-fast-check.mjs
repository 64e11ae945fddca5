// Takes the place of fast-check in test files (bundle-tests.mjs), so that no property draws a seed from the clock.
import fc from 'fast-check';
import { testSeed } from '../../test/support/random.js';

fc.configureGlobal({ seed: testSeed() });

export default fc;
