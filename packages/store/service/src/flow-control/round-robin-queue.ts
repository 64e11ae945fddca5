/**
 * A fair queue that serves tokens round-robin, so that no token waits behind the whole backlog of
 * another. The items of one token stay in order.
 */
import { Fifo } from '@kvd/store-protocol';

export class RoundRobinQueue<T> {
  /**
   * One queue per token. The token to be served next comes first. A Map keeps insertion order, so deleting a token and
   * setting it again moves it to the back.
   */
  private readonly queues = new Map<string, Fifo<T>>();
  private count = 0;

  get size(): number {
    return this.count;
  }

  add(token: string, item: T): void {
    this.count += 1;
    const queue = this.queues.get(token) ?? new Fifo<T>();
    if (queue.length === 0) this.queues.set(token, queue);
    queue.push(item);
  }

  /** Rotates blocked tokens to the back until one that may proceed is first. Returns false if none may. */
  skipBlocked(mayProceed: (token: string) => boolean): boolean {
    let remaining = this.queues.size;
    for (const [token, queue] of this.queues) {
      if (remaining-- === 0) break;
      if (mayProceed(token)) return true;
      this.queues.delete(token);
      this.queues.set(token, queue);
    }
    return false;
  }

  /** The item that take() returns next, or undefined if there is none. */
  peek(): T | undefined {
    for (const queue of this.queues.values()) return queue.peek();
    return undefined;
  }

  take(): T | undefined {
    for (const [token, queue] of this.queues) {
      const item = queue.shift();
      this.count -= 1;
      if (queue.length === 0 || this.queues.size > 1) {
        this.queues.delete(token);
        if (queue.length > 0) this.queues.set(token, queue);
      }
      return item;
    }
    return undefined;
  }

  takeAll(): T[] {
    const all = [...this.queues.values()].flatMap((queue) => [...queue]);
    this.queues.clear();
    this.count = 0;
    return all;
  }
}
