/**
 * Checks that a replica's internal queues stay within their bounds.
 *
 * `alpha` is the Paxos pipeline window: the maximum number of slots that can be in flight at once.
 */
import type { ReplicatedLog } from '@kvd/log-core';
import { safety } from './violation.js';

const PENDING_MAX = 100_000;
const APPLY_QUEUE_MAX = 1024;

export function checkBounds(log: ReplicatedLog, id: number): void {
  const { alpha } = log.internals.options;
  const { acceptor, learner } = log.internals.node.context;
  const check = (what: string, size: number, bound: number): void => {
    if (size > bound)
      throw safety('bounds', `replica ${id}: ${what} has ${size} entries, exceeding the limit of ${bound}`);
  };
  check('accepted entries', acceptor?.accepted.size ?? 0, alpha + 1);
  check('known values', learner?.chosenOutOfOrder.size ?? 0, alpha + 1);
  check('slots in flight', log.internals.node.context.proposer?.leadership?.inFlight.size ?? 0, alpha);
  check('apply queue', log.internals.stateManager.applier.queue.length, APPLY_QUEUE_MAX);
  check('requests', log.internals.requests.unanswered, PENDING_MAX);
}
