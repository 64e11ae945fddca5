/** Decides when an execution takes its next turn: once the handler has reacted, and never while an operation is in flight (H2). */
import { setImmediate } from '@kvd/socket';
import { untraced } from '../../tracing.js';

export class TurnLoop {
  private isScheduled = false;
  private isInFlight = false;

  constructor(
    private readonly takeTurn: () => void,
    private readonly onError: (error: unknown) => void,
  ) {}

  schedule(): void {
    if (this.isScheduled) return;
    this.isScheduled = true;
    setImmediate(() => {
      this.isScheduled = false;
      untraced(() => this.turn());
    });
  }

  /** The next turn follows when the operation has ended. */
  waitFor(operation: Promise<unknown>): void {
    this.isInFlight = true;
    void operation.catch(this.onError).then(() => {
      this.isInFlight = false;
      if (!this.isScheduled) this.turn();
    });
  }

  private turn(): void {
    try {
      if (!this.isInFlight) this.takeTurn();
    } catch (error) {
      // An exception in a timer would end the process, with all its other jobs.
      this.onError(error);
    }
  }
}
