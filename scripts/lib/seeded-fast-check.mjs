// Takes the place of fast-check in test files (bundle-tests.mjs), so that no property draws a seed from the clock.
import * as fc from 'fast-check';
import { testRuns, testSeed } from '../../test/support/random.js';

fc.configureGlobal({ seed: testSeed(), numRuns: testRuns(100) });

export * from 'fast-check';
