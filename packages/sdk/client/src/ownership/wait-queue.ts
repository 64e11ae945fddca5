/**
 * Decides which contenders in the wait queue of a lock, election or semaphore are admitted, that is, become holders. A
 * contender is a client that holds the resource or waits for it. No I/O.
 *
 * Each contender has a lease, and a key that ends in the lease's id and is attached to the lease. The keys are ordered
 * by create revision. Each contender declares its **capacity**, the number of concurrent holders that it
 * allows: 1 for an exclusive lock or an election, unlimited for a shared lock, n for a semaphore.
 *
 * Rule: a contender is admitted when the number of contenders ahead of it is less than its own capacity and less than
 *   the capacity of each of them.
 * Why it is safe: new contenders join at the end, so a contender that is admissible stays admissible. The holders are a
 *   prefix of the queue. So all other holders were ahead of the last holder when the rule admitted it, and the number
 *   of holders exceeds no holder's capacity.
 * No starvation: later contenders wait for earlier ones, and the head of the queue is always admitted.
 *
 * The keys after the prefix are `LEASE` for capacity 1, `LEASE-3` for capacity 3, and both `LEASE` and `LEASE-shared`
 * for a shared contender. Clients of the previous release share these queues, so the form of the keys must not change.
 *
 * The tests that catch a violation: wait-queue.test.ts for the rule, including old clients, and ownership.nightly.test.ts with
 * processes that are killed and paused.
 */
import type { Entry } from '../entry.js';

/** Unlimited capacity. */
export const SHARED = Number.POSITIVE_INFINITY;
const LEASE_DIGITS = 16;
/**
 * A contender's key after the prefix: the lease id in hexadecimal, then `-CAPACITY` if the capacity is finite and above
 * 1.
 */
const CONTENDER_KEY = /^([0-9a-f]{16})(?:-(\d+))?$/;
const SHARED_SUFFIX = '-shared';

export interface QueuedContender {
  readonly key: string;
  readonly createRevision: number;
  readonly capacity: number;
}

/** The key of a contender. */
export function keyOf(prefix: string, lease: number, capacity: number): string {
  const key = prefix + lease.toString(16).padStart(LEASE_DIGITS, '0');
  return capacity === 1 || capacity === SHARED ? key : `${key}-${capacity}`;
}

/** The key that marks a shared contender, or none. */
export function sharedMarkerOf(key: string, capacity: number): string | undefined {
  return capacity === SHARED ? key + SHARED_SUFFIX : undefined;
}

/** The entries that are contenders of a queue, oldest first. Other keys under its prefix are left out. */
export function contenders<E extends { readonly key: string; readonly createRevision: number }>(
  entries: readonly E[],
  prefix: string,
): E[] {
  const matching = entries.filter(({ key }) => CONTENDER_KEY.test(key.slice(prefix.length)));
  return matching.sort((a, b) => a.createRevision - b.createRevision);
}

/**
 * False for a key that was created without a lease, as a restore by release 0.5.0 or earlier can do. Such a key
 * has no owner, and would block the queue forever.
 *
 * Why this is safe: a contender creates its key with a lease. If the key was overwritten without one, its version is
 *   higher and it still counts, because its contender may be a holder.
 * Only semaphores skip such keys. Locks and elections must not, because all clients must agree on the queue.
 */
export function hasOwner({ lease, version }: Pick<Entry, 'lease' | 'version'>): boolean {
  return lease !== 0 || version > 1;
}

/** Builds the wait queue from these keys, oldest first. */
export function queueOf(
  entries: readonly { readonly key: string; readonly createRevision: number }[],
  prefix: string,
): QueuedContender[] {
  const keys = new Set(entries.map(({ key }) => key));
  return contenders(entries, prefix).map(({ key, createRevision }) => {
    const [, , capacity] = CONTENDER_KEY.exec(key.slice(prefix.length)) ?? [];
    if (capacity !== undefined) return { key, createRevision, capacity: Number(capacity) };
    return { key, createRevision, capacity: keys.has(key + SHARED_SUFFIX) ? SHARED : 1 };
  });
}

/** The number of admitted contenders. They are a prefix of the queue. */
export function countAdmitted(queue: readonly QueuedContender[]): number {
  let lowestCapacity = SHARED;
  const firstBlockedIndex = queue.findIndex((each, i) => {
    lowestCapacity = Math.min(lowestCapacity, each.capacity);
    return i >= lowestCapacity;
  });
  return firstBlockedIndex < 0 ? queue.length : firstBlockedIndex;
}

/** What a contender has to wait for. */
export type Blocker =
  /** The contender is admitted. */
  | { readonly type: 'none' }
  /** The contender with this key must leave first. */
  | { readonly type: 'contender'; readonly key: string }
  /** The contender waits for any holder to leave. */
  | { readonly type: 'any-holder' };

/** Returns what blocks the contender at index `position`. */
export function blockerOf(queue: readonly QueuedContender[], position: number): Blocker {
  if (position < countAdmitted(queue)) return { type: 'none' };
  const ahead = queue.slice(0, position);
  const isExclusive = queue[position]?.capacity === 1;
  // An exclusive contender waits for the one directly ahead. Any other waits for the nearest exclusive one ahead.
  const blocking = isExclusive ? ahead.at(-1) : ahead.findLast(({ capacity }) => capacity === 1);
  if (blocking !== undefined) return { type: 'contender', key: blocking.key };
  return { type: isExclusive ? 'none' : 'any-holder' };
}
