/**
 * The clock for timestamps that go into the log: when jobs may start, when keys expire, and when changes were made
 * (CLOCKS.md). It advances with the monotonic clock, and follows the median of the replicas' wall clocks, so a machine whose
 * clock is an hour ahead starts no job early. A replica without peers follows its own wall clock.
 *
 * Rule: when this machine's clock or the median steps, the peers are polled again, and only their new responses count.
 * Why: an earlier sample cannot tell one wrong clock from a step of all clocks, as when a laptop with three replicas wakes.
 *
 * Two clocks that disagree have no majority. If this clock was confirmed earlier, it casts the third vote. Otherwise it
 * follows the earlier of the two, so that nothing happens early (EXPIRY.md, X5).
 *
 * An *offset* is a clock's time minus this machine's monotonic time.
 */

/**
 * The evidence for the agreed clock (EXPIRY.md, X5).
 * - unchecked: only this machine's clock is known.
 * - disputed: two clocks are known, and disagree. The agreed clock follows the earlier one.
 * - confirmed: a majority of the known clocks supports it.
 */
export type ClockTrust = 'unchecked' | 'disputed' | 'confirmed';

/** The clocks of this machine. */
export interface Clocks {
  /** Integer milliseconds. */
  readonly wallMs: () => number;
  readonly monotonicMs: () => number;
}

/** Properly synchronized clocks differ by less than this. A larger change is a step. */
const SKEW_TOLERANCE_MS = 500;
/** After a step, a peer that has not responded within this time loses its vote until it does. */
const POLL_TIMEOUT_MS = 2_000;
/** While this machine's clock is outvoted, it may only be the first to be corrected, so the peers are polled this often. */
const OUTVOTED_POLL_MS = 250;

/** A measurement of a peer's wall clock. */
export interface ClockSample {
  readonly offsetMs: number;
  /** The monotonic time at which it was requested. */
  readonly askedMs: number;
}

export interface PeerClocks {
  /** The latest sample of each peer that has one. */
  readonly samples: readonly ClockSample[];
  /** Polls the peers that have no sample from this monotonic time or later. */
  refresh(sinceMs: number): void;
}

interface Estimate {
  readonly offsetMs: number;
  readonly trust: ClockTrust;
  readonly disputedMs?: number;
}

export class AgreedClock {
  readonly #peers: PeerClocks;
  readonly #clocks: Clocks;
  #estimate: Estimate;
  /** The offset of this machine's wall clock at the last update. */
  #localMs: number;
  /** The monotonic time of the last step. */
  #steppedMs = Number.NEGATIVE_INFINITY;
  /** The size of that step until the peers have responded, and then 0. */
  #pendingStepMs = 0;
  /** The time that this clock showed before its last small correction. */
  #earliestMs = Number.NEGATIVE_INFINITY;

  constructor(peers: PeerClocks, clocks: Clocks) {
    this.#peers = peers;
    this.#clocks = clocks;
    this.#localMs = clocks.wallMs() - clocks.monotonicMs();
    this.#estimate = { offsetMs: this.#localMs, trust: 'unchecked' };
  }

  get trust(): ClockTrust {
    return this.#estimate.trust;
  }

  get disputedMs(): number {
    return Math.max(this.#pendingStepMs, this.#estimate.disputedMs ?? 0);
  }

  peekMs(): number {
    const wallMs = this.#clocks.wallMs();
    const monotonicMs = this.#clocks.monotonicMs();
    // After a machine wakes, a request can arrive before the next tick.
    return agree(wallMs - monotonicMs, this.#localMs) ? this.#timeAt(monotonicMs) : this.nowMs();
  }

  /** Updates the clock, and returns integer milliseconds since 1970. Called on every tick. */
  nowMs(): number {
    const wallMs = this.#clocks.wallMs();
    const monotonicMs = this.#clocks.monotonicMs();
    const localMs = wallMs - monotonicMs;
    if (!agree(localMs, this.#localMs)) this.#onStep(localMs - this.#localMs, monotonicMs);
    this.#localMs = localMs;
    this.#update(monotonicMs);
    const isOutvoted = !agree(localMs, this.#estimate.offsetMs);
    if (isOutvoted || this.#pendingStepMs > 0 || this.trust !== 'confirmed')
      this.#peers.refresh(Math.max(this.#steppedMs, monotonicMs - OUTVOTED_POLL_MS));
    return this.#timeAt(monotonicMs);
  }

  #onStep(byMs: number, monotonicMs: number): void {
    this.#steppedMs = monotonicMs;
    this.#pendingStepMs = Math.max(this.#pendingStepMs, Math.abs(byMs));
  }

  #update(monotonicMs: number): void {
    const { samples } = this.#peers;
    const fresh = samples.filter(({ askedMs }) => askedMs >= this.#steppedMs);
    if (fresh.length < samples.length && monotonicMs - this.#steppedMs < POLL_TIMEOUT_MS) return;
    const next = this.#vote(fresh.map(({ offsetMs }) => offsetMs));
    const { offsetMs, trust } = this.#estimate;
    if (trust === 'confirmed' && this.#pendingStepMs === 0 && !agree(next.offsetMs, offsetMs))
      return this.#onStep(next.offsetMs - offsetMs, monotonicMs);
    // The clock stands still through a small correction, so that the noise of the samples does not make timestamps decrease.
    const shownMs = this.#timeAt(monotonicMs);
    const isSmall = next.trust === trust && agree(shownMs, monotonicMs + next.offsetMs);
    this.#earliestMs = isSmall ? shownMs : Number.NEGATIVE_INFINITY;
    this.#estimate = next;
    this.#pendingStepMs = 0;
  }

  #vote(peerOffsetsMs: readonly number[]): Estimate {
    const localMs = this.#localMs;
    const { offsetMs, trust } = this.#estimate;
    const [peerMs] = peerOffsetsMs;
    if (peerMs === undefined) {
      if (agree(localMs, offsetMs)) return { offsetMs: localMs, trust };
      // A clock that was outvoted is still wrong when the peers have gone, unless it has been set since.
      return this.#pendingStepMs === 0 ? this.#estimate : { offsetMs: localMs, trust: 'unchecked' };
    }
    const medianMs = medianOf([localMs, ...peerOffsetsMs]);
    if (peerOffsetsMs.length > 1 || agree(localMs, medianMs))
      return { offsetMs: medianMs, trust: 'confirmed' };
    if (trust === 'confirmed') return { offsetMs: medianOf([localMs, peerMs, offsetMs]), trust };
    return { offsetMs: Math.min(localMs, peerMs), trust: 'disputed', disputedMs: Math.abs(localMs - peerMs) };
  }

  #timeAt(monotonicMs: number): number {
    return Math.max(this.#earliestMs, Math.round(monotonicMs + this.#estimate.offsetMs));
  }
}

function agree(aMs: number, bMs: number): boolean {
  return Math.abs(aMs - bMs) < SKEW_TOLERANCE_MS;
}

/** The middle value, or the mean of the two middle values. */
export function medianOf(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  const middle = sorted.length / 2;
  const middleValues = sorted.slice(Math.ceil(middle) - 1, Math.floor(middle) + 1);
  return middleValues.reduce((sum, each) => sum + each, 0) / middleValues.length;
}
