/**
 * Limits the use of a resource, such as connections, in-flight requests or memory, with accounting per owner so that one client
 * cannot starve the others. An owner is an auth token of the store, or a caller of a log.
 */
import { hasCapacityFor, UsageByOwner } from '@kvd/protocol';

/**
 * Up to `max`, every request is admitted. Beyond `max` there is a reserve of another 10%, on which an owner may draw
 * only while it holds less than what is left of the reserve.
 */
export class CapacityLimiter {
  total = 0;
  readonly #usage = new UsageByOwner();

  constructor(readonly max: number) {}

  hasCapacity(owner: string, size = 1): boolean {
    // hasCapacityFor() decides about one more unit, so ask as if all units but the last were already held.
    return hasCapacityFor(this.#usage.get(owner) + size - 1, this.total + size - 1, this.max);
  }

  /** Acquires capacity without checking the limit, and returns the function that releases it. */
  acquire(owner: string, size = 1): () => void {
    this.add(owner, size);
    return () => this.add(owner, -size);
  }

  /** A negative amount releases capacity. */
  add(owner: string, amount: number): void {
    this.total += amount;
    this.#usage.add(owner, amount);
  }
}
