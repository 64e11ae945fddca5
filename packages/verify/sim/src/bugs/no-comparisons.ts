/** For runs whose every message is scripted or recorded. */
import type { ReplicatedLog } from '@kvd/log-core';
import { wrap } from './patch.js';

/** Makes a log that has not started do without the comparison of states, which sends heartbeats of its own. */
export function disableComparisons({ internals }: ReplicatedLog): void {
  const detector = internals.stateManager.divergence;
  wrap(detector.poller, 'pump', () => () => undefined);
  wrap(detector, 'hasCompared', () => () => true);
  internals.stateManager.trust.dispatch({ type: 'matched-leader', slot: Number.POSITIVE_INFINITY });
}
