/**
 * A fair queue that serves tenants round-robin, so that no tenant waits behind the whole backlog of
 * another. The items of one tenant stay in order.
 */
import { Fifo } from '@kvd/protocol/base';

export class RoundRobinQueue<T> {
  /**
   * One queue per tenant. The tenant to be served next comes first. A Map keeps insertion order, so deleting a tenant and
   * setting it again moves it to the back.
   */
  private readonly queues = new Map<string, Fifo<T>>();
  private count = 0;

  get size(): number {
    return this.count;
  }

  add(tenant: string, item: T): void {
    this.count += 1;
    const queue = this.queues.get(tenant) ?? new Fifo<T>();
    if (queue.length === 0) this.queues.set(tenant, queue);
    queue.push(item);
  }

  /** Rotates blocked tenants to the back until one that may proceed is first. Returns false if none may. */
  skipBlocked(mayProceed: (tenant: string) => boolean): boolean {
    let remaining = this.queues.size;
    for (const [tenant, queue] of this.queues) {
      if (remaining-- === 0) break;
      if (mayProceed(tenant)) return true;
      this.queues.delete(tenant);
      this.queues.set(tenant, queue);
    }
    return false;
  }

  /** The item that take() returns next, or undefined if there is none. */
  peek(): T | undefined {
    for (const queue of this.queues.values()) return queue.peek();
    return undefined;
  }

  take(): T | undefined {
    for (const [tenant, queue] of this.queues) {
      const item = queue.shift();
      this.count -= 1;
      if (queue.length === 0 || this.queues.size > 1) {
        this.queues.delete(tenant);
        if (queue.length > 0) this.queues.set(tenant, queue);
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
