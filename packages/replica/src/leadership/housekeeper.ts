/**
 * Proposes what a leader does by itself: it ends leases that are due, carries on the time while there are
 * leases and nobody writes, and compacts the history (retention.ts).
 *
 * It goes by its own idea of the time, and by a state that may lag. Applying checks both again, so no lease
 * ends early.
 */
import { type ClusterMs, encodeCommand, EXPIRE_LEASES_MAX, type Revision } from '@kvd/protocol';
import type { StateMachine } from '../ports.js';
import { HISTORY_BOUNDS, type HistoryBounds, OF_PROGRAMS, targetsAt } from './retention.js';

const LEASES_EVERY_MS = 100;
const COMPACT_EVERY_MS = 1_000;
/**
 * A new leader goes on from the time of the last batch. Without writes, each change of the leader would give
 * leases back all the time since then, and clients would see their remaining time stand still.
 */
const TELL_TIME_EVERY_MS = 1_000;
/** Time between two reports about tokens, which last for days. */
const TELL_TOKENS_EVERY_MS = 60_000;

export class Housekeeper {
  private sinceLeasesMs = 0;
  private sinceCompactMs = 0;
  private expiring = false;
  private tellingTime = false;
  private compacting = false;

  constructor(
    private readonly state: StateMachine,
    private readonly tickMs: number,
    private readonly propose: (command: Uint8Array, done: () => void) => void,
    /** The level of the cluster. */
    private readonly level: () => number,
    private readonly bounds: HistoryBounds = HISTORY_BOUNDS,
  ) {}

  /** Called on every tick of a leader. `nowMs` is the time that its next batch would carry. */
  tick(nowMs: ClusterMs): void {
    this.sinceLeasesMs += this.tickMs;
    this.sinceCompactMs += this.tickMs;
    if (this.sinceLeasesMs >= LEASES_EVERY_MS) {
      this.sinceLeasesMs = 0;
      this.expireLeases(nowMs);
      this.tellTime(nowMs);
    }
    if (this.sinceCompactMs >= COMPACT_EVERY_MS) {
      this.sinceCompactMs = 0;
      this.compact(nowMs);
    }
  }

  private expireLeases(nowMs: ClusterMs): void {
    if (this.expiring) return;
    // Time moves in whole ticks. A lease that was granted just before a tick has lived for up to one tick
    // less than counted.
    const leases = this.state.dueLeases(nowMs - this.tickMs, EXPIRE_LEASES_MAX);
    if (leases.length === 0) return;
    this.expiring = true;
    this.propose(encodeCommand({ type: 'expire-leases', leases }), () => {
      this.expiring = false;
    });
  }

  /** Proposes a batch only for the time that it carries. */
  private tellTime(nowMs: ClusterMs): void {
    if (this.tellingTime || !this.isTimeWanted(nowMs)) return;
    this.tellingTime = true;
    this.propose(encodeCommand({ type: 'expire-leases', leases: [] }), () => {
      this.tellingTime = false;
    });
  }

  private isTimeWanted(nowMs: ClusterMs): boolean {
    const { clusterMs, hasLeases, rights } = this.state;
    const sinceMs = nowMs - clusterMs;
    if (hasLeases && sinceMs >= TELL_TIME_EVERY_MS) return true;
    const { nextEndMs } = rights;
    return nextEndMs !== null && (nowMs >= nextEndMs || sinceMs >= TELL_TOKENS_EVERY_MS);
  }

  private compact(nowMs: ClusterMs): void {
    if (this.compacting) return;
    const { state } = this;
    const { all, programs } = targetsAt(state, nowMs, this.level(), this.bounds);
    if (all > state.compactRevision) this.proposeCompaction('compact', all);
    else if (programs > state.compactRevisionOf(OF_PROGRAMS))
      this.proposeCompaction('compact-programs', programs);
  }

  private proposeCompaction(type: 'compact' | 'compact-programs', revision: Revision): void {
    this.compacting = true;
    this.propose(encodeCommand({ type, revision }), () => {
      this.compacting = false;
    });
  }
}
