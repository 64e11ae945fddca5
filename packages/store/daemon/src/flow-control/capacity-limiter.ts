/**
 * Limits the use of a resource, such as connections, in-flight requests or memory, with accounting per auth token so
 * that one client cannot starve the others.
 */
import { hasCapacityFor, type TokenId, UsageByOwner } from '@kvd/store-protocol';

/**
 * Up to `max`, every request is admitted. Beyond `max` there is a reserve of another 10%, on which a token may draw
 * only while it holds less than what is left of the reserve.
 */
export class CapacityLimiter {
  readonly #usageByToken = new UsageByOwner();
  #totalUsage = 0;

  constructor(readonly max: number) {}

  hasCapacity(token: TokenId, size = 1): boolean {
    // hasCapacityFor() decides about one more unit, so ask as if all units but the last were already held.
    return hasCapacityFor(this.#usageByToken.get(token) + size - 1, this.#totalUsage + size - 1, this.max);
  }

  /** Acquires capacity without checking the limit, and returns the function that releases it. */
  acquire(token: TokenId, size = 1): () => void {
    const adjust = (delta: number): void => {
      this.#totalUsage += delta;
      this.#usageByToken.add(token, delta);
    };
    adjust(size);
    return () => adjust(-size);
  }
}
