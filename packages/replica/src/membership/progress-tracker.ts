/**
 * The progress tracker: what this replica knows about the others. It tracks which are reachable, how far each one's
 * durable data goes, which have caught up, and which have lost their disks.
 */
import type {
  Configuration,
  ConfigurationAt,
  Identity,
  Incarnation,
  Member,
  PaxosNode,
  ReplicaId,
  Slot,
} from '@kvd/paxos';
import type { ReplicaContext } from '../replica-context.js';
import type { ReplicaFailure } from '../api.js';
import type { Pending } from '../requests/pending.js';
import type { Report } from '../wire/peer-codec.js';

/** A replica is keeping up if it holds what was chosen this many reports ago. */
const REPORTS_BACK = 5;

/** The parts of the replica that membership depends on. */
export interface MembershipHost extends ReplicaContext {
  /** Through this slot the replica has every chosen value on its disk. */
  readonly keeper: { readonly durableThrough: Slot };
  /** Retries a request, here or at the next leader. */
  readonly requests: { retry(pending: Pending, why: string): void };
  readonly loop: { onFailure(failure: ReplicaFailure): void };
}

/** A connected replica that the configuration does not list, or lists with another incarnation. */
export interface NonMember {
  readonly identity: Identity;
  readonly address: string;
  /** Whether the replica is a witness; null if it has not reported yet. */
  readonly witness: boolean | null;
}

export class ProgressTracker {
  /** Ticks between two reports. */
  readonly reportTicks: number;
  readonly electionTicks: number;
  private readonly node: PaxosNode;
  readonly reports: Reports;
  /** Ticks for which this replica has been an established leader. */
  ledTicks = 0;
  /** chosenThrough at the last few reports. */
  private recentlyChosen: Slot[] = [];

  constructor(private readonly host: MembershipHost) {
    this.node = host.node;
    this.reportTicks = host.ticks(host.options.heartbeatMs);
    this.electionTicks = host.ticks(host.options.electionTimeoutMs);
    this.reports = new Reports(this.reportTicks * 4);
  }

  tick(): void {
    this.reports.tick();
    for (const { identity } of this.host.neighbours.all) this.reports.sees(identity);
  }

  /** Called on every tick of an established leader. */
  lead(reportIsDue: boolean): void {
    this.ledTicks += 1;
    this.reports.setTargets(this.node.chosenThrough);
    if (reportIsDue)
      this.recentlyChosen = [...this.recentlyChosen.slice(1 - REPORTS_BACK), this.node.chosenThrough];
  }

  /** Is the leadership so new that some replicas may not have connected and reported yet? */
  get hasJustBegun(): boolean {
    return this.ledTicks < 2 * this.electionTicks;
  }

  retire(): void {
    this.ledTicks = 0;
    this.recentlyChosen = [];
    this.reports.dropTargets();
  }

  /** The latest configuration. Must only be read on a replica that has one. */
  get latest(): ConfigurationAt {
    const { latest } = this.node.history;
    if (!latest) throw new Error('asked about members before there are any');
    return latest;
  }

  get self(): ReplicaId {
    return this.host.identity.replicaId;
  }

  /** The configurations that govern the slots from the next one on, ascending. */
  get configurations(): readonly Configuration[] {
    return this.node.history.from(this.node.chosenThrough + 1);
  }

  private isSelf({ incarnation }: Identity): boolean {
    return incarnation === this.host.identity.incarnation;
  }

  /** Is the replica connected, and does it report? */
  isReachable(identity: Identity): boolean {
    return this.isSelf(identity) || (this.isConnected(identity) && this.reports.of(identity) !== null);
  }

