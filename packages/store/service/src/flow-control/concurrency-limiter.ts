/**
 * A concurrency limiter for long-running reads of the state. Requests over the limit wait, and are scheduled
 * round-robin by authentication token.
 *
 * Why it matters: a thousand concurrent scans would take memory and time from all other requests.
 */
import { UsageByOwner, type TokenId } from '@kvd/store-protocol';
import { RoundRobinQueue } from './round-robin-queue.js';
import type { KvRequest } from '../requests/kv-request.js';

/** Must call `release` exactly once, when it has finished with the state. */
type Work = (release: () => void) => void;

export class ConcurrencyLimiter {
  private running = 0;
  private isStarting = false;
  private readonly waiting = new RoundRobinQueue<{ readonly pending: KvRequest; readonly work: Work }>();

  private readonly runningByToken = new UsageByOwner();

  /** @param perTokenMax returns the current concurrency limit for a single token */
  constructor(
    private readonly max: number,
    private readonly perTokenMax = (): number => max,
  ) {}

  private readonly hasCapacity = (token: TokenId): boolean =>
    this.runningByToken.get(token) < this.perTokenMax();

  /** Runs the work now or later, or not at all if the request has ended by then. */
  run(pending: KvRequest, work: Work): void {
    this.waiting.add(pending.token, { pending, work });
    this.startWaiting();
  }

  private startWaiting(): void {
    // Work that completes synchronously calls this method again from inside the loop below. Leave the rest to that
    // loop.
    if (this.isStarting) return;
    this.isStarting = true;
    while (this.running < this.max && this.waiting.skipBlocked(this.hasCapacity)) {
      const task = this.waiting.take();
      if (task === undefined || task.pending.answered) continue;
      const { token } = task.pending;
      this.running += 1;
      this.runningByToken.add(token, 1);
      task.work(() => {
        this.running -= 1;
        this.runningByToken.add(token, -1);
        this.startWaiting();
      });
    }
    this.isStarting = false;
  }
}
