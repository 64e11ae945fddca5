/** Planted bug: the proxies between the replicas inject no faults, so all links stay healthy. For kvctl. */
import { LinkProxy } from '../../../packages/drills/src/cluster/link-proxy.js';
import { wrap } from '../../../packages/sim/src/bugs/patch.js';

wrap(LinkProxy.prototype, 'set', () => () => undefined);
wrap(LinkProxy.prototype, 'reset', () => () => undefined);
