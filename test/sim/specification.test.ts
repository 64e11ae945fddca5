/**
 * The checks of `npm run spec` (docs/internals/SPECIFICATION.md). Those of the specification alone run only if it has changed
 * since it passed them, and the large scopes then only in `npm run test:all`.
 */
import { isChecked } from '../../packages/verify/sim/src/spec/checked-digest.js';
import { implementationChecks } from '../../packages/verify/sim/src/spec/main.js';
import { modelChecks } from '../../packages/verify/sim/src/spec/model-checks.js';
import { IS_FULL_RUN } from '../support/scale.js';
import { testChecks } from './support/spec-checks.js';

await testChecks([...(isChecked() ? [] : modelChecks(IS_FULL_RUN)), ...implementationChecks()]);
