/**
 * The last report of every replica, and when each was last seen. From these a leader knows which replicas have caught
 * up, which are reachable, and which incarnations are alive. Everything is keyed by incarnation, because what a lost
 * disk once held implies nothing about the new one.
 */
import type { Identity, Incarnation, Slot } from '@kvd/paxos';
import type { Report } from '../wire/peer-codec.js';

interface ReportRecord {
  readonly identity: Identity;
  report: Report;
  atTick: number;
  /**
   * The catch-up target: the last slot that the leader knew to be chosen when it first heard of the reporting replica.
   * Null if we do not lead, or are not established.
   */
  target: Slot | null;
  /** True if the report may predate the replica's last restart. */
  isOld: boolean;
}

export class Reports {
  private readonly heard = new Map<Incarnation, ReportRecord>();
  /** The tick at which an incarnation was last seen by any replica. */
  private readonly seen = new Map<Incarnation, number>();
  private nowTick = 0;

  /** @param freshTicks how long a report stays valid */
  constructor(private readonly freshTicks: number) {}

  tick(): void {
    this.nowTick += 1;
    for (const [incarnation, { atTick }] of this.heard)
      if (this.nowTick - atTick > 100 * this.freshTicks) this.heard.delete(incarnation);
    for (const [incarnation, atTick] of this.seen)
      if (this.nowTick - atTick > 100 * this.freshTicks) this.seen.delete(incarnation);
  }

  on(identity: Identity, report: Report): void {
    const target = this.heard.get(identity.incarnation)?.target ?? null;
    this.heard.set(identity.incarnation, { identity, report, atTick: this.nowTick, target, isOld: false });
    this.sees(identity);
    for (const other of report.hears) this.sees(other);
  }

  /**
   * Called for a new connection, which may follow a restart that found the state lost. The replica must report again
   * how far its durable data goes.
   */
  onConnected({ incarnation }: Identity): void {
    const heard = this.heard.get(incarnation);
    if (heard !== undefined) heard.isOld = true;
  }

  /** Records that this incarnation is alive. */
  sees({ incarnation }: Identity): void {
    this.seen.set(incarnation, this.nowTick);
  }

  ticksSinceSeen({ incarnation }: Identity): number {
    return this.nowTick - (this.seen.get(incarnation) ?? Number.NEGATIVE_INFINITY);
  }

  /** The replica's last report, if it is fresh and not from before a restart; else null. */
  of(identity: Identity): Report | null {
    const heard = this.heard.get(identity.incarnation);
    if (!heard || heard.isOld || heard.identity.replicaId !== identity.replicaId) return null;
    return this.nowTick - heard.atTick <= this.freshTicks ? heard.report : null;
  }

  /**
   * The slot through which the replica's disk holds everything. It does not decrease before a restart. Null if the
   * replica has not reported since then.
   */
  durableThrough({ incarnation }: Identity): Slot | null {
    const heard = this.heard.get(incarnation);
    return heard === undefined || heard.isOld ? null : heard.report.durableThrough;
  }

  /**
   * Called while this replica is an established leader. Replicas that it hears of from now on must catch up to what it
   * knows.
   */
  setTargets(chosenThrough: Slot): void {
    for (const heard of this.heard.values()) heard.target ??= chosenThrough;
  }

  /** Called when the leadership ends. */
  dropTargets(): void {
    for (const heard of this.heard.values()) heard.target = null;
  }

  target({ incarnation }: Identity): Slot | null {
    return this.heard.get(incarnation)?.target ?? null;
  }
}
