/** How asynchronous code waits: for a condition, for earlier work, and for an AbortSignal. */

/** The owner calls check() whenever a condition may have changed. */
export class Waiters {
  readonly all: { readonly isDone: () => boolean; readonly resolve: () => void }[] = [];
  isClosed = false;

  until(isDone: () => boolean): Promise<void> {
    return this.isClosed || isDone() ? Promise.resolve() : this.next(isDone);
  }

  /** Like until(), but it waits at least for the next check(). */
  next(isDone = (): boolean => true): Promise<void> {
    return new Promise((resolve) => this.all.push({ isDone, resolve }));
  }

  check(): void {
    if (this.all.length === 0) return;
    for (const waiter of this.all.splice(0)) {
      if (this.isClosed || waiter.isDone()) waiter.resolve();
      else this.all.push(waiter);
    }
  }

  /** Ends all waits, whatever their conditions say. */
  close(): void {
    this.isClosed = true;
    this.check();
  }
}

/** Runs work one piece at a time. */
export class WorkQueue {
  /** Resolves when all work that has been queued so far has ended, also by failing. */
  idle: Promise<unknown> = Promise.resolve();

  /** A failure of work that nobody awaits is ignored. */
  run<T>(work: () => Promise<T>): Promise<T> {
    const result = this.idle.then(work);
    this.idle = result.catch(() => undefined);
    return result;
  }
}

/** Waits for `work`, unless the signal fires first. Then it throws the signal's reason, and `work` goes on unobserved. */
export function untilAborted<T>(work: T | PromiseLike<T>, signal: AbortSignal | undefined): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(signal?.reason as Error);
    if (signal?.aborted === true) abort();
    signal?.addEventListener('abort', abort);
    void Promise.resolve(work)
      .then(resolve, reject)
      .finally(() => signal?.removeEventListener('abort', abort));
  });
}
