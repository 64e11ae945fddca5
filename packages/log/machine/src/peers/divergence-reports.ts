/**
 * Notices that every member has diverged, as when apply() rejects commands at random and each replica is outvoted on another
 * one. A diverged replica sends no snapshot, so all would wait for a repair forever.
 *
 * A replica that awaits its repair says so on each tick. One that hears the same from all other members gives up, but only
 * after longer than a report counts: an old report then decides nothing, and the others have had time to hear its own.
 */
import type { LogHandle } from '@kvd/log-core';
import type { Identity, Incarnation } from '@kvd/paxos';
import type { Message } from '../wire.js';

export class DivergenceReports {
  /** The tick of each member's last report. */
  private readonly reports = new Map<Incarnation, number>();
  private ticks = 0;
  /** For how many ticks in a row all members have been diverged. */
  private hopelessTicks = 0;

  constructor(private readonly log: LogHandle) {}

  onReport({ incarnation }: Identity): void {
    this.reports.set(incarnation, this.ticks);
  }

  /** Returns true if no member can repair this replica. */
  tick(hasDiverged: boolean): boolean {
    const { cluster, identity, peers, options, toTicks } = this.log;
    this.ticks += 1;
    if (!hasDiverged || this.log.state.isReceivingSnapshot) {
      this.hopelessTicks = 0;
      return false;
    }
    const others = cluster.members.filter(
      ({ replicaId, role }) => role !== 'witness' && replicaId !== identity.replicaId,
    );
    for (const { replicaId } of others) peers.send<Message>(replicaId, { type: 'divergence-report' });
    const validTicks = toTicks(options.electionTimeoutMs);
    const haveAllDiverged = others.every(
      ({ incarnation }) =>
        this.ticks - (this.reports.get(incarnation) ?? Number.NEGATIVE_INFINITY) <= validTicks,
    );
    this.hopelessTicks = haveAllDiverged ? this.hopelessTicks + 1 : 0;
    return this.hopelessTicks > validTicks + 1;
  }
}
