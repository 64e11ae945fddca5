/**
 * Numbers a job's ended waits and its signals (rule H1). Both start from the revision, so that a number is not used again
 * after its key was deleted, and no counter has to be stored.
 */
import { firstNumberOf, type Revision } from '@kvd/store-protocol';
import type { QueueIndex } from './queue-index.js';

/** The sequence of a wait that ends in this revision. `unindexed` counts those that its transaction has ended already. */
export function nextSequence(
  queue: QueueIndex | undefined,
  id: string,
  revision: Revision,
  unindexed = 0,
): number {
  return Math.max((queue?.waits.lastSequenceOf(id) ?? 0) + 1, firstNumberOf(revision)) + unindexed;
}
