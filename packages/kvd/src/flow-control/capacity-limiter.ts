/**
 * Limits the use of a resource, such as connections, in-flight requests or memory, with accounting per auth token so
 * that one client cannot starve the others.
 */
import { hasCapacityFor, type TokenId, UsageByOwner } from '@kvd/protocol';

/**
 * Once `max` is reached, a reserve of another 10% remains for tokens that use little of the resource
 * (hasCapacityFor()).
 */
export class CapacityLimiter {
  readonly #usageByToken = new UsageByOwner();
  #totalUsage = 0;

  constructor(readonly max: number) {}

  hasCapacity(token: TokenId, size = 1): boolean {
    return hasCapacityFor(this.#usageByToken.get(token) + size - 1, this.#totalUsage + size - 1, this.max);
  }

  /** Acquires capacity and returns the function that releases it. */
  acquire(token: TokenId, size = 1): () => void {
    const adjust = (delta: number): void => {
      this.#totalUsage += delta;
      this.#usageByToken.add(token, delta);
    };
    adjust(size);
    return () => adjust(-size);
  }
}
