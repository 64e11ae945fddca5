/**
 * The leader's background maintenance: it proposes lease expiry, advances cluster time while there are leases but no
 * writes, and compacts the history (retention.ts).
 *
 * It relies on its own view of the time, and on a state that may lag. Both are checked again when the command is
 * applied, so no lease expires early.
 */
import { type ClusterMs, encodeCommand, EXPIRE_LEASES_MAX, type Revision } from '@kvd/protocol';
import type { StateMachine } from '../ports.js';
import {
  DEFAULT_HISTORY_BOUNDS,
  type HistoryBounds,
  SYSTEM_KEYSPACE_RANGE,
  compactionTargets,
} from './retention.js';

const EXPIRE_LEASES_EVERY_MS = 100;
const COMPACT_EVERY_MS = 1_000;
/**
 * A new leader continues from the time of the last batch. Without writes, each leader change would extend leases by all
 * the time since then, and clients would see their remaining TTL stand still.
 */
const ADVANCE_TIME_EVERY_MS = 1_000;
/** The interval at which cluster time is advanced for expiring tokens, which last for days. */
const ADVANCE_TOKEN_TIME_EVERY_MS = 60_000;

export class LeaderMaintenance {
  private sinceLeasesMs = 0;
  private sinceCompactMs = 0;
  private expiring = false;
  private advancingTime = false;
  private compacting = false;

  constructor(
    private readonly state: StateMachine,
    private readonly tickMs: number,
    private readonly propose: (command: Uint8Array, done: () => void) => void,
    private readonly clusterVersion: () => number,
    private readonly bounds: HistoryBounds = DEFAULT_HISTORY_BOUNDS,
  ) {}

  /** Called on every tick of a leader. `nowMs` is the time that its next batch would carry. */
  tick(nowMs: ClusterMs): void {
    this.sinceLeasesMs += this.tickMs;
    this.sinceCompactMs += this.tickMs;
    if (this.sinceLeasesMs >= EXPIRE_LEASES_EVERY_MS) {
      this.sinceLeasesMs = 0;
      this.expireLeases(nowMs);
      this.advanceTime(nowMs);
    }
    if (this.sinceCompactMs >= COMPACT_EVERY_MS) {
      this.sinceCompactMs = 0;
      this.compact(nowMs);
    }
  }

  private expireLeases(nowMs: ClusterMs): void {
    if (this.expiring) return;
    // Time advances in whole ticks. A lease that was granted just before a tick has lived for up to one tick less than
    // counted.
    const leases = this.state.dueLeases(nowMs - this.tickMs, EXPIRE_LEASES_MAX);
    if (leases.length === 0) return;
    this.expiring = true;
    this.propose(encodeCommand({ type: 'expire-leases', leases }), () => {
      this.expiring = false;
    });
  }

  /** Proposes an otherwise empty batch, only for its timestamp. */
  private advanceTime(nowMs: ClusterMs): void {
    if (this.advancingTime || !this.shouldAdvanceTime(nowMs)) return;
    this.advancingTime = true;
    this.propose(encodeCommand({ type: 'expire-leases', leases: [] }), () => {
      this.advancingTime = false;
    });
  }

  private shouldAdvanceTime(nowMs: ClusterMs): boolean {
    const { clusterMs, hasLeases, authState } = this.state;
    const sinceMs = nowMs - clusterMs;
    if (hasLeases && sinceMs >= ADVANCE_TIME_EVERY_MS) return true;
    const { nextExpiryMs } = authState;
    return nextExpiryMs !== null && (nowMs >= nextExpiryMs || sinceMs >= ADVANCE_TOKEN_TIME_EVERY_MS);
  }

  private compact(nowMs: ClusterMs): void {
    if (this.compacting) return;
    const { state } = this;
    const { all, system } = compactionTargets(state, nowMs, this.clusterVersion(), this.bounds);
    if (all > state.compactRevision) this.proposeCompaction('compact', all);
    else if (system > state.compactRevisionOf(SYSTEM_KEYSPACE_RANGE))
      this.proposeCompaction('compact-programs', system);
  }

  /** `compact-programs` is the wire name of the command that compacts only the system keyspace. */
  private proposeCompaction(type: 'compact' | 'compact-programs', revision: Revision): void {
    this.compacting = true;
    this.propose(encodeCommand({ type, revision }), () => {
      this.compacting = false;
    });
  }
}
