/**
 * The clock for timestamps that go into the log: when jobs may start, and when changes were made. It tolerates clock
 * skew and clock jumps: a machine whose clock is an hour ahead must not start jobs early, and clocks get set backward
 * and forward.
 *
 * It therefore advances with the monotonic clock, and follows the wall clocks of the majority of replicas, or the local
 * wall clock if no other replica is reachable. A jump is adopted only once it has lasted for a while: peers are polled
 * every few seconds, and a replica on its own has no other clock to compare with.
 */
import { type Clocks, SYSTEM_CLOCKS } from './wall-clock.js';

/** Properly synchronized clocks differ by less than this. */
const SKEW_TOLERANCE_MS = 500;
const JUMP_DELAY_MS = 15_000;
const JUMP_DELAY_ALONE_MS = 300_000;

export class AgreedClock {
  readonly #clocks: Clocks;
  /** How far this machine's clock is ahead of the majority, or null if no peer has responded. */
  readonly #aheadMs: () => number | null;
  /** This clock minus the monotonic clock. */
  #offsetMs: number;
  /** The monotonic time since which this clock has differed from its target, or null if it matches. */
  #wrongSinceMs: number | null = null;
  #hasAgreed = false;

  constructor(aheadMs: () => number | null, clocks = SYSTEM_CLOCKS) {
    this.#aheadMs = aheadMs;
    this.#clocks = clocks;
    this.#offsetMs = clocks.wallMs() - clocks.steadyMs();
  }

  /** Returns integer milliseconds since 1970. Called on every tick. */
  nowMs(): number {
    const steadyMs = this.#clocks.steadyMs();
    const aheadMs = this.#aheadMs();
    const wantedMs = this.#clocks.wallMs() - (aheadMs ?? 0) - steadyMs;
    const isNear = Math.abs(wantedMs - this.#offsetMs) < SKEW_TOLERANCE_MS;
    this.#wrongSinceMs ??= steadyMs;
    // The first peer measurement after startup is adopted at once, because there was no better information before.
    const jumpDelayMs = aheadMs === null ? JUMP_DELAY_ALONE_MS : this.#hasAgreed ? JUMP_DELAY_MS : 0;
    if (isNear || steadyMs - this.#wrongSinceMs >= jumpDelayMs) {
      this.#offsetMs = wantedMs;
      this.#wrongSinceMs = null;
    }
    this.#hasAgreed ||= aheadMs !== null;
    return Math.round(steadyMs + this.#offsetMs);
  }
}
