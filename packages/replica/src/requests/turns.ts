/**
 * Lets only a few requests at a time use the state for long. The others wait, and tokens take turns.
 *
 * Why it matters: a thousand scans at once would take the memory and the time of everybody else.
 */
import { Fifo, Holdings, type TokenId } from '@kvd/protocol';
import type { Pending } from './pending.js';

/** Has to call `release` once, when it is through with the state. */
type Work = (release: () => void) => void;

export class Turns {
  private running = 0;
  private isStarting = false;
  private readonly waiting = new TurnQueue<{ readonly pending: Pending; readonly work: Work }>();

  private readonly runningOf = new Holdings();

  /** @param ownMax how many of them one token may have now */
  constructor(
    private readonly max: number,
    private readonly ownMax = (): number => max,
  ) {}

  private readonly hasRoom = (token: TokenId): boolean => this.runningOf.of(token) < this.ownMax();

  /** Does the work now or later, and not at all if the request has ended by then. */
  run(pending: Pending, work: Work): void {
    this.waiting.add(pending.token, { pending, work });
    this.next();
  }

  private next(): void {
    // Work may be done at once. Then the loop below goes on.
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
 * A queue in which tokens take turns. So nobody waits for all that another one asked for. What one token asked for stays
 * in order.
 */
export class TurnQueue<T> {
  /** The token whose turn it is comes first. */
  private readonly lines = new Map<TokenId, Fifo<T>>();
  private count = 0;

  get size(): number {
    return this.count;
  }

  add(token: TokenId, item: T): void {
    this.count += 1;
    const line = this.lines.get(token) ?? new Fifo<T>();
    if (line.length === 0) this.lines.set(token, line);
    line.push(item);
  }

  /** Moves the tokens that may not go on behind the first one that may. Returns false if none may. */
  passOver(mayGoOn: (token: TokenId) => boolean): boolean {
    let left = this.lines.size;
    for (const [token, line] of this.lines) {
      if (left-- === 0) break;
      if (mayGoOn(token)) return true;
      this.lines.delete(token);
      this.lines.set(token, line);
    }
    return false;
  }

  /** The item that take() returns next; undefined: there is none. */
  peek(): T | undefined {
    for (const line of this.lines.values()) return line.peek();
    return undefined;
  }

  take(): T | undefined {
    for (const [token, line] of this.lines) {
      const item = line.shift();
      this.count -= 1;
      if (line.length === 0 || this.lines.size > 1) {
        this.lines.delete(token);
        if (line.length > 0) this.lines.set(token, line);
      }
      return item;
    }
    return undefined;
  }

  takeAll(): T[] {
    const all = [...this.lines.values()].flatMap((line) => [...line]);
    this.lines.clear();
    this.count = 0;
    return all;
  }
}
