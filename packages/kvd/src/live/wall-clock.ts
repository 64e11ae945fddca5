/**
 * The wall clock in milliseconds with fractions, so that the steps of replicas on one machine can be put in
 * order. It follows the system's clock when that is set, or when the machine has slept.
 */
import { performance } from 'node:perf_hooks';

export interface Clocks {
  /** Whole milliseconds. */
  readonly wallMs: () => number;
  readonly steadyMs: () => number;
}

export const SYSTEM: Clocks = { wallMs: () => Date.now(), steadyMs: () => performance.now() };

export class WallClock {
  #offsetMs: number;
  readonly #clocks: Clocks;

  constructor(clocks = SYSTEM, startMs = performance.timeOrigin) {
    this.#clocks = clocks;
    this.#offsetMs = startMs;
  }

  nowMs(): number {
    return this.#offsetMs + this.#clocks.steadyMs();
  }

  /**
   * Compares the clocks; to be called now and then. The system's clock is read between two readings of the steady
   * one. If the process had to wait in between, the readings are far apart, and change little.
   */
  look(): void {
    const beforeMs = this.#clocks.steadyMs();
    const wallMs = this.#clocks.wallMs();
    const afterMs = this.#clocks.steadyMs();
    this.#offsetMs = Math.min(wallMs + 1 - beforeMs, Math.max(wallMs - afterMs, this.#offsetMs));
  }
}
