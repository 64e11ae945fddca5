/**
 * Decides when a job's handler receives the stored results of its steps (steps.ts).
 *
 * Rule: results are replayed in the order in which they were stored, one for each turn of the event loop.
 * Why: the handler first received them in that order. So `Promise.race()` over steps takes the same branch in every run.
 */

interface PendingReplay {
  readonly position: number;
  readonly resolve: () => void;
}

export class ReplayOrder {
  private readonly positions = new Map<string, number>();
  /** Sorted by position, in descending order. */
  private readonly pending: PendingReplay[] = [];

  /** `storedIds` are the ids of the stored steps, oldest first. */
  constructor(storedIds: Iterable<string>) {
    for (const id of storedIds) this.append(id);
  }

  /** Records that a step has been stored. */
  append(id: string): void {
    if (!this.positions.has(id)) this.positions.set(id, this.positions.size);
  }

  /** Resolves when no replay of an older step is pending, and the handler has reacted to the previous one. */
  waitFor(id: string): Promise<void> {
    const position = this.positions.get(id) ?? 0;
    if (this.pending.length === 0) this.scheduleNext();
    return new Promise((resolve) => this.pending.splice(this.indexFor(position), 0, { position, resolve }));
  }

  private scheduleNext(): void {
    setImmediate(() => {
      this.pending.pop()?.resolve();
      if (this.pending.length > 0) this.scheduleNext();
    });
  }

  /** A binary search, because a handler may replay thousands of steps concurrently. */
  private indexFor(position: number): number {
    let low = 0;
    let high = this.pending.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.pending[middle] as PendingReplay).position > position) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
