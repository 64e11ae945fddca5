/** `npm run spec` at its full size in `npm run test:all` (docs/internals/SPECIFICATION.md). */
import { test } from 'tap';
import { runChecks } from '../../packages/verify/sim/src/spec/check.js';
import { allChecks } from '../../packages/verify/sim/src/spec/main.js';
import { IS_FULL_RUN } from '../support/scale.js';
import { firstSeed } from './support/first-seed.js';

test('the specification holds, needs each rule, allows real runs and rejects planted bugs', async (t) => {
  await runChecks(allChecks(IS_FULL_RUN, firstSeed()), ({ name, isPassed, text }) =>
    t.ok(isPassed, `${name}: ${text}`),
  );
});
