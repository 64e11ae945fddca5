/**
 * The async iterator behind a `for await` over a watch. It is not a generator, because a generator's return() waits for
 * a pending next(), which may never settle.
 */

export interface WatchSource<T> {
  /** Removes and returns the next item; undefined when there is none yet. */
  take(): T | undefined;
  /** Null while more items may come. After that, `error` is what the loop throws, or null for a normal end. */
  endState(): { readonly error: Error | null } | null;
  /** The reader has left the loop. */
  onReaderLeft(): void;
}

interface PendingNext<T> {
  resolve(result: IteratorResult<T, undefined>): void;
  reject(error: Error): void;
}

const DONE = { done: true, value: undefined } as const;

export class WatchReader<T> implements AsyncIterableIterator<T, undefined> {
  /** Pending calls of next(), in call order. */
  private waiting: PendingNext<T>[] = [];
  private isDone = false;

  constructor(private readonly source: WatchSource<T>) {}

  [Symbol.asyncIterator](): this {
    return this;
  }

  next(): Promise<IteratorResult<T, undefined>> {
    return new Promise((resolve, reject) => {
      this.waiting.push({ resolve, reject });
      this.deliver();
    });
  }

  /** Ends the watch and all pending calls. */
  async return(): Promise<IteratorResult<T, undefined>> {
    this.end();
    return DONE;
  }

  /** Must be called when an item may be available, or when no more will come. */
  deliver(): void {
    while (this.waiting.length > 0) {
      if (this.isDone) return this.end();
      const value = this.source.take();
      if (value !== undefined) {
        this.waiting.shift()?.resolve({ done: false, value });
        continue;
      }
      const endState = this.source.endState();
      if (endState === null) return;
      if (endState.error !== null) this.waiting.shift()?.reject(endState.error);
      this.end();
    }
  }

  private end(): void {
    const { waiting, isDone } = this;
    this.waiting = [];
    this.isDone = true;
    for (const each of waiting) each.resolve(DONE);
    if (!isDone) this.source.onReaderLeft();
  }
}
