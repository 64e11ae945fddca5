/** Keeps a wrong machine clock out of the log, where it would expire keys early or late (EXPIRY.md, X5). */
import type { LogLeadership } from '@kvd/log-core';
import { clusterVersionOfCommand, supports } from '@kvd/store-protocol';
import type { ClockTrust, HostClock } from '../api.js';
import type { KvStateMachine } from '../ports.js';
import { operationsOf } from '../requests/client-commands.js';

/** Clocks that differ by no more than this agree. */
export const CLOCK_TOLERANCE_MS = 1_000;
/** The time before the first tick, at which any key may be due. */
export const UNKNOWN_TIME_MS = Number.MAX_SAFE_INTEGER - 1;
/** The fraction of a TTL by which it may be wrong because clocks disagree. */
const TTL_ERROR_MAX = 0.05;

export interface LeaderClockDependencies {
  readonly state: Pick<KvStateMachine, 'hasExpiringKeys' | 'hasQueues' | 'expiryClockMs'>;
  readonly leadership: Pick<LogLeadership, 'isEstablished' | 'term'>;
  /** True if this replica is the only voter, so that it has to do without other clocks. */
  readonly isOnlyVoter: () => boolean;
}

export class LeaderClock {
  /** The agreed time at the last tick, or null before the first. */
  private tickedMs: number | null = null;
  private clock: HostClock | undefined;
  /** True once a put with a TTL was admitted, which may be before the state has such a key. */
  private hasAdmittedTtl = false;

  constructor(private readonly deps: LeaderClockDependencies) {}

  tick(agreedMs: number, clock?: HostClock): void {
    this.tickedMs = agreedMs;
    this.clock = clock;
  }

  get trust(): ClockTrust {
    if (this.tickedMs === null) return 'unchecked';
    const trust = this.clock?.trust ?? 'confirmed';
    return trust === 'unchecked' && this.deps.isOnlyVoter() ? 'confirmed' : trust;
  }

  /** The agreed time. */
  get nowMs(): number {
    return this.clock?.peekMs() ?? this.tickedMs ?? UNKNOWN_TIME_MS;
  }

  /**
   * The time for the next batch. A TTL counts from it, and it decides whether a signal meets a deadline. So it is more exact than the
   * last tick if TTLs or job queues are in use. Reads use it too, so that they never find a write in the future.
   */
  get batchMs(): number {
    if (this.tickedMs === null) return 0;
    const { state } = this.deps;
    return this.hasAdmittedTtl || state.hasExpiringKeys || state.hasQueues ? this.nowMs : this.tickedMs;
  }

  /**
   * Rule: a leader whose clock is unchecked proposes nothing while a key may have a TTL.
   * Why: apply expires keys by the time of the batch, and cannot take that back.
   */
  get mayPropose(): boolean {
    if (this.trust !== 'unchecked') return true;
    return this.hasAppliedInheritedSlots() && !this.deps.state.hasExpiringKeys;
  }

  /** False if the command sets a TTL, and an earlier leader may have moved the expiry clock further than is known. */
  canJudge(command: Uint8Array): boolean {
    return this.hasAppliedInheritedSlots() || this.shortestTtlMsOf(command) === null;
  }

  /**
   * Returns null if the command may be proposed, and otherwise the reason.
   *
   * Rule: a TTL is accepted only if the clocks agree, or differ by a small fraction of it.
   */
  admit(command: Uint8Array): string | null {
    const isChecked = this.trust !== 'unchecked';
    if (this.hasAdmittedTtl && isChecked && this.errorMs <= CLOCK_TOLERANCE_MS) return null;
    const ttlMs = this.shortestTtlMsOf(command);
    if (ttlMs === null) return null;
    if (!isChecked)
      return "a TTL cannot be set until another replica has confirmed the leader's clock; try again";
    const { errorMs } = this;
    if (errorMs > Math.max(CLOCK_TOLERANCE_MS, TTL_ERROR_MAX * ttlMs))
      return `a TTL of ${ttlMs} ms cannot be set while the cluster's time is uncertain by ${Math.round(errorMs)} ms; check the machines' clocks, and try again`;
    this.hasAdmittedTtl = true;
    return null;
  }

  /** By how much a TTL that starts now may be wrong. */
  private get errorMs(): number {
    // Reading the clock can reveal a step, so that comes first.
    const { nowMs } = this;
    return Math.max(this.clock?.disputedMs ?? 0, this.deps.state.expiryClockMs - nowMs);
  }

  private hasAppliedInheritedSlots(): boolean {
    const { isEstablished, term } = this.deps.leadership;
    return isEstablished && term !== 0;
  }

  private shortestTtlMsOf(command: Uint8Array): number | null {
    if (!supports(clusterVersionOfCommand(command), 'expiring-keys')) return null;
    const ttlsMs = operationsOf(command).flatMap((operation) => {
      if (operation.type !== 'put') return [];
      if ('ttlMs' in operation) return Number(operation.ttlMs);
      return 'expiresMs' in operation ? Math.max(1, Number(operation.expiresMs) - this.nowMs) : [];
    });
    return ttlsMs.length === 0 ? null : Math.min(...ttlsMs);
  }
}
