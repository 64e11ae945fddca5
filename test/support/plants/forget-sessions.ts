/** Planted bug: results of mutations are not stored, so a retried request is applied again (S8). */
import { IdempotencyTable, SessionTable } from '@kvd/state';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';

wrap(SessionTable.prototype, 'store', () => () => undefined);
wrap(IdempotencyTable.prototype, 'store', () => () => undefined);
