/**
 * A wall clock with sub-millisecond resolution, so that the trace events of replicas on one machine can be ordered. It
 * follows the system clock when that is set, or after the machine has been suspended.
 */
import { performance } from 'node:perf_hooks';
import type { Clocks } from '@kvd/log-core';

export const SYSTEM_CLOCKS: Clocks = { wallMs: () => Date.now(), monotonicMs: () => performance.now() };

export class WallClock {
  #offsetMs: number;
  readonly #clocks: Clocks;

  constructor(clocks = SYSTEM_CLOCKS, startMs = performance.timeOrigin) {
    this.#clocks = clocks;
    this.#offsetMs = startMs;
  }

  nowMs(): number {
    return this.#offsetMs + this.#clocks.monotonicMs();
  }

  /**
   * Resynchronizes with the system clock; call it periodically. The system clock is read between two readings of the
   * monotonic clock. If the process was paused in between, the readings are far apart and cause little correction.
   */
  sample(): void {
    const beforeMs = this.#clocks.monotonicMs();
    const wallMs = this.#clocks.wallMs();
    const afterMs = this.#clocks.monotonicMs();
    // Clamp the offset to the range that the readings allow. `wallMs` is rounded down, hence the + 1.
    this.#offsetMs = Math.min(wallMs + 1 - beforeMs, Math.max(wallMs - afterMs, this.#offsetMs));
  }
}
