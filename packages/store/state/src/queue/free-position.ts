/**
 * Finds the position at which a job goes back into its queue's waiting list, as for a retry. A position is a priority
 * (`rank`) and a sequence number. It is part of the key `ready/POSITION`, so two waiting jobs cannot share one.
 */
import { CLUSTER_VERSION } from '@kvd/store-protocol';
import type { ErrorResult } from '../apply/batches.js';
import type { QuotaOwner } from '../auth/quota-owner.js';
import type { SequenceAllocator } from '../journal/sequence-allocator.js';
import type { QueueIndex } from './queue-index.js';
import { fromKeyString, prefixOf } from './queue-keys.js';
import type { QueuePosition } from './queue-position.js';

/** The dispatcher allocates sequence numbers in the name of the state machine itself, not of a client. */
export const STATE_MACHINE_OWNER: QuotaOwner = {
  owner: '',
  isReplica: true,
  clusterVersion: CLUSTER_VERSION,
};

/**
 * Returns the job's old position. If a client has written another job's key there directly (as `kvctl load` does),
 * returns a position after all other jobs of the same priority, or an error if no sequence number can be allocated.
 */
export function freePosition(
  queue: QueueIndex,
  old: QueuePosition,
  numbers: SequenceAllocator,
  isFree = (position: QueuePosition): boolean => queue.isPositionFree(position),
): QueuePosition | ErrorResult {
  if (isFree(old)) return old;
  const positionAt = (sequence: number): QueuePosition => ({ rank: old.rank, sequence: BigInt(sequence) });
  const sequence = numbers.next(fromKeyString(prefixOf(queue.name)), (each) => isFree(positionAt(each)));
  return typeof sequence === 'number' ? positionAt(sequence) : sequence;
}
