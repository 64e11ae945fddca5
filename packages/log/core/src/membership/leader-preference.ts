/**
 * Leader preference: keeps the leader at the best available site (docs/internals/SITES.md). It has two means:
 *
 * - In an election, a voter campaigns later if a voter at a better site may be about to.
 * - A leader transfers leadership to a voter at a better site that has been healthy for the hold-down time.
 *
 * Rule: the preference only decides who starts phase 1, and when.
 * Why safe: Paxos allows any voter to start phase 1 at any time. No acceptor looks at the preference, and no quorum
 *   depends on it. Replicas that disagree about it can at worst cause an unnecessary election.
 * Why live: the delay is bounded, so any voter is still elected if the preferred ones are not.
 *
 * A leader that an operator chose with `move-leader` is *pinned*: it stays until it loses leadership for another reason,
 * or the preference is set again.
 */
import type { Identity, Incarnation, Member, ReplicaId } from '@kvd/paxos';
import type { MembershipDependencies } from './dependencies.js';
import type { ProgressTracker } from './progress-tracker.js';
import { HoldDown, LEADER_HOLD_DOWN_MS } from '../sites/hold-down.js';
import { isSlower, reachesQuorums } from '../sites/leader-eligibility.js';

/** An announced manual transfer pins the receiver if it becomes leader within this many election timeouts. */
const MANUAL_TRANSFER_ELECTIONS = 5;

export class LeaderPreference {
  private isPinnedHere = false;
  private readonly holdDown: HoldDown;
  private ticks = 0;
  /** Until this tick, becoming leader is the result of an operator's `move-leader`. */
  private manualTransferUntilTick = 0;
  /** The last member that was known to lead. */
  private lastLeader: Member | undefined;
  /** The voter to which this replica has transferred leadership because of the preference, until a leader is known. */
  private transferTarget: Member | null = null;
  /** On the leader: since when each voter has been healthy without interruption. */
  private readonly healthySinceMs = new Map<Incarnation, number>();

  constructor(
    private readonly deps: MembershipDependencies,
    private readonly progress: ProgressTracker,
  ) {
    this.holdDown = new HoldDown(deps.options.leaderHoldDownMs ?? LEADER_HOLD_DOWN_MS);
  }

  /** True if this replica leads against the preference, because an operator moved leadership here. */
  get isPinned(): boolean {
    return this.isPinnedHere && this.deps.sites.rankOf(this.deps.identity) > 0;
  }

  /** True if this replica is a voter at a better site than the leader's. */
  get isPreferredToLeader(): boolean {
    const { sites, identity } = this.deps;
    const { lastLeader } = this;
    if (lastLeader === undefined || sites.rankOf(identity) >= sites.rankOf(lastLeader)) return false;
    return this.voters.some(({ incarnation }) => incarnation === identity.incarnation);
  }

  /**
   * By how many ticks this replica should postpone its campaign, to let a better voter go first. If the last leader
   * went silent without closing its connection, its whole site may be gone, so nobody waits for that site.
   */
  get campaignDelayTicks(): number {
    const { sites, neighbors } = this.deps;
    if (sites.preferredSites.length === 0) return 0;
    const { lastLeader } = this;
    const silentSite =
      lastLeader !== undefined && neighbors.find(lastLeader) ? sites.siteOf(lastLeader) : null;
    const hasBetterCandidate = this.voters.some(
      (voter) =>
        neighbors.find(voter) !== undefined &&
        sites.siteOf(voter) !== silentSite &&
        this.wouldLeadBetter(voter),
    );
    return hasBetterCandidate ? this.progress.electionTicks : 0;
  }

  /** Compares another voter with this replica. Their sites decide only if both would serve equally well. */
  private wouldLeadBetter(voter: Member): boolean {
    const { sites, identity } = this.deps;
    const { eligibility } = this.progress;
    const ownMs = sites.syncMsOf(identity.replicaId);
    const voterMs = sites.syncMsOf(voter.replicaId);
    if (!eligibility.canLead(voter)) return false;
    if (!eligibility.canLead(identity) || isSlower(ownMs, voterMs)) return true;
    return !isSlower(voterMs, ownMs) && sites.rankOf(voter) < sites.rankOf(identity);
  }

  /** `mayTransfer` is false while a membership change is in progress. */
  tick(mayTransfer: boolean): void {
    const { node, sites } = this.deps;
    this.ticks += 1;
    this.observeLeader();
    if (!node.isEstablished) return this.healthySinceMs.clear();
    if (this.ticks < this.manualTransferUntilTick) this.pin();
    if (!sites.isInUse || this.ticks % this.progress.reportTicks !== 0) return;
    this.updateHealth();
    if (mayTransfer && !this.isPinned) this.transferToBetterSite();
  }

  /** Called before an operator's `move-leader` is carried out, so that the successor does not undo it. */
  announceManualTransfer(successor: ReplicaId): void {
    const { sites, traffic } = this.deps;
    if (sites.preferredSites.length > 0) traffic.send(successor, { type: 'manual-transfer' });
  }

