/**
 * The clock for timestamps that go into the log: when jobs may start, when keys expire, and when changes were made. It
 * tolerates clock skew and clock jumps: a machine whose clock is an hour ahead must not start jobs early, and clocks
 * get set backward and forward.
 *
 * This clock therefore advances with the monotonic clock, and follows a target: the median of the replicas' wall
 * clocks, or the local wall clock if no other replica is reachable. If the target jumps, this clock follows only after
 * the difference has lasted for JUMP_DELAY_MS, because the peers' clocks are polled only every few seconds. A replica
 * without peers has no other clock to compare with, and waits for JUMP_DELAY_ALONE_MS.
 *
 * Timestamps order the signals of a workflow. So while this clock is less than SKEW_TOLERANCE_MS ahead of its target, it
 * stands still. It is set back only if it is further ahead, or when its trust improves.
 *
 * Two clocks that disagree have no majority. If this clock was confirmed earlier, it casts the third vote. Otherwise it
 * follows the earlier of the two, so that nothing happens early (EXPIRY.md, X5).
 */
import type { ClockTrust, HostClock } from '@kvd/replica';
import { type Clocks, SYSTEM_CLOCKS } from './wall-clock.js';

/** Properly synchronized clocks differ by less than this. */
const SKEW_TOLERANCE_MS = 500;
const JUMP_DELAY_MS = 15_000;
const JUMP_DELAY_ALONE_MS = 300_000;
const TRUST_RANKS: Readonly<Record<ClockTrust, number>> = { unchecked: 0, disputed: 1, confirmed: 2 };

interface Target {
  /** The target minus the monotonic clock. */
  readonly offsetMs: number;
  readonly trust: ClockTrust;
}

export class AgreedClock implements HostClock {
  readonly #clocks: Clocks;
  /** How far this machine's clock is ahead of the median, or null if no peer has responded. */
  readonly #skewMs: () => number | null;
  /** The number of peers whose clocks that median includes. */
  readonly #peerCount: () => number;
  /** This clock minus the monotonic clock. */
  #offsetMs: number;
  /** The time that this clock showed before its last small correction. */
  #earliestMs = Number.NEGATIVE_INFINITY;
  /** The monotonic time since which this clock has differed from its target, or null if it matches. */
  #divergedSinceMs: number | null = null;
  #trust: ClockTrust = 'unchecked';

  constructor(skewMs: () => number | null, clocks = SYSTEM_CLOCKS, peerCount = (): number => 2) {
    this.#skewMs = skewMs;
    this.#clocks = clocks;
    this.#peerCount = peerCount;
    this.#offsetMs = clocks.wallMs() - clocks.monotonicMs();
  }

  get trust(): ClockTrust {
    return this.#trust;
  }

  get disputedMs(): number {
    // The median of two clocks lies halfway between them.
    return this.#trust === 'disputed' ? 2 * Math.abs(this.#skewMs() ?? 0) : 0;
  }

  peekMs(): number {
    return this.#timeAt(this.#clocks.monotonicMs());
  }

  /** Returns integer milliseconds since 1970. Called on every tick. */
  nowMs(): number {
    const monotonicMs = this.#clocks.monotonicMs();
    const target = this.#target(this.#clocks.wallMs() - monotonicMs);
    const isWithinTolerance = Math.abs(target.offsetMs - this.#offsetMs) < SKEW_TOLERANCE_MS;
    this.#divergedSinceMs ??= monotonicMs;
    const jumpDelayMs = target.trust === 'unchecked' ? JUMP_DELAY_ALONE_MS : JUMP_DELAY_MS;
    const hasJumped = !isWithinTolerance && monotonicMs - this.#divergedSinceMs >= jumpDelayMs;
    // A target with better evidence is adopted at once, as the first peer measurement after startup is.
    const isBetter = TRUST_RANKS[target.trust] > TRUST_RANKS[this.#trust];
    if (isBetter || hasJumped) this.#trust = target.trust;
    if (isBetter || hasJumped || isWithinTolerance) {
      const shownMs = this.#timeAt(monotonicMs);
      const isSmall = !isBetter && shownMs - (monotonicMs + target.offsetMs) < SKEW_TOLERANCE_MS;
      this.#earliestMs = isSmall ? shownMs : Number.NEGATIVE_INFINITY;
      this.#offsetMs = target.offsetMs;
      this.#divergedSinceMs = null;
    }
    return this.#timeAt(monotonicMs);
  }

  #timeAt(monotonicMs: number): number {
    return Math.max(this.#earliestMs, Math.round(monotonicMs + this.#offsetMs));
  }

  /** `localMs` is this machine's wall clock minus the monotonic clock. */
  #target(localMs: number): Target {
    const skewMs = this.#skewMs();
    if (skewMs === null) return { offsetMs: localMs, trust: 'unchecked' };
    const medianMs = localMs - skewMs;
    const distanceMs = Math.abs(skewMs);
    if (this.#peerCount() > 1 || distanceMs < SKEW_TOLERANCE_MS)
      return { offsetMs: medianMs, trust: 'confirmed' };
    // The median of two clocks lies halfway between them.
    const earlierMs = medianMs - distanceMs;
    const laterMs = medianMs + distanceMs;
    if (this.#trust !== 'confirmed') return { offsetMs: earlierMs, trust: 'disputed' };
    return { offsetMs: Math.min(laterMs, Math.max(earlierMs, this.#offsetMs)), trust: 'confirmed' };
  }
}
