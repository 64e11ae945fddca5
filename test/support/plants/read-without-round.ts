/** Planted bug: a replica serves linearizable reads from its own state, without a read round (S7). */
import { Replica } from '@kvd/store-service';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';

wrap(Replica.prototype, 'request', (submit) => (sink, requestId, request) => {
  const isRead = request.type === 'get' || request.type === 'scan';
  submit(sink, requestId, isRead ? { ...request, consistency: 'stale' } : request);
});
