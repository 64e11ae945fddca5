/**
 * A concurrency limiter for long-running requests on the state. The others wait, and are scheduled round-robin by
 * token.
 *
 * Why it matters: a thousand concurrent scans would take memory and time from all other requests.
 */
import { UsageByOwner, type TokenId } from '@kvd/protocol';
import type { Pending } from '../requests/pending-request.js';
import { RoundRobinQueue } from './round-robin-queue.js';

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
