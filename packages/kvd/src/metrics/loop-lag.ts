/**
 * Measures event loop lag using the daemon's ticks. perf_hooks.monitorEventLoopDelay has its own timer, which would
 * wake up an idle process.
 */
// Not a named import: a runtime without createHistogram must get as far as the platform check in platform.ts.
import * as perfHooks from 'node:perf_hooks';

const NANOSECONDS_A_MS = 1e6;
const NANOSECONDS = 1e9;
const WINDOW_MS = 60_000;

/** Delays in seconds. All are 0 when there was no tick. */
export interface LagSeconds {
  readonly p50: number;
  readonly p99: number;
  readonly max: number;
}

export class LoopLag {
  readonly #onLag: (seconds: number) => void;
  #sampledAtMs: number;
  /** The delays of the current window and of the previous one. */
  #current: perfHooks.RecordableHistogram = perfHooks.createHistogram();
  #before: perfHooks.RecordableHistogram = perfHooks.createHistogram();
  #windowAtMs: number;

  /** `onLag` gets every delay. */
  constructor(onLag: (seconds: number) => void = () => undefined, nowMs = performance.now()) {
    this.#onLag = onLag;
    this.#sampledAtMs = nowMs;
    this.#windowAtMs = nowMs;
  }

  /** Records a delay. The call was due `dueMs` after the previous one. `nowMs` is performance.now(). */
  look(dueMs: number, nowMs = performance.now()): void {
    const lateMs = Math.max(0, nowMs - this.#sampledAtMs - dueMs);
    this.#sampledAtMs = nowMs;
    if (nowMs - this.#windowAtMs >= WINDOW_MS) {
      [this.#before, this.#current] = [this.#current, this.#before];
      this.#current.reset();
      this.#windowAtMs = nowMs;
    }
    this.#current.record(Math.max(1, Math.round(lateMs * NANOSECONDS_A_MS)));
    this.#onLag(lateMs / 1e3);
  }

  /** Returns the delays of the last minute or two. Reading changes nothing. */
  recent(): LagSeconds {
    const both = perfHooks.createHistogram();
    for (const part of [this.#before, this.#current]) if (part.count > 0) both.add(part);
    if (both.count === 0) return { p50: 0, p99: 0, max: 0 };
    const [p50, p99] = [both.percentile(50) / NANOSECONDS, both.percentile(99) / NANOSECONDS];
    return { p50, p99, max: both.max / NANOSECONDS };
  }
}
