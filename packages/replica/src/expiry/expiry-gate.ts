/**
 * Keeps a wrong machine clock from expiring keys early (EXPIRY.md, X5). It derives from the host's clock the time by
 * which reads hide keys, and tells the leader when it may propose batches and puts with a TTL.
 */
import { clusterVersionOfCommand, supports } from '@kvd/protocol';
import type { ClockTrust, HostClock } from '../api.js';
import type { ExpiryTime } from '../ports.js';
import { operationsOf } from '../requests/client-commands.js';

export interface ExpiryGateDependencies {
  readonly hasExpiringKeys: () => boolean;
  /** True if the cluster version is known to be too low for keys with a TTL. */
  readonly isUnsupported: () => boolean;
  /** True if this replica is the only voter, so that it has to do without other clocks. */
  readonly isOnlyVoter: () => boolean;
  /** The counter of the ballot that this replica leads with. */
  readonly leadership: () => number;
  /** True if this leader has applied every slot that is taken. */
  readonly isCaughtUp: () => boolean;
}

/** Before the first tick, any key may have expired. */
const UNKNOWN_TIME: ExpiryTime = { passedMs: 0, maybePassedMs: Number.MAX_SAFE_INTEGER };

export class ExpiryGate {
  private hasTicked = false;
  private wallMs = 0;
  private agreedMs = 0;
  private clock: HostClock | undefined;
  /** True once a put with a TTL was admitted, which may be before the state has such a key. */
  private hasAdmittedTtl = false;
  /** A leadership that found no key with a TTL. None can appear until the clock is confirmed. */
  private leadershipWithoutKeys: number | null = null;

  constructor(private readonly deps: ExpiryGateDependencies) {}

  tick(wallMs: number, agreedMs: number, clock?: HostClock): void {
    this.hasTicked = true;
    this.wallMs = wallMs;
    this.agreedMs = agreedMs;
    this.clock = clock;
    if (this.trust === 'confirmed') this.leadershipWithoutKeys = null;
  }

  private get trust(): ClockTrust {
    if (!this.hasTicked) return 'unchecked';
    const trust = this.clock?.trust ?? 'confirmed';
    return trust === 'unchecked' && this.deps.isOnlyVoter() ? 'confirmed' : trust;
  }

  /** The last tick may be long ago, if the process was stalled. */
  private get nowMs(): number {
    return this.clock?.peekMs() ?? this.agreedMs;
  }

  /** Reads call this only if they may meet a key with a TTL. */
  readonly time = (): ExpiryTime => {
    if (!this.hasTicked) return UNKNOWN_TIME;
    const { nowMs } = this;
    switch (this.trust) {
      case 'confirmed':
        return { passedMs: nowMs, maybePassedMs: nowMs };
      case 'disputed':
        return { passedMs: nowMs, maybePassedMs: Math.max(nowMs, this.wallMs) };
      case 'unchecked':
        return { passedMs: 0, maybePassedMs: nowMs };
    }
  };

  /** The time for the next batch. A TTL counts from it, so it is more exact than the last tick if TTLs are in use. */
  get batchMs(): number {
    return this.hasAdmittedTtl || this.deps.hasExpiringKeys() ? this.nowMs : this.agreedMs;
  }

  /**
   * Rule: a leader whose clock is unchecked proposes nothing while a key may have a TTL.
   * Why: apply expires keys by the time of the batch, and cannot take that back.
   */
  get mayPropose(): boolean {
    const { deps } = this;
    if (this.trust !== 'unchecked' || deps.isUnsupported()) return true;
    if (deps.hasExpiringKeys()) return false;
    if (deps.isCaughtUp()) this.leadershipWithoutKeys = deps.leadership();
    return this.leadershipWithoutKeys === deps.leadership();
  }

  /**
   * Rule: a put with a TTL is proposed only by a leader whose clock is confirmed.
   * Why: a clock that is behind would give the key an expiry time that is too early.
   */
  admits(command: Uint8Array): boolean {
    if (this.hasAdmittedTtl && this.trust === 'confirmed') return true;
    if (!setsTtl(command)) return true;
    if (this.trust !== 'confirmed') return false;
    this.hasAdmittedTtl = true;
    return true;
  }
}

function setsTtl(command: Uint8Array): boolean {
  if (!supports(clusterVersionOfCommand(command), 'expiring-keys')) return false;
  return operationsOf(command).some(
    (operation) => operation.type === 'put' && ('ttlMs' in operation || 'expiresMs' in operation),
  );
}
