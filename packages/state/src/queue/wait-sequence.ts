/**
 * Numbers a job's ended waits and its signals (rule H1). Both start from the revision, so that a number is not used again
 * after its key was deleted, and no counter has to be stored.
 */
import { JOB_WAITS_MAX, type Revision } from '@kvd/protocol';
import type { QueueIndex } from './queue-index.js';

/** A revision ends at most this many waits by itself, and a transaction sends at most this many signals. */
const NUMBERS_PER_REVISION = 1_024;

/** Lower numbers stand for the waits that ended without one. */
export function firstNumberOf(revision: Revision): number {
  return JOB_WAITS_MAX + revision * NUMBERS_PER_REVISION + 1;
}

/** The sequence of a wait that ends in this revision. `unindexed` counts those that its transaction has ended already. */
export function nextSequence(
  queue: QueueIndex | undefined,
  id: string,
  revision: Revision,
  unindexed = 0,
): number {
  return Math.max((queue?.waits.lastSequenceOf(id) ?? 0) + 1, firstNumberOf(revision)) + unindexed;
}