  onManualTransfer(): void {
    this.manualTransferUntilTick = this.ticks + MANUAL_TRANSFER_ELECTIONS * this.progress.electionTicks;
  }

  /** Keeps leadership here, because an operator asked for that. */
  pin(): void {
    const wasPinned = this.isPinned;
    this.isPinnedHere = true;
    this.manualTransferUntilTick = 0;
    if (this.isPinned && !wasPinned)
      this.deps.tracer.event('info', 'leader-pinned', { site: this.deps.sites.ownSite });
  }

  /** Called on the leader when an operator sets the preference. It then applies without further delay. */
  onPreferenceSet(): void {
    this.unpin('the leader preference was set');
    this.holdDown.reset();
  }

  private unpin(reason: string): void {
    if (this.isPinned) this.deps.tracer.event('info', 'leader-unpinned', { reason });
    this.isPinnedHere = false;
  }

  private get nowMs(): number {
    return this.ticks * this.deps.options.tickMs;
  }

  /** The members that could lead. */
  private get voters(): readonly Member[] {
    const members = this.deps.node.configurations.latest?.configuration.members ?? [];
    return members.filter(({ role }) => role === 'voter');
  }

  /** Every replica counts the failures of sites, because any of them may be the next leader. */
  private observeLeader(): void {
    const { node, sites, identity } = this.deps;
    const { lastLeader, transferTarget } = this;
    if (node.leader === 0 || (node.leader === lastLeader?.replicaId && transferTarget === null)) return;
    const leader = this.voters.find(({ replicaId }) => replicaId === node.leader);
    if (leader === undefined) return;
    this.lastLeader = leader;
    this.transferTarget = null;
    if (leader.replicaId !== identity.replicaId) this.unpin(`replica ${leader.replicaId} became the leader`);
    const expected = transferTarget ?? lastLeader;
    if (expected === undefined || sites.rankOf(leader) <= sites.rankOf(expected)) return;
    if (transferTarget !== null)
      this.deps.tracer.event('warn', 'leader-hand-over-failed', {
        to: expected.replicaId,
        leader: leader.replicaId,
      });
    if (!this.hasCrashedAlone(expected)) this.holdDown.recordFailure(sites.siteOf(expected), this.nowMs);
  }

  /** True if the member's process is gone while its site is still there. That is not held against the site. */
  private hasCrashedAlone(member: Identity): boolean {
    const { sites } = this.deps;
    const site = sites.siteOf(member);
    return (
      !this.progress.isConnected(member) &&
      this.voters.some((voter) => sites.siteOf(voter) === site && this.progress.isConnected(voter))
    );
  }

  private updateHealth(): void {
    const healthy = this.voters
      .filter((voter) => this.isHealthy(voter))
      .map(({ incarnation }) => incarnation);
    for (const incarnation of this.healthySinceMs.keys())
      if (!healthy.includes(incarnation)) this.healthySinceMs.delete(incarnation);
    for (const incarnation of healthy)
      if (!this.healthySinceMs.has(incarnation)) this.healthySinceMs.set(incarnation, this.nowMs);
  }

  /**
   * A healthy voter reports regularly, can write and serve, is connected to a quorum of each phase, and is not
   * slower than this leader.
   */
  private isHealthy(voter: Member): boolean {
    const report = this.progress.reports.freshReportOf(voter);
    if (report === null || report.slowMs === null || !this.progress.isConnected(voter)) return false;
    return (
      reachesQuorums(this.progress.latest.configuration, voter, report.hears) &&
      this.progress.eligibility.canLead(voter) &&
      !isSlower(report.slowMs, this.deps.slowMs())
    );
  }

  private transferToBetterSite(): void {
    const { sites, identity, tracer, node } = this.deps;
    const ownRank = sites.rankOf(identity);
    const [target] = this.voters
      .filter((voter) => sites.rankOf(voter) < ownRank && this.mayTakeOver(voter))
      .sort((a, b) => sites.rankOf(a) - sites.rankOf(b));
    if (target === undefined) return;
    tracer.event('info', 'leader-preferred', { to: target.replicaId, site: sites.siteOf(target) });
    this.transferTarget = target;
    node.step({ type: 'transfer', to: target.replicaId });
  }

  private mayTakeOver(voter: Member): boolean {
    const healthySinceMs = this.healthySinceMs.get(voter.incarnation);
    if (healthySinceMs === undefined || this.progress.whyBehind(voter) !== '') return false;
    // If the preference was just set in an idle cluster, storing it is the voter's only recent write to be judged by.
    if ((this.progress.durableThrough(voter) ?? 0) < this.progress.latest.slot) return false;
    return this.nowMs - healthySinceMs >= this.holdDown.durationMs(this.deps.sites.siteOf(voter), this.nowMs);
  }
}
