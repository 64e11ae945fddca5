/**
 * A concurrency limiter (weighted semaphore). When it is full, requests wait in FIFO order, up to a timeout. Clients
 * (auth tokens) that use little of the capacity may still draw on a small reserve (CapacityLimiter).
 */
import { CapacityLimiter } from '@kvd/host';
import { KvdError, type TokenId } from '@kvd/store-protocol';

interface GateWaiter {
  readonly token: TokenId;
  readonly size: number;
  readonly admit: () => void;
}

export class ConcurrencyGate {
  readonly #usage: CapacityLimiter;
  readonly #waiting = new Set<GateWaiter>();

  constructor(
    capacity: number,
    private readonly waitMs: number,
    /** The error message for waiters that time out. */
    private readonly timeoutMessage: string,
  ) {
    this.#usage = new CapacityLimiter(capacity);
  }

  /**
   * Waits for capacity. Resolves with the function that releases it.
   * @throws KvdError KVD_OVERLOADED
   */
  async acquire(token: TokenId, size = 1): Promise<() => void> {
    const usage = this.#usage;
    const release = usage.hasCapacity(token, size)
      ? usage.acquire(token, size)
      : await this.#wait(token, size);
    return () => {
      release();
      // Admit the waiters that now fit, oldest first.
      for (const next of this.#waiting) if (usage.hasCapacity(next.token, next.size)) next.admit();
    };
  }

  #wait(token: TokenId, size: number): Promise<() => void> {
    return new Promise((resolve, reject) => {
      const admit = (): void => {
        clearTimeout(timer);
        this.#waiting.delete(waiter);
        resolve(this.#usage.acquire(token, size));
      };
      const waiter = { token, size, admit };
      const timer = setTimeout(() => {
        this.#waiting.delete(waiter);
        reject(new KvdError('KVD_OVERLOADED', this.timeoutMessage));
      }, this.waitMs);
      this.#waiting.add(waiter);
    });
  }
}
