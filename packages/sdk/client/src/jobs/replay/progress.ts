/** The progress reports of a handler. Reports that arrive faster than they can be stored are coalesced. */
import { type Deferred, deferred } from './deferred.js';

export class Progress {
  /** The latest report that is neither stored nor dropped, as JSON. */
  private latest: string | undefined;
  private waiters: Deferred<void>[] = [];
  /**
   * True if the handler made a report in reaction to an outcome. Its promise then settles before the next outcome, in a
   * replay as in the first run.
   */
  isOrdered = false;

  get hasWaiters(): boolean {
    return this.waiters.length > 0;
  }

  get isUnsaved(): boolean {
    return this.latest !== undefined;
  }

  report(json: string, isOrdered: boolean): Promise<void> {
    this.latest = json;
    this.isOrdered ||= isOrdered;
    const waiter = deferred<void>();
    this.waiters.push(waiter);
    return waiter.promise;
  }

  /** Resolves the reports without storing them now. With `drops`, they are never stored. */
  skip(drops: boolean): void {
    if (drops) this.latest = undefined;
    for (const { resolve } of this.takeWaiters()) resolve();
  }

  /** Stores the latest report. Returns the function that settles the reports up to that one. */
  async save(store: (json: string) => Promise<void>): Promise<() => void> {
    const json = this.latest as string;
    const waiters = this.takeWaiters();
    this.latest = undefined;
    try {
      await store(json);
      return () => waiters.forEach(({ resolve }) => resolve());
    } catch (error) {
      return () => waiters.forEach(({ reject }) => reject(error));
    }
  }

  private takeWaiters(): Deferred<void>[] {
    this.isOrdered = false;
    return this.waiters.splice(0);
  }
}
