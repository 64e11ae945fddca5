/**
 * The time that goes into the log: when jobs may begin, and when changes were made. A machine whose clock is an hour ahead
 * must begin no job early, and clocks are set back and forth.
 *
 * So it goes on steadily, and follows the clocks of most replicas, or this one's if no other is there. A jump counts once it
 * has lasted: the other replicas are asked every few seconds, and a clock that is alone has nobody to ask.
 */
import { type Clocks, SYSTEM } from './live/wall-clock.js';

/** Clocks that are kept right differ by less. */
const NEAR_MS = 500;
const PATIENCE_MS = 15_000;
const PATIENCE_ALONE_MS = 300_000;

export class AgreedClock {
  readonly #clocks: Clocks;
  /** By how much this machine's clock is ahead of most; null: nobody has answered. */
  readonly #aheadMs: () => number | null;
  /** This clock minus the steady one. */
  #offsetMs: number;
  /** Since when another time is wanted, by the steady clock; null: this one is right. */
  #wrongSinceMs: number | null = null;
  #hasAgreed = false;

  constructor(aheadMs: () => number | null, clocks = SYSTEM) {
    this.#aheadMs = aheadMs;
    this.#clocks = clocks;
    this.#offsetMs = clocks.wallMs() - clocks.steadyMs();
  }

  /** Called on every tick. Whole milliseconds since 1970. */
  nowMs(): number {
    const steadyMs = this.#clocks.steadyMs();
    const aheadMs = this.#aheadMs();
    const wantedMs = this.#clocks.wallMs() - (aheadMs ?? 0) - steadyMs;
    const isNear = Math.abs(wantedMs - this.#offsetMs) < NEAR_MS;
    this.#wrongSinceMs ??= steadyMs;
    // The first answer after a start is believed at once: until then, nobody knew better.
    const patienceMs = aheadMs === null ? PATIENCE_ALONE_MS : this.#hasAgreed ? PATIENCE_MS : 0;
    if (isNear || steadyMs - this.#wrongSinceMs >= patienceMs) {
      this.#offsetMs = wantedMs;
      this.#wrongSinceMs = null;
    }
    this.#hasAgreed ||= aheadMs !== null;
    return Math.round(steadyMs + this.#offsetMs);
  }
}
