/** Planted bug: a watcher that resumes from a past revision gets only new events, and misses those in between. */
import { WatchHub } from '../../../packages/store/service/src/watches/watch-hub.js';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';

wrap(WatchHub.prototype, 'advance', (advance, hub) => (watcher) => {
  watcher.advanceTo(hub['dispatchedThrough'] + 1);
  advance(watcher);
});
