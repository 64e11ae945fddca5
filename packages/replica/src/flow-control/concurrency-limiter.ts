/**
 * A concurrency limiter for long-running requests on the state. The others wait, and are scheduled round-robin by
 * token.
 *
 * Why it matters: a thousand concurrent scans would take memory and time from all other requests.
 */
import { Fifo, UsageByOwner, type TokenId } from '@kvd/protocol';
import type { Pending } from '../requests/pending.js';

/** Must call `release` exactly once, when it has finished with the state. */
type Work = (release: () => void) => void;

export class ConcurrencyLimiter {
  private running = 0;
  private isStarting = false;
  private readonly waiting = new RoundRobinQueue<{ readonly pending: Pending; readonly work: Work }>();

  private readonly runningOf = new UsageByOwner();

  /** @param perTokenMax returns the current concurrency limit for a single token */
  constructor(
    private readonly max: number,
    private readonly perTokenMax = (): number => max,
  ) {}

  private readonly hasRoom = (token: TokenId): boolean => this.runningOf.of(token) < this.perTokenMax();

  /** Runs the work now or later, or not at all if the request has ended by then. */
  run(pending: Pending, work: Work): void {
    this.waiting.add(pending.token, { pending, work });
    this.next();
  }

  private next(): void {
    // Work may complete synchronously. The loop below then continues.
    if (this.isStarting) return;
    this.isStarting = true;
    while (this.running < this.max && this.waiting.passOver(this.hasRoom)) {
      const turn = this.waiting.take();
      if (turn === undefined || turn.pending.answered) continue;
      const { token } = turn.pending;
      this.running += 1;
      this.runningOf.add(token, 1);
      turn.work(() => {
        this.running -= 1;
        this.runningOf.add(token, -1);
        this.next();
      });
    }
    this.isStarting = false;
  }
}

/**
 * A fair queue that serves tokens round-robin, so that no token waits behind the whole backlog of another. The items of
 * one token stay in order.
 */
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
