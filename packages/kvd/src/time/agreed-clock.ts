/**
 * The clock for timestamps that go into the log: when jobs may start, and when changes were made. It tolerates clock
 * skew and clock jumps: a machine whose clock is an hour ahead must not start jobs early, and clocks get set backward
 * and forward.
 *
 * This clock therefore advances with the monotonic clock, and follows a target: the median of the replicas' wall
 * clocks, or the local wall clock if no other replica is reachable. If the target jumps, this clock follows only after
 * the difference has lasted for JUMP_DELAY_MS, because the peers' clocks are polled only every few seconds. A replica
 * without peers has no other clock to compare with, and waits for JUMP_DELAY_ALONE_MS.
 */
import { type Clocks, SYSTEM_CLOCKS } from './wall-clock.js';

/** Properly synchronized clocks differ by less than this. */
const SKEW_TOLERANCE_MS = 500;
const JUMP_DELAY_MS = 15_000;
const JUMP_DELAY_ALONE_MS = 300_000;

export class AgreedClock {
  readonly #clocks: Clocks;
  /** How far this machine's clock is ahead of the majority, or null if no peer has responded. */
  readonly #skewMs: () => number | null;
  /** This clock minus the monotonic clock. */
  #offsetMs: number;
  /** The monotonic time since which this clock has differed from its target, or null if it matches. */
  #divergedSinceMs: number | null = null;
  #hasPeerSample = false;

  constructor(skewMs: () => number | null, clocks = SYSTEM_CLOCKS) {
    this.#skewMs = skewMs;
    this.#clocks = clocks;
    this.#offsetMs = clocks.wallMs() - clocks.monotonicMs();
  }

  /** Returns integer milliseconds since 1970. Called on every tick. */
  nowMs(): number {
    const monotonicMs = this.#clocks.monotonicMs();
    const skewMs = this.#skewMs();
    const targetOffsetMs = this.#clocks.wallMs() - (skewMs ?? 0) - monotonicMs;
    const isWithinTolerance = Math.abs(targetOffsetMs - this.#offsetMs) < SKEW_TOLERANCE_MS;
    this.#divergedSinceMs ??= monotonicMs;
    // The first peer measurement after startup is adopted at once, because there was no better information before.
    const jumpDelayMs = skewMs === null ? JUMP_DELAY_ALONE_MS : this.#hasPeerSample ? JUMP_DELAY_MS : 0;
    if (isWithinTolerance || monotonicMs - this.#divergedSinceMs >= jumpDelayMs) {
      this.#offsetMs = targetOffsetMs;
      this.#divergedSinceMs = null;
    }
    this.#hasPeerSample ||= skewMs !== null;
    return Math.round(monotonicMs + this.#offsetMs);
  }
}
