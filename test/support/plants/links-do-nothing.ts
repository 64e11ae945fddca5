/** Planted bug: the proxies between the replicas inject no faults, so all links stay healthy. For kvctl. */
import { LinkProxy } from '@kvd/processes';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';

wrap(LinkProxy.prototype, 'set', () => () => undefined);
wrap(LinkProxy.prototype, 'reset', () => () => undefined);
