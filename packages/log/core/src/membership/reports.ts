/**
 * The last progress report of every replica, and when each replica was last seen. A report is a periodic message that
 * says how much of the log the sender has on disk and which peers it is connected to (`hears`). From these a leader
 * knows which replicas are alive and which have caught up.
 *
 * Everything is keyed by incarnation (the id of a replica's data directory), because what a lost disk once held implies
 * nothing about its replacement.
 */
import type { Identity, Incarnation, Slot } from '@kvd/paxos';
import type { ProgressReport } from '../wire/peer-messages.js';

interface ReportRecord {
  readonly identity: Identity;
  report: ProgressReport;
  atTick: number;
  /**
   * The slot that the replica must reach to count as caught up: the last chosen slot when this leader first heard from
   * it. Null until this replica is an established leader: one that knows all that older ballots chose.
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
    // Forget incarnations that have long been silent, so that the maps do not grow forever.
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

  /** Called when a replica connects. It may have restarted and lost its state, so its last report no longer counts. */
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

  /** Called on an established leader. Gives every replica that has no catch-up target yet this one. */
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
