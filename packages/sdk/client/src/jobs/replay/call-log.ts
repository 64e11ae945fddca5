/** The calls of a handler in the order in which it has made them, and what a retry of the job has to know about them. No I/O. */
import type { Call } from './call.js';

export class CallLog {
  /** True from a failure until the next sleep or signal of any branch. */
  isHandlingFailure = false;
  readonly calls: Call[] = [];
  /** The calls from this index on have not been matched with the history. */
  private matched = 0;
  /** The names that concurrent calls have shared, and how many calls with each name are outstanding. */
  readonly sharedNames = new Set<string>();
  private readonly outstandingByName = new Map<string, number>();

  get hasUnmatched(): boolean {
    return this.matched < this.calls.length;
  }

  /** A call with this name begins. */
  onBegun(name: string): void {
    const siblings = this.outstandingByName.get(name) ?? 0;
    this.outstandingByName.set(name, siblings + 1);
    if (siblings > 0) this.sharedNames.add(name);
  }

  onSettled({ name, failure, loss, isSleepOrSignal }: Call): void {
    if (loss === undefined && (failure !== undefined || isSleepOrSignal))
      this.isHandlingFailure = failure !== undefined;
    this.outstandingByName.set(name, (this.outstandingByName.get(name) ?? 1) - 1);
  }

  /** Requires `hasUnmatched`. */
  takeUnmatched(): Call {
    return this.calls[this.matched++] as Call;
  }
}
