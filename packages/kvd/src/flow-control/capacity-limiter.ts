/** Per-token accounting of a limited resource, such as connections, in-flight requests or memory. */
import { hasCapacityFor, type TokenId, UsageByOwner } from '@kvd/protocol';

/** Tokens that use little of the resource may draw on a reserve (hasCapacityFor). */
export class CapacityLimiter {
  readonly #held = new UsageByOwner();
  #all = 0;

  constructor(readonly max: number) {}

  hasRoom(token: TokenId, size = 1): boolean {
    return hasCapacityFor(this.#held.of(token) + size - 1, this.#all + size - 1, this.max);
  }

  /** Acquires capacity and returns the function that releases it. */
  take(token: TokenId, size = 1): () => void {
    const count = (change: number): void => {
      this.#all += change;
      this.#held.add(token, change);
    };
    count(size);
    return () => count(-size);
  }
}
