/**
 * Measures event loop lag for the metrics, as the lateness of the periodic timer (tick) that drives the replica.
 * perf_hooks.monitorEventLoopDelay has its own timer, which would wake up an idle process.
 */
// Not a named import: a runtime without createHistogram must get as far as the platform check in platform.ts.
import * as perfHooks from 'node:perf_hooks';

const NANOSECONDS_PER_MS = 1e6;
const NANOSECONDS_PER_SECOND = 1e9;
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
  #previous: perfHooks.RecordableHistogram = perfHooks.createHistogram();
  #windowAtMs: number;

  /** `onLag` is called with each measured delay, in seconds. */
  constructor(onLag: (seconds: number) => void = () => undefined, nowMs = performance.now()) {
    this.#onLag = onLag;
    this.#sampledAtMs = nowMs;
    this.#windowAtMs = nowMs;
  }

  /** Records a delay. The call was due `intervalMs` after the previous one. `nowMs` is performance.now(). */
  sample(intervalMs: number, nowMs = performance.now()): void {
    const lagMs = Math.max(0, nowMs - this.#sampledAtMs - intervalMs);
    this.#sampledAtMs = nowMs;
    if (nowMs - this.#windowAtMs >= WINDOW_MS) {
      [this.#previous, this.#current] = [this.#current, this.#previous];
      this.#current.reset();
      this.#windowAtMs = nowMs;
    }
    // The histogram rejects values below 1.
    this.#current.record(Math.max(1, Math.round(lagMs * NANOSECONDS_PER_MS)));
    this.#onLag(lagMs / 1e3);
  }

  /** Returns the delays of the last minute or two. Reading changes nothing. */
  recent(): LagSeconds {
    const both = perfHooks.createHistogram();
    for (const part of [this.#previous, this.#current]) if (part.count > 0) both.add(part);
    if (both.count === 0) return { p50: 0, p99: 0, max: 0 };
    const [p50, p99] = [
      both.percentile(50) / NANOSECONDS_PER_SECOND,
      both.percentile(99) / NANOSECONDS_PER_SECOND,
    ];
    return { p50, p99, max: both.max / NANOSECONDS_PER_SECOND };
  }
}
