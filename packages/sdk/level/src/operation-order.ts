/**
 * Orders the operations of one Level database that is stored in a kvd cluster. Level guarantees that a read does not
 * see writes started after it. This includes iterators and snapshots, which are created synchronously. On the way to
 * the cluster, a later write may overtake an earlier read. A write therefore waits here until every earlier read has
 * its response, or has determined the revision at which it will read. Reads never wait, so there is no deadlock.
 */
export class OperationOrder {
  /** Reads are numbered in start order. This is the number of the latest read. */
  #lastRead = 0;
  /** Reads that have neither a revision nor a response yet, in start order. */
  readonly #unsettled = new Set<number>();
  /** The waiting writes, in start order. Each waits until all reads numbered up to its `read` have settled. */
  #waiting: { readonly read: number; readonly resume: () => void }[] = [];
  #inFlight = 0;
  #onIdle: (() => void)[] = [];

  /** Runs a read of the current state. Writes that start after this call wait until `run` has finished. */
  async read<T>(run: () => Promise<T>): Promise<T> {
    const number = ++this.#lastRead;
    this.#unsettled.add(number);
    try {
      return await this.track(run);
    } finally {
      this.#unsettled.delete(number);
      this.#release();
    }
  }

  /** Runs a write once all reads that started before it have settled. */
  async write<T>(run: () => Promise<T>): Promise<T> {
    return this.track(async () => {
      if (this.#unsettled.size > 0)
        await new Promise<void>((resume) => this.#waiting.push({ read: this.#lastRead, resume }));
      return run();
    });
  }

  /** Runs an operation that no write has to wait for, such as a read at a known revision. */
  async track<T>(run: () => Promise<T>): Promise<T> {
    this.#inFlight++;
    try {
      return await run();
    } finally {
      this.#inFlight--;
      if (this.#inFlight === 0) for (const idle of this.#onIdle.splice(0)) idle();
    }
  }

  /** Resolves when no operation is in flight. */
  async idle(): Promise<void> {
    if (this.#inFlight > 0) await new Promise<void>((idle) => this.#onIdle.push(idle));
  }

  /** Resumes the writes that started before the oldest unsettled read. */
  #release(): void {
    const [oldest = Number.POSITIVE_INFINITY] = this.#unsettled;
    const held = this.#waiting.findIndex((write) => write.read >= oldest);
    for (const write of this.#waiting.splice(0, held < 0 ? this.#waiting.length : held)) write.resume();
  }
}
