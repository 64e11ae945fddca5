/**
 * A concurrency limiter (weighted semaphore) with a reserve for tokens that hold little of it. Other requests wait in
 * FIFO order.
 */
import { KvdError, type TokenId } from '@kvd/protocol';
import { CapacityLimiter } from './capacity-limiter.js';

interface Waiter {
  readonly token: TokenId;
  readonly size: number;
  readonly letIn: () => void;
}

export class ConcurrencyGate {
  readonly #usage: CapacityLimiter;
  readonly #waiting = new Set<Waiter>();

  constructor(
    capacity: number,
    private readonly waitMs: number,
    /** The error message for waiters that time out. */
    private readonly whyNot: string,
  ) {
    this.#usage = new CapacityLimiter(capacity);
  }

  /**
   * Waits for capacity. Resolves with the function that releases it.
   * @throws KvdError KVD_OVERLOADED
   */
  async enter(token: TokenId, size = 1): Promise<() => void> {
    const usage = this.#usage;
    const release = usage.hasRoom(token, size) ? usage.take(token, size) : await this.#wait(token, size);
    return () => {
      release();
      // Admit the waiters that now fit, oldest first.
      for (const next of this.#waiting) if (usage.hasRoom(next.token, next.size)) next.letIn();
    };
  }

  #wait(token: TokenId, size: number): Promise<() => void> {
    return new Promise((resolve, reject) => {
      const letIn = (): void => {
        clearTimeout(timer);
        this.#waiting.delete(waiting);
        resolve(this.#usage.take(token, size));
      };
      const waiting = { token, size, letIn };
      const timer = setTimeout(() => {
        this.#waiting.delete(waiting);
        reject(new KvdError('KVD_OVERLOADED', this.whyNot));
      }, this.waitMs);
      this.#waiting.add(waiting);
    });
  }
}
