/**
 * Determines which contenders in a wait queue hold a lock or semaphore, by the same rule as
 * packages/client/src/ownership/wait-queue.ts. Pure functions.
 */

export interface Occupancy {
  /** The number of holders. They are at the front of the queue. */
  readonly holderCount: number;
  /** The maximum number of holders. Infinite for a lock held in shared mode. */
  readonly capacity: number;
}

/** Returns the maximum number of concurrent holders of the lock or semaphore, according to the key of one contender. */
export function capacityOf(key: string, isShared: boolean): number {
  if (isShared) return Number.POSITIVE_INFINITY;
  return Number(/-(\d+)$/.exec(key.slice(key.lastIndexOf('/')))?.[1] ?? 1);
}

/**
 * A contender is a holder if the number of contenders ahead of it is less than its own capacity and the capacity of
 * each of them.
 */
export function occupancyOf(capacities: readonly number[]): Occupancy {
  let capacity = Number.POSITIVE_INFINITY;
  const firstWaiter = capacities.findIndex((ownCapacity, i) => {
    const isFull = i >= Math.min(capacity, ownCapacity);
    if (!isFull) capacity = Math.min(capacity, ownCapacity);
    return isFull;
  });
  return { holderCount: firstWaiter < 0 ? capacities.length : firstWaiter, capacity };
}