  /** Why the replica cannot vote now, or '' if it can. */
  whyMute(identity: Identity): string {
    if (!this.isReachable(identity)) {
      const isReplaced = this.host.ports.transport.isReplaced?.(identity.replicaId);
      return `cannot be reached${isReplaced ? ': another cluster answered at its address, and its log says why' : ''}`;
    }
    const takesWrites = this.isSelf(identity)
      ? this.host.driver.takesWrites && !this.host.isDiskFull
      : this.reports.of(identity)?.slowMs !== null;
    return takesWrites ? '' : 'cannot vote: its log takes no writes';
  }

  /** Is the replica connected? It may not have reported yet. */
  isConnected(identity: Identity): boolean {
    return this.isSelf(identity) || this.host.neighbours.with(identity) !== undefined;
  }

  durableThrough(identity: Identity): Slot | null {
    return this.isSelf(identity) ? this.host.keeper.durableThrough : this.reports.durableThrough(identity);
  }

  /**
   * Why the replica has not caught up, or '' if it has. It must hold what was chosen when this leader first heard of
   * it, and must have kept up since.
   */
  whyBehind(identity: Identity): string {
    if (this.isSelf(identity)) return '';
    const durable = this.reports.of(identity)?.durableThrough;
    const target = this.reports.target(identity);
    if (durable === undefined || target === null) return 'it has not reported yet';
    if (durable >= Math.max(target, this.recentlyChosen[0] ?? this.node.chosenThrough)) return '';
    // The slots of a recovered cluster start at a high number, so a slot count would be misleading.
    if (durable === 0) return 'it catches up, and has no data yet';
    const behind = this.node.chosenThrough - durable;
    return `it catches up, ${behind} ${behind === 1 ? 'slot' : 'slots'} behind`;
  }

  /**
   * The best target for a leadership transfer: the voter with the most state on disk. A replica without a state could
   * not lead.
   */
  get successor(): ReplicaId | null {
    let best: ReplicaId | null = null;
    let furthest: Slot = -1;
    for (const member of this.node.history.latest?.configuration.members ?? []) {
      if (member.role !== 'voter' || this.isSelf(member) || this.whyMute(member) !== '') continue;
      const durable = this.durableThrough(member) ?? 0;
      if (durable <= furthest) continue;
      [best, furthest] = [member.replicaId, durable];
    }
    return best;
  }

  /** Returns null if the replica has not reported yet. */
  isWitness(identity: Identity): boolean | null {
    return this.isSelf(identity) ? false : (this.reports.of(identity)?.witness ?? null);
  }

  strangersOf(id: ReplicaId): NonMember[] {
    return this.host.neighbours
      .strangers(this.node.history.latest?.configuration)
      .filter(({ identity }) => identity.replicaId === id)
      .map(({ identity, address }) => ({
        identity,
        address,
        witness: this.isWitness(identity),
      }));
  }

  /**
   * Why this replica cannot be taken for the member after the loss of its disk, or '' if it can. It may be a second
   * process with the same id, or an old disk running alongside its replacement.
   */
  whyNotReadmitted(member: Member, nonMember: NonMember): string {
    if (this.reports.ticksSinceSeen(member) < 2 * this.electionTicks)
      return `incarnation ${member.incarnation}, which the configuration names, still answers`;
    if (nonMember.witness === null) return '';
    if (nonMember.witness !== (member.role === 'witness' || member.promoteTo === 'witness'))
      return nonMember.witness ? 'it was formatted as a witness' : 'it was not formatted as a witness';
    return '';
  }

  /** Why it is too early to decide whether the non-member is readmitted, or '' if it can be decided. */
  whyNotYet({ witness }: NonMember): string {
    if (witness === null) return 'it has not reported yet';
    // A new leader may not have heard from the listed incarnation yet.
    if (this.hasJustBegun) return 'the leader was only just elected';
    return '';
  }
}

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

/**
 * The last report of every replica, and when each was last seen. From these a leader knows which replicas have caught
 * up, which are reachable, and which incarnations are alive. Everything is keyed by incarnation, because what a lost
 * disk once held implies nothing about the new one.
 */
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
