/**
 * The progress tracker: what this replica knows about the others, from the progress reports that they send once per
 * heartbeat interval. The leader uses it to decide on membership changes: which replicas are reachable, how much of the
 * log each has on disk, which have caught up, and which have lost their disks.
 *
 * An identity is a replica id plus an incarnation: the id of its data directory. A member that lost its disk returns
 * with a new incarnation, and is a non-member until the leader readmits it. A witness votes but keeps no state.
 */
import type {
  Configuration,
  ConfigurationAt,
  Identity,
  Member,
  PaxosNode,
  ReplicaId,
  Slot,
} from '@kvd/paxos';
import { faultToleranceOf, majorityOf, votersOf } from '@kvd/paxos';
import { isSlower, LeaderEligibility } from '../sites/leader-eligibility.js';
import type { ProgressReport } from '../wire/peer-messages.js';
import { ReportTable } from './reports.js';
import type { MembershipDependencies } from './dependencies.js';

/** A replica is keeping up if it has on disk what was chosen this many report intervals ago. */
const KEEP_UP_REPORTS = 5;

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
  readonly reports: ReportTable;
  readonly eligibility: LeaderEligibility;
  /** Ticks for which this replica has been an established leader: one that knows all that older ballots chose. */
  leadingTicks = 0;
  /** The last chosen slot at each of the last KEEP_UP_REPORTS report intervals, oldest first. */
  private recentlyChosen: Slot[] = [];

  constructor(private readonly deps: MembershipDependencies) {
    this.node = deps.node;
    this.reportTicks = deps.toTicks(deps.options.heartbeatMs);
    this.electionTicks = deps.toTicks(deps.options.electionTimeoutMs);
    // A report stays fresh for four report intervals.
    this.reports = new ReportTable(this.reportTicks * 4);
    this.eligibility = new LeaderEligibility(deps);
  }

  tick(): void {
    this.reports.tick();
    this.eligibility.tick();
    for (const { identity } of this.deps.neighbors.all) this.reports.markSeen(identity);
  }

  /** Called on every tick of an established leader. */
  tickAsLeader(reportIsDue: boolean): void {
    this.leadingTicks += 1;
    this.reports.setTargets(this.node.chosenThrough);
    if (reportIsDue)
      this.recentlyChosen = [...this.recentlyChosen.slice(1 - KEEP_UP_REPORTS), this.node.chosenThrough];
  }

  /** Is the leadership so new that some replicas may not have connected and reported yet? */
  get isNewLeader(): boolean {
    return this.leadingTicks < 2 * this.electionTicks;
  }

  onLeadershipEnded(): void {
    this.leadingTicks = 0;
    this.recentlyChosen = [];
    this.reports.dropTargets();
  }

  /** The latest configuration. Must only be read on a replica that has one. */
  get latest(): ConfigurationAt {
    const { latest } = this.node.configurations;
    if (!latest) throw new Error('cannot read the members: no configuration is known yet');
    return latest;
  }

  get selfId(): ReplicaId {
    return this.deps.identity.replicaId;
  }

  /** The configurations that govern the slots from the next one on, ascending. */
  get configurations(): readonly Configuration[] {
    return this.node.configurations.from(this.node.chosenThrough + 1);
  }

  private isSelf({ incarnation }: Identity): boolean {
    return incarnation === this.deps.identity.incarnation;
  }

  /** Is the replica connected, and does it report? */
  isReachable(identity: Identity): boolean {
    return this.isSelf(identity) || this.reportOf(identity) !== null;
  }

  /** The replica's latest report, or null if it is not connected, or does not report. */
  reportOf(identity: Identity): Pick<ProgressReport, 'durableThrough' | 'witness'> | null {
    if (this.isSelf(identity)) return { durableThrough: this.deps.durableThrough(), witness: false };
    return this.isConnected(identity) ? this.reports.freshReportOf(identity) : null;
  }

  /** Why the replica cannot vote now, or '' if it can. */
  whyCannotVote(identity: Identity): string {
    if (!this.isReachable(identity)) {
      const isReplaced = this.deps.ports.transport.isReplaced?.(identity.replicaId);
      return `cannot be reached${isReplaced ? ': another cluster answered at its address, and its log says why' : ''}`;
    }
    // A peer that cannot write its log reports null as its write latency (`slowMs`).
    const isWritable = this.isSelf(identity)
      ? this.deps.logDriver.isWritable && !this.deps.isDiskFull()
      : this.reports.freshReportOf(identity)?.slowMs !== null;
    return isWritable ? '' : 'cannot vote: its log is not writable';
  }

  /** Is the replica connected? It may not have reported yet. */
  isConnected(identity: Identity): boolean {
    return this.isSelf(identity) || this.deps.neighbors.find(identity) !== undefined;
  }

  /** The slot through which the replica has every chosen value on disk, or null if it has not reported. */
  durableThrough(identity: Identity): Slot | null {
    return this.isSelf(identity) ? this.deps.durableThrough() : this.reports.durableThrough(identity);
  }

  /** The slot through which a majority and a phase-2 quorum of each configuration have reported the log on disk. */
  get quorumDurableThrough(): Slot {
    const bounds = this.configurations.map((configuration) => {
      const slots = votersOf(configuration).map((voter) => this.durableThrough(voter) ?? 0);
      const quorum = Math.max(majorityOf(slots.length), faultToleranceOf(configuration).acceptQuorum);
      return slots.sort((a, b) => b - a)[quorum - 1] ?? 0;
    });
    return bounds.length === 0 ? 0 : Math.min(...bounds);
  }

  /**
   * Why the replica has not caught up, or '' if it has. It must have on disk what was chosen when this leader first
   * heard from it (`target`), and also what was chosen KEEP_UP_REPORTS report intervals ago.
   */
  whyBehind(identity: Identity): string {
    if (this.isSelf(identity)) return '';
    const durable = this.reports.freshReportOf(identity)?.durableThrough;
    const target = this.reports.targetOf(identity);
    if (durable === undefined || target === null) return 'it has not reported yet';
    if (durable >= Math.max(target, this.recentlyChosen[0] ?? this.node.chosenThrough)) return '';
    // A cluster that was recovered after a disaster starts at a high slot number, so a count would mislead here.
    if (durable === 0) return 'it is catching up, and has no data yet';
    const behind = this.node.chosenThrough - durable;
    return `it is catching up, ${behind} ${behind === 1 ? 'slot' : 'slots'} behind`;
  }

  /**
   * The best target for a leadership transfer: a voter at the most preferred site that has caught up and is not slower
   * than the others, and otherwise the reachable voter with the most on disk. Null if there is none. Witnesses are
   * excluded, because a replica without a state cannot lead.
   */
  get successor(): ReplicaId | null {
    const { sites } = this.deps;
    const voters = (this.node.configurations.latest?.configuration.members ?? []).filter(
      (member) => member.role === 'voter' && !this.isSelf(member) && this.whyCannotVote(member) === '',
    );
    const latencyOf = (member: Member): number => this.reports.freshReportOf(member)?.slowMs ?? 0;
    const ready = voters.filter(
      (member) => this.eligibility.canLead(member) && this.whyBehind(member) === '',
    );
    const fastestMs = Math.min(...ready.map(latencyOf));
    const fast = ready.filter((member) => !isSlower(latencyOf(member), fastestMs));
    const durableOf = (member: Member): Slot => this.durableThrough(member) ?? 0;
    const byProgress = (a: Member, b: Member): number => durableOf(b) - durableOf(a);
    const [best] =
      sites.preferredSites.length > 0 && fast.length > 0
        ? fast.sort((a, b) => sites.rankOf(a) - sites.rankOf(b) || byProgress(a, b))
        : voters.sort(byProgress);
    return best?.replicaId ?? null;
  }

  /** Returns null if the replica has not reported yet. */
  isWitness(identity: Identity): boolean | null {
    return this.isSelf(identity) ? false : (this.reports.freshReportOf(identity)?.witness ?? null);
  }

  nonMembersWithId(id: ReplicaId): NonMember[] {
    return this.deps.neighbors
      .nonMembers(this.node.configurations.latest?.configuration)
      .filter(({ identity }) => identity.replicaId === id)
      .map(({ identity, address }) => ({
        identity,
        address,
        witness: this.isWitness(identity),
      }));
  }

  /**
   * Why `nonMember` cannot be readmitted as `member` after the loss of its disk, or '' if it can. If the member's
   * listed incarnation was seen recently, no disk was lost: `nonMember` is a second process with the same id, or an old
   * disk running alongside its replacement.
   */
  whyNotReadmitted(member: Member, nonMember: NonMember): string {
    if (this.reports.ticksSinceSeen(member) < 2 * this.electionTicks)
      return `incarnation ${member.incarnation}, which the configuration lists, is still responding`;
    if (nonMember.witness === null) return '';
    if (nonMember.witness !== (member.role === 'witness' || member.promoteTo === 'witness'))
      return nonMember.witness ? 'it was formatted as a witness' : 'it was not formatted as a witness';
    return '';
  }

  /** Why it is too early to decide whether the non-member is readmitted, or '' if it can be decided. */
  whyReadmissionMustWait({ witness }: NonMember): string {
    if (witness === null) return 'it has not reported yet';
    // A new leader may not have heard from the listed incarnation yet.
    if (this.isNewLeader) return 'the leader was only just elected';
    return '';
  }
}
