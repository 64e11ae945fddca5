/** Planted bug: every page of a scan hides the versions whose expiry time has passed by then. */
import { KvState } from '@kvd/state';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';

wrap(
  KvState.prototype,
  'scan',
  (scan) => (request, done) => scan(request, done, () => ({ expiredMs: Date.now(), dueMs: 0 })),
);
