/**
 * Decides when the operations of a `kvctl bench` run start: back to back (closed loop) or at a fixed rate (open loop).
 * The load comes from concurrent workers, each an async loop with one operation in flight. A worker calls
 * `nextStartMs()` before each operation, and stops when it gets null. All times are on the injected clock `now`.
 */

export interface RunSchedule {
  /** When the warm-up begins. */
  readonly beginMs: number;
  /** When the measurement begins. */
  readonly measureMs: number;
  /** No operation begins from this time on. Infinity: only `count` ends the run. */
  readonly endMs: number;
  /** The number of operations after the warm-up. Infinity: only time ends the run. */
  readonly count: number;
}

interface Pacer {
  /** Returns the time from which the latency of the next operation is measured, or null if no operations remain. */
  nextStartMs(): number | null | Promise<number | null>;
  /** No operation begins after this. */
  stop(): void;
  /** The number of operations that were due and did not begin, because all workers were busy. */
  readonly skipped: number;
}

/** Starts the next operation of a worker as soon as the previous one finishes. */
export class ClosedLoop implements Pacer {
  readonly skipped = 0;
  private remaining: number;
  private stopped = false;

  constructor(
    private readonly bounds: RunSchedule,
    private readonly now: () => number,
  ) {
    this.remaining = bounds.count;
  }

  nextStartMs(): number | null {
    const nowMs = this.now();
    if (this.stopped || nowMs >= this.bounds.endMs) return null;
    if (nowMs >= this.bounds.measureMs && this.remaining-- <= 0) return null;
    return nowMs;
  }

  stop(): void {
    this.stopped = true;
  }
}

/**
 * Starts operations at a fixed rate, regardless of earlier ones. An operation that starts late because all workers were
 * busy is measured from when it was due. Otherwise a slow system would hide its own slowness (coordinated omission).
 * wrk2 and the intended latencies of YCSB do the same.
 */
export class OpenLoop implements Pacer {
  readonly intervalMs: number;
  /** The index of the next operation to hand out. Operation i is due at `beginMs + i * intervalMs`. */
  private next = 0;
  /** Operations left after the warm-up. */
  private remaining: number;
  private started = 0;
  /** No operation is due from then on. */
  private endMs: number;
  /** Workers that wait for their operation to become due, earliest first. */
  private readonly idleWorkers: {
    readonly dueMs: number;
    readonly wake: (startMs: number | null) => void;
  }[] = [];

  constructor(
    private readonly bounds: RunSchedule,
    perSecond: number,
    private readonly now: () => number,
  ) {
    this.intervalMs = 1000 / perSecond;
    this.endMs = bounds.endMs;
    this.remaining = bounds.count;
  }

  nextStartMs(): number | null | Promise<number | null> {
    const dueMs = this.bounds.beginMs + this.next * this.intervalMs;
    const nowMs = this.now();
    if (dueMs >= this.endMs || nowMs >= this.endMs) return null;
    if (dueMs >= this.bounds.measureMs && this.remaining-- <= 0) {
      this.endMs = dueMs;
      return null;
    }
    this.next++;
    if (dueMs <= nowMs) {
      this.started++;
      return dueMs;
    }
    return new Promise((wake) => {
      this.idleWorkers.push({ dueMs, wake });
    });
  }

  /** Wakes the idle workers whose operations are due. The caller must call this from a timer. */
  tick(): void {
    const nowMs = this.now();
    let due = 0;
    for (const { dueMs, wake } of this.idleWorkers) {
      if (dueMs > nowMs) break;
      this.started++;
      due++;
      wake(dueMs);
    }
    if (due > 0) this.idleWorkers.splice(0, due);
  }

  stop(): void {
    this.endMs = Math.min(this.endMs, this.now());
    for (const { wake } of this.idleWorkers.splice(0)) wake(null);
  }

  get skipped(): number {
    const untilMs = Math.min(this.endMs, this.now());
    // Subtract 1e-6 so that a floating-point error just above a whole number does not count as one more operation.
    const due = Math.ceil((untilMs - this.bounds.beginMs) / this.intervalMs - 1e-6);
    return Math.max(0, due - this.started);
  }
}
