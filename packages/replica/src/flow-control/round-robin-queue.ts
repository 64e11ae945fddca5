/**
 * A fair queue that serves tokens round-robin, so that no token waits behind the whole backlog of another. The items of
 * one token stay in order.
 */
import { Fifo, type TokenId } from '@kvd/protocol';

export class RoundRobinQueue<T> {
  /** One queue per token. The token to be served next comes first. */
  private readonly lines = new Map<TokenId, Fifo<T>>();
  private count = 0;

  get size(): number {
    return this.count;
  }

  add(token: TokenId, item: T): void {
    this.count += 1;
    const queue = this.lines.get(token) ?? new Fifo<T>();
    if (queue.length === 0) this.lines.set(token, queue);
    queue.push(item);
  }

  /** Rotates blocked tokens to the back until one that may proceed is first. Returns false if none may. */
  passOver(mayProceed: (token: TokenId) => boolean): boolean {
    let left = this.lines.size;
    for (const [token, queue] of this.lines) {
      if (left-- === 0) break;
      if (mayProceed(token)) return true;
      this.lines.delete(token);
      this.lines.set(token, queue);
    }
    return false;
  }

  /** The item that take() returns next, or undefined if there is none. */
  peek(): T | undefined {
    for (const queue of this.lines.values()) return queue.peek();
    return undefined;
  }

  take(): T | undefined {
    for (const [token, queue] of this.lines) {
      const item = queue.shift();
      this.count -= 1;
      if (queue.length === 0 || this.lines.size > 1) {
        this.lines.delete(token);
        if (queue.length > 0) this.lines.set(token, queue);
      }
      return item;
    }
    return undefined;
  }

  takeAll(): T[] {
    const all = [...this.lines.values()].flatMap((queue) => [...queue]);
    this.lines.clear();
    this.count = 0;
    return all;
  }
}
