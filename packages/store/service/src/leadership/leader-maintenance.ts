/**
 * The leader's background maintenance: it proposes commands that expire leases, advance cluster time while there are no
 * writes, and compact the history of keys (retention.ts).
 *
 * Cluster time is the clock by which leases and auth tokens expire. The leader stamps each batch of commands with the
 * time, and applying the batch advances the clock. Without batches, the clock stands still.
 *
 * The leader decides from its own view of the time and from a state that may lag. The state machine checks each lease
 * again when it applies the command, so no lease expires early.
 */
import { type ClusterMs, encodeCommand, EXPIRE_LEASES_MAX, type Revision } from '@kvd/store-protocol';
import type { KvStateMachine } from '../ports.js';
import {
  DEFAULT_HISTORY_BOUNDS,
  type HistoryBounds,
  SYSTEM_KEYSPACE_RANGE,
  compactionTargets,
} from './retention.js';

const EXPIRE_LEASES_EVERY_MS = 100;
const COMPACT_EVERY_MS = 1_000;
/**
 * While leases exist, cluster time is advanced at least this often. A new leader continues from the time of the last
 * batch. So in an idle cluster, each leader change would otherwise extend leases by all the time since that batch, and
 * clients would see their remaining TTL stand still.
 */
const ADVANCE_TIME_EVERY_MS = 1_000;
/** The interval at which cluster time is advanced for expiring tokens, which last for days. */
const ADVANCE_TOKEN_TIME_EVERY_MS = 60_000;

export class LeaderMaintenance {
  private sinceLeasesMs = 0;
  private sinceCompactMs = 0;
  // Each flag is true while a command of that kind is in flight. Only one of each kind is proposed at a time.
  private expiring = false;
  private advancingTime = false;
  private pendingCompactions = 0;

  constructor(
    private readonly state: KvStateMachine,
    private readonly tickMs: number,
    private readonly propose: (command: Uint8Array, done: () => void) => void,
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

  /** Proposes an otherwise empty batch, for its timestamp or so that expired results are deleted. */
  private advanceTime(nowMs: ClusterMs): void {
    if (this.advancingTime || !this.shouldAdvanceTime(nowMs)) return;
    this.advancingTime = true;
    this.propose(encodeCommand({ type: 'expire-leases', leases: [] }), () => {
      this.advancingTime = false;
    });
  }

  private shouldAdvanceTime(nowMs: ClusterMs): boolean {
    if (this.state.hasExpiredResults) return true;
    const { clusterMs, hasLeases, authState } = this.state;
    const sinceMs = nowMs - clusterMs;
    if (hasLeases && sinceMs >= ADVANCE_TIME_EVERY_MS) return true;
    const { nextExpiryMs } = authState;
    return nextExpiryMs !== null && (nowMs >= nextExpiryMs || sinceMs >= ADVANCE_TOKEN_TIME_EVERY_MS);
  }

  private compact(nowMs: ClusterMs): void {
    if (this.pendingCompactions > 0) return;
    const { state } = this;
    // `all` is the revision to compact all keys through. `system` is the same for kvd's own keys, below `kvd/`.
    const { all, system } = compactionTargets(state, nowMs, this.bounds);
    // A retention policy can advance `all` at every check, which must not keep the system keys above their size limit.
    if (system > Math.max(all, state.compactRevisionOf(SYSTEM_KEYSPACE_RANGE)))
      this.proposeCompaction('compact-programs', system);
    if (all > state.compactRevision) this.proposeCompaction('compact', all);
  }

  /** `compact-programs` is the wire name of the command that compacts only the system keyspace. */
  private proposeCompaction(type: 'compact' | 'compact-programs', revision: Revision): void {
    this.pendingCompactions += 1;
    this.propose(encodeCommand({ type, revision }), () => {
      this.pendingCompactions -= 1;
    });
  }
}
