/**
 * Orders the operations of one database. Level guarantees that a read does not see writes started after it. This
 * includes iterators and snapshots, which are created synchronously. On the way to the cluster, a later write may
 * overtake an earlier read. A write therefore waits here until every earlier read has its response, or has determined
 * the revision at which it will read. Reads never wait, so there is no deadlock.
 */
export class OperationOrder {
  #lastRead = 0;
  /** Reads that have neither a revision nor a response yet, in start order. */
  readonly #unsettled = new Set<number>();
  /** Writes that wait for all reads up to a number, in start order. */
  #waiting: { readonly read: number; readonly resume: () => void }[] = [];
  #inFlight = 0;
  #onIdle: (() => void)[] = [];

  /** Runs a read of the current state. It is ordered as of this call. */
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

  #release(): void {
    const [oldest = Number.POSITIVE_INFINITY] = this.#unsettled;
    const held = this.#waiting.findIndex((write) => write.read >= oldest);
    for (const write of this.#waiting.splice(0, held < 0 ? this.#waiting.length : held)) write.resume();
  }
}
