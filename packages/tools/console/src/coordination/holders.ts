/**
 * Tells the console which clients hold a lock or semaphore. Each client that holds or waits for one (a contender) has a
 * key, and the keys form a queue in order of creation. The rule is the same as in
 * packages/sdk/client/src/ownership/wait-queue.ts. No I/O.
 */

export interface Occupancy {
  /** The number of holders. They are at the front of the queue. */
  readonly holderCount: number;
  /** The maximum number of holders. Infinite for a lock held in shared mode. */
  readonly capacity: number;
}

/**
 * Returns how many concurrent holders a contender allows: any number for a shared lock, N for a semaphore, whose keys
 * end in `-N`, and otherwise 1.
 */
export function capacityOf(key: string, isShared: boolean): number {
  if (isShared) return Number.POSITIVE_INFINITY;
  return Number(/-(\d+)$/.exec(key.slice(key.lastIndexOf('/')))?.[1] ?? 1);
}

/**
 * Counts the holders, given each contender's capacity in queue order. A contender is a holder if the number of
 * contenders ahead of it is less than its own capacity and the capacity of each of them. For example, two readers, a
 * writer and another reader, [Infinity, Infinity, 1, Infinity], give two holders.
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
