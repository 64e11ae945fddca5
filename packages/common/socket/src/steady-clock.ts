/**
 * A monotonic clock for durations that another machine also measures, as the cluster does for leases and sessions. It
 * returns integer ms since an arbitrary origin, keeps running while this machine sleeps, and is not affected when the
 * wall clock is set.
 *
 * performance.now() does all of that on macOS and Windows. On Linux it stops during sleep. os.uptime() does not, but
 * reads a file. So it is called at most once a second, and whenever the wall clock has moved relative to the monotonic
 * clock, as it does in every sleep.
 */
import os from 'node:os';
import { performance } from './timers.js';

export interface ClockSources {
  /** In ms. May stop during sleep. */
  readonly monotonicMs: () => number;
  readonly wallMs: () => number;
  /** Time since the machine was started in ms, including sleep; null where monotonicMs() includes sleep. */
  readonly uptimeMs: (() => number) | null;
}

const SOURCES: ClockSources = {
  monotonicMs: () => performance.now(),
  wallMs: () => Date.now(),
  uptimeMs: process.platform === 'linux' ? () => os.uptime() * 1_000 : null,
};

const CHECK_EVERY_MS = 1_000;
/** If the wall clock moves by more than this relative to the monotonic clock, the machine may have slept. */
const WALL_DRIFT_MS = 10;
/** Uptime has a resolution of 10 ms, or of one second without /proc. A difference that this explains is not a sleep. */
const SLEEP_MS_MIN = 30;
const COARSE_SLEEP_MS_MIN = 1_100;

export class SteadyClock {
  /** The total time that the machine has slept, which is added to the monotonic clock. */
  private sleptMs = 0;
  /** The monotonic time of the last check for sleep. */
  private checkedMs = Number.NEGATIVE_INFINITY;
  /** The wall clock minus the monotonic clock, at that check. */
  private wallAheadMs = 0;
  /** True once the uptime has shown a fraction of a second. */
  private isUptimeFine = false;
  /** The offset of uptime from the monotonic clock at startup, or null if uptime is not used. */
  private readonly uptimeAheadMs: number | null;

  constructor(private readonly sources = SOURCES) {
    // checkForSleep() reads these two in the opposite order, so a pause of this process between them is never mistaken
    // for sleep.
    const nowMs = sources.monotonicMs();
    const uptimeMs = this.uptime();
    this.uptimeAheadMs = uptimeMs === null ? null : uptimeMs - nowMs;
  }

  now(): number {
    return Math.floor(this.exact());
  }

  /** With fractions of a ms. */
  exact(): number {
    const nowMs = this.sources.monotonicMs();
    const wallAheadMs = this.sources.wallMs() - nowMs;
    if (
      nowMs - this.checkedMs >= CHECK_EVERY_MS ||
      Math.abs(wallAheadMs - this.wallAheadMs) > WALL_DRIFT_MS
    ) {
      this.checkedMs = nowMs;
      this.wallAheadMs = wallAheadMs;
      this.checkForSleep();
    }
    return nowMs + this.sleptMs;
  }

  private checkForSleep(): void {
    const uptimeMs = this.uptimeAheadMs === null ? null : this.uptime();
    if (uptimeMs === null) return;
    const sleptMs = uptimeMs - this.sources.monotonicMs() - (this.uptimeAheadMs ?? 0);
    this.isUptimeFine ||= uptimeMs % 1_000 !== 0;
    if (sleptMs - this.sleptMs >= (this.isUptimeFine ? SLEEP_MS_MIN : COARSE_SLEEP_MS_MIN))
      this.sleptMs = sleptMs;
  }

  private uptime(): number | null {
    try {
      return this.sources.uptimeMs?.() ?? null;
    } catch {
      // A sandbox may forbid reading it.
      return null;
    }
  }
}

const clock = new SteadyClock();

export function steadyMs(): number {
  return clock.now();
}

export function exactSteadyMs(): number {
  return clock.exact();
}
