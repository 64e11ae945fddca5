/**
 * The last progress report of every replica, and when each was last seen. From these a leader knows which replicas have
 * caught up, which are reachable, and which incarnations are alive. Everything is keyed by incarnation, because what a
 * lost disk once held implies nothing about the new one.
 */
import type { Identity, Incarnation, Slot } from '@kvd/paxos';
import type { ProgressReport } from '../wire/peer-codec.js';

interface ReportRecord {
  readonly identity: Identity;
  report: ProgressReport;
  atTick: number;
  /**
   * The catch-up target: the last slot that the leader knew to be chosen when it first heard of the reporting replica.
   * Null if we do not lead, or are not established.
   */
  target: Slot | null;
  /** True if the report may predate the replica's last restart. */
  isStale: boolean;
}

export class ReportTable {
  private readonly records = new Map<Incarnation, ReportRecord>();
  /** The tick at which an incarnation was last seen by any replica. */
  private readonly lastSeenTick = new Map<Incarnation, number>();
  private nowTick = 0;

  /** @param freshTicks how long a report stays valid */
  constructor(private readonly freshTicks: number) {}

  tick(): void {
    this.nowTick += 1;
    for (const [incarnation, { atTick }] of this.records)
      if (this.nowTick - atTick > 100 * this.freshTicks) this.records.delete(incarnation);
    for (const [incarnation, atTick] of this.lastSeenTick)
      if (this.nowTick - atTick > 100 * this.freshTicks) this.lastSeenTick.delete(incarnation);
  }

  record(identity: Identity, report: ProgressReport): void {
    const target = this.records.get(identity.incarnation)?.target ?? null;
    this.records.set(identity.incarnation, {
      identity,
      report,
      atTick: this.nowTick,
      target,
      isStale: false,
    });
    this.markSeen(identity);
    for (const other of report.hears) this.markSeen(other);
  }

  /**
   * Called for a new connection, which may follow a restart that found the state lost. The replica must report again
   * how far its durable data goes.
   */
  onConnected({ incarnation }: Identity): void {
    const record = this.records.get(incarnation);
    if (record !== undefined) record.isStale = true;
  }

  /** Records that this incarnation is alive. */
  markSeen({ incarnation }: Identity): void {
    this.lastSeenTick.set(incarnation, this.nowTick);
  }

  ticksSinceSeen({ incarnation }: Identity): number {
    return this.nowTick - (this.lastSeenTick.get(incarnation) ?? Number.NEGATIVE_INFINITY);
  }

  /** The replica's last report, if it is fresh and not from before a restart; else null. */
  freshReportOf(identity: Identity): ProgressReport | null {
    const record = this.records.get(identity.incarnation);
    if (!record || record.isStale || record.identity.replicaId !== identity.replicaId) return null;
    return this.nowTick - record.atTick <= this.freshTicks ? record.report : null;
  }

  /**
   * The slot through which the replica's disk holds everything. It does not decrease before a restart. Null if the
   * replica has not reported since then.
   */
  durableThrough({ incarnation }: Identity): Slot | null {
    const record = this.records.get(incarnation);
    return record === undefined || record.isStale ? null : record.report.durableThrough;
  }

  /**
   * Called while this replica is an established leader. Replicas that it hears of from now on must catch up to what it
   * knows.
   */
  setTargets(chosenThrough: Slot): void {
    for (const record of this.records.values()) record.target ??= chosenThrough;
  }

  /** Called when the leadership ends. */
  dropTargets(): void {
    for (const record of this.records.values()) record.target = null;
  }

  targetOf({ incarnation }: Identity): Slot | null {
    return this.records.get(incarnation)?.target ?? null;
  }
}
