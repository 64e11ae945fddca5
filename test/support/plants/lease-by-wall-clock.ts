/** Planted bug: the leader's wall clock sets cluster time, so leases expire early when that clock jumps ahead. */
import { ClusterClock } from '../../../packages/log/core/src/time/cluster-clock.js';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';

wrap(ClusterClock.prototype, 'read', () => (stateMs) => Math.max(stateMs, Date.now()));
