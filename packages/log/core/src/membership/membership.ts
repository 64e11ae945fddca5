/**
 * Cluster membership and membership changes (MEMBERSHIP.md). Every replica sends a report of its progress and health
 * about once per heartbeat. The leader executes requested changes, promotes learners that have caught up, and tells
 * removed replicas to stop ("dismisses" them). It also readmits a member that lost its disk: the member returns with a
 * new incarnation (the id of its data directory), which must replace the old one in the configuration.
 *
 * The leader makes one change at a time. A change is a new configuration (member list) in the log. It goes through
 * three stages:
 *
 * 1. Proposed in a slot, say 100.
 * 2. In force `alpha` slots later: with an `alpha` of 256, its voters choose the slots from 356 on.
 * 3. Done when a phase 1 (election) quorum of those voters has all slots through 355 on disk.
 *
 * A witness is a member that votes but keeps no state. A leader acts only once it is established: it knows
 * everything that was chosen under older ballots.
 *
 * This file decides when a change is advisable. The Paxos core ensures that changes are safe at any time (safety rule
 * S11 of PROTOCOL.md: the voters of a slot are known before anything is proposed in it).
 */
import {
  type ChosenEntry,
  clusterVersionOf,
  compareBallots,
  type Configuration,
  type ConfigurationAt,
  type Identity,
  type Incarnation,
  isPhase1Quorum,
  isPhase2Quorum,
  type Member,
  memberOf,
  nextConfiguration,
  type PaxosNode,
  type ReplicaId,
  sameConfiguration,
  type Slot,
  votersOf,
  whyInvalid,
  withMember,
  withPlacement,
  withPromotion,
  ZERO_BALLOT,
} from '@kvd/paxos';
import { CLUSTER_VERSION_MIN, isBelowMinimum, type MemberChange, type MembersQuery } from '@kvd/protocol';
import type { MessageOf, ProgressReport } from '../wire/peer-messages.js';
import type { PendingRequest } from '../requests/pending-request.js';
import { readmitted, type ChangePlan, planChange } from './change-planner.js';
import { LeadershipTransfer } from './leadership-transfer.js';
import { LeaderPreference } from './leader-preference.js';
import { planFinalization, planLeaderPreference } from './settings-planner.js';
import { WitnessGuard } from './witness-guard.js';
import { referralFor, referralIn } from './referrals.js';
import { ProgressTracker } from './progress-tracker.js';
import { buildMembersReport } from './members-report.js';
import type { Tracer } from '../tracer.js';
import type { MembershipDependencies } from './dependencies.js';

/** The target of a leadership transfer may take this fraction of the request's timeout to catch up. */
const TRANSFER_CATCH_UP_FRACTION = 0.6;
/** A removed replica is expected to stop within this many report intervals. */
const LEAVING_REPORTS = 20;
/** An automatic change that has to wait is logged once per this many reports. */
const LOG_WAIT_EVERY_REPORTS = 50;
/** One report in this many is broadcast to all replicas, if anything was written since the last broadcast. */
const BROADCAST_EVERY = 10;

/** In place of a replica id: a reason for waiting that concerns no particular member. */
const NO_MEMBER: ReplicaId = 0;

/** A change that a client has requested, and that waits for its turn on the leader. */
interface RequestedChange {
  readonly pending: PendingRequest;
  readonly query: MembersQuery;
  /** When it was queued. */
  readonly atTick: number;
}

export class MembershipManager {
  readonly progress: ProgressTracker;
  readonly preference: LeaderPreference;
  readonly witnessGuard: WitnessGuard;
  private readonly transfer: LeadershipTransfer;
  private ticks = 0;
  /** The configuration that this leader has proposed, until its slot is applied. */
  private proposed: {
    readonly slot: Slot;
    readonly configuration: Configuration;
    /** Null for an automatic change. */
    readonly request: PendingRequest | null;
  } | null = null;
  /** The slot of the latest configuration whose change is known to be complete. */
  private doneSlot: Slot = 0;
  /** The incarnations that any configuration has listed since this process started. */
  private readonly pastAndPresentMembers = new Set<string>();
  /** The last tick at which a change was still in progress. */
  private lastChangingTick = 0;
  /** The requested changes that wait to be executed, oldest first. */
  private requestedChanges: RequestedChange[] = [];
  /**
   * The last heartbeat round that a quorum had confirmed at the previous check. Removed replicas are dismissed only
   * after a newer round is confirmed, which shows that this replica still leads.
   */
  private lastCheckedRound = 0;
  /** For each member, why an automatic change has to wait. */
  private waitReasons = new Map<ReplicaId, string>();
  private ticksSinceReport = 0;
  /** Until this tick, reports are broadcast instead of going only to the leader. */
  private broadcastUntilTick = 0;
  /** The reports sent since the last broadcast. */
  private reportsSinceBroadcast = 0;
  /** The number of our last synced log write when a report was last broadcast. */
  private writeNumberAtLastBroadcast = 0;

  /** True if this replica, in its current incarnation, has ever been a member. */
  private wasEverMember: boolean;
  private readonly node: PaxosNode;
  private readonly tracer: Tracer;

  constructor(private readonly deps: MembershipDependencies) {
    this.node = deps.node;
    this.tracer = deps.tracer;
    this.progress = new ProgressTracker(deps);
    this.preference = new LeaderPreference(deps, this.progress);
    this.witnessGuard = new WitnessGuard(this.node, this.progress);
    this.transfer = new LeadershipTransfer(deps);
    // Only members are asked for promises, so a promise on disk proves that this replica was a member.
    const { promised } = deps.ports.log.recovered;
    this.wasEverMember =
      this.node.configurations.listsMember(deps.identity) || compareBallots(promised, ZERO_BALLOT) > 0;
  }

  /**
   * Every voter other than a witness has the log through this slot on disk.
   * In a cluster with a witness, no log is truncated above it (rule W1 of MEMBERSHIP.md).
   */
  get heldThrough(): Slot {
    return this.witnessGuard.heldThrough;
  }

  /** True if writes should pause briefly, so that a new voter can catch up (rule W3 of MEMBERSHIP.md). */
  get wantsProposalPause(): boolean {
    return this.witnessGuard.wantsProposalPause;
  }

  tick(): void {
    const { node, identity } = this.deps;
    this.ticks += 1;
    this.witnessGuard.tick();
    this.wasEverMember ||= node.configurations.all.some(({ configuration }) =>
      memberOf(configuration, identity),
    );
    this.progress.tick();
    for (const { incarnation } of node.configurations.latest?.configuration.members ?? [])
      this.pastAndPresentMembers.add(incarnation);
    if (!this.isDone) this.lastChangingTick = this.ticks;
    this.transfer.tick();
    this.tickAsLeader();
    this.preference.tick(this.isDone && this.proposed === null && this.requestedChanges.length === 0);
    this.ticksSinceReport += 1;
    if (this.ticksSinceReport > this.progress.reportTicks) this.sendReport();
  }

  /**
   * Called when a heartbeat or its response is sent. A report that is due is sent along with it, so that it does not
   * cause a separate process wakeup.
   */
  onHeartbeat(): void {
    if (this.ticksSinceReport >= this.progress.reportTicks - 1) this.sendReport();
  }

  onReport(from: Identity, report: ProgressReport): void {
    const { reports } = this.progress;
    reports.record(from, report);
    // `heldThrough` is the slot through which every voter other than a witness has the log on disk. Only an established
    // leader reports it above 0. What it saw on those disks is still there, whichever replica leads now.
    this.witnessGuard.mergeBound({ through: report.heldThrough, slot: report.heldSlot });
    if (this.node.isEstablished) reports.setTargets(this.node.chosenThrough);
    // A witness cannot bring a lagging replica up to date, so it refers that replica to the members that can.
    // The referral is a `chosen` message with a configuration, from which the receiver learns whom to dial.
    const referral = this.deps.options.witness ? referralFor(report, this.deps) : null;
    if (referral !== null) this.deps.traffic.send(from.replicaId, referral);
  }

  /**
   * Called with the chosen values that a peer sent, after the log has taken those that fit. Returns true if they are a
   * witness's referral (see onReport()) that lists new members to dial.
   */
  onChosen(entries: readonly ChosenEntry[]): boolean {
    const referral = referralIn(entries, this.node.chosenThrough);
    return referral !== null && this.deps.neighbors.onReferral(referral);
  }

  /**
   * Called when a peer connects. Makes this replica report promptly, to all peers, how far its log goes. If a peer
   * remembers a later write of ours, our data directory was rolled back to an older copy and must not vote (safety rule
   * S5 of PROTOCOL.md). The report cannot wait: once the leader has brought us up to date, the rollback is
   * undetectable.
   */
  onConnected(from: Identity): void {
    this.progress.reports.onConnected(from);
    this.broadcastUntilTick = this.ticks + this.progress.electionTicks;
    this.ticksSinceReport = this.progress.reportTicks;
  }

  /** Called when the state or the log was lost or restored. The leader must not rely on our last report. */
  onStateChanged(): void {
    this.sendReport();
  }

  /** Called when a leader reports that this replica was removed. Stops the replica, if its own log confirms that. */
  onDismissed({ slot, incarnation }: MessageOf<'dismissed'>): void {
    const { identity } = this.deps;
    const { chosenThrough, configurations } = this.node;
    const { latest } = configurations;
    const isListed = latest !== undefined && memberOf(latest.configuration, identity) !== undefined;
    // Trust our latest configuration only once we know all slots up to where the one in `slot` takes effect. Until then
    // we may still learn of a later configuration that lists us again.
    const isUpToDate = latest !== undefined && chosenThrough >= slot + latest.configuration.alpha - 1;
    if (incarnation !== identity.incarnation || !this.wasEverMember || isListed || !isUpToDate) return;
    this.tracer.event('warn', 'removed', { slot });
    this.deps.onFailure({ kind: 'removed', slot });
  }

  /**
   * Handles a membership request on the leader. A member list request (no `change`) or a dry run (`plan`) is answered
   * at once.
   */
  handleRequest(pending: PendingRequest, query: MembersQuery): void {
    if (query.change === null || query.plan) this.handleQuery(pending, query);
    else this.requestedChanges.push({ pending, query, atTick: this.ticks });
  }

  /**
   * Called when a slot was applied or covered by a snapshot. If the last change was proposed there, checks that it was
   * chosen. Another leader's change may have been chosen instead, before this leader noticed that it was deposed.
   */
  onApplied(slot: Slot): void {
    const { proposed } = this;
    if (proposed === null || slot < proposed.slot) return;
    this.proposed = null;
    const { latest } = this.node.configurations;
    const wasChosen =
      latest?.slot === proposed.slot && sameConfiguration(latest.configuration, proposed.configuration);
    this.tracer.event('info', wasChosen ? 'members-changed' : 'members-change-overtaken', {
      slot: proposed.slot,
    });
    if (wasChosen) this.warnOfLayout(proposed.configuration);
    if (proposed.request === null) return;
    if (wasChosen) this.reply(proposed.request, null, 'chosen');
    else this.deps.retryRequest(proposed.request, 'another configuration was chosen first');
  }

  private warnOfLayout(configuration: Configuration): void {
    for (const reason of this.deps.sites.layoutOf(configuration)?.warnings ?? [])
      this.tracer.event('warn', 'site-layout', { reason });
  }

  /** The note in the list of members for a member that has a problem. */
  noteOn(id: ReplicaId): string {
    return this.waitReasons.get(id) ?? '';
  }

  /** True if the latest change is complete. The removed replicas may then stop. */
  get isDone(): boolean {
    const { latest } = this.node.configurations;
    // `replaces` is the slot of the previous configuration. It is 0 in the initial one, which is not a change.
    return latest !== undefined && (latest.configuration.replaces === 0 || this.doneSlot === latest.slot);
  }

  /** True if the voters of the latest configuration choose the next slot. */
  get isInForce(): boolean {
    const { latest } = this.node.configurations;
    if (!latest) return false;
    const { configuration, slot } = latest;
    return configuration.replaces === 0 || this.node.chosenThrough + 1 >= slot + configuration.alpha;
  }

  // The leader

  private tickAsLeader(): void {
    const { node } = this;
    if (!node.isEstablished) {
      if (this.progress.leadingTicks > 0) this.onLeadershipEnded();
      return;
    }
    const isReportDue = this.ticks % this.progress.reportTicks === 0;
    this.progress.tickAsLeader(isReportDue);
    this.witnessGuard.update(this.proposed?.configuration ?? null);
    this.checkChangeDone();
    if (!isReportDue) return;
    if (node.confirmedRound > this.lastCheckedRound) this.dismissNonMembers();
    this.lastCheckedRound = node.confirmedRound;
    if (this.proposed !== null || !this.isDone || !node.canPropose) return;
    const { latest } = node.configurations;
    // Requests wait for the minimum version, so it comes before any other change.
    if (latest && isBelowMinimum(clusterVersionOf(latest.configuration)) && this.raiseClusterVersion(latest))
      return;
    // Check canPropose again, because the requested change may have been a leadership transfer.
    if (!this.serveRequestedChange() && node.canPropose) this.makeAutomaticChange();
  }

  /** Called when the leadership ends. */
  onLeadershipEnded(): void {
    this.progress.onLeadershipEnded();
    this.witnessGuard.endPause();
    this.waitReasons.clear();
    const requests = [
      ...(this.proposed?.request ? [this.proposed.request] : []),
      ...this.requestedChanges.map(({ pending }) => pending),
    ];
    this.proposed = null;
    this.requestedChanges = [];
    for (const pending of requests) this.deps.retryRequest(pending, 'no longer the leader');
  }

  /**
   * Rule M1: a change is done when a quorum of each phase has on disk everything that the old voters have chosen.
   * Why: the old members may then leave. With a large accept quorum, a phase-1 quorum alone has fewer disks than the new
   *   configuration may lose.
   */
  private checkChangeDone(): void {
    const { latest } = this.node.configurations;
    if (!latest || this.isDone || !this.isInForce) return;
    const lastSlotOfOldVoters = latest.slot + latest.configuration.alpha - 1;
    const caughtUpVoters = new Map<ReplicaId, Incarnation>();
    for (const member of votersOf(latest.configuration)) {
      if ((this.progress.durableThrough(member) ?? 0) >= lastSlotOfOldVoters)
        caughtUpVoters.set(member.replicaId, member.incarnation);
    }
    if (![isPhase1Quorum, isPhase2Quorum].every((isQuorum) => isQuorum(latest.configuration, caughtUpVoters)))
      return;
    this.doneSlot = latest.slot;
    this.tracer.event('info', 'members-change-done', { slot: latest.slot });
  }

  /**
   * True if this incarnation was a member until recently. It is then not waiting to be added, although it is still
   * running.
   */
  isLeaving(incarnation: string): boolean {
    return (
      this.pastAndPresentMembers.has(incarnation) &&
      this.ticks - this.lastChangingTick < LEAVING_REPORTS * this.progress.reportTicks
    );
  }

  /** Tells connected replicas that are no longer members to stop. */
  private dismissNonMembers(): void {
    const { latest } = this.node.configurations;
    if (!latest || !this.isDone) return;
    for (const { identity } of this.deps.neighbors.nonMembers(latest.configuration)) {
      const listedMember = latest.configuration.members.find(
        ({ replicaId }) => replicaId === identity.replicaId,
      );
      // `listedMember` is the member with the same id but another incarnation. While that member is unreachable, the
      // connected replica may be that member with a new disk. It may then be readmitted, so it is not dismissed.
      if (listedMember && !this.progress.isReachable(listedMember)) continue;
      this.deps.traffic.send(identity.replicaId, {
        type: 'dismissed',
        slot: latest.slot,
        incarnation: identity.incarnation,
      });
    }
  }

  /** Works on the oldest requested change, which stays queued if it must wait. Returns true if it was proposed. */
  private serveRequestedChange(): boolean {
    this.requestedChanges = this.requestedChanges.filter(({ pending }) => !pending.answered);
    const oldest = this.requestedChanges.shift();
    if (!oldest || oldest.query.change === null) return false;
    const { pending, query } = oldest;
    const { change } = oldest.query;
    const plan = this.plan(change);
    const refusal = refusalOf(plan, query.force, this.deps.service.hints.mayForce);
    // `later`: the change cannot be decided yet.
    if (plan.type === 'later') {
      this.postpone(oldest, plan.message);
      return false;
    }
    if (refusal !== '') {
      // A newly elected leader may not have heard from all replicas yet, so its refusal is not final.
      if (this.progress.isNewLeader) this.postpone(oldest, refusal);
      else pending.fail('KVD_MEMBERS_REFUSED', refusal);
      return false;
    }
    if (change.type === 'prefer-leader') this.preference.onPreferenceSet();
    if (change.type === 'move-leader' && plan.type === 'nothing') this.preference.pin();
    // `nothing`: no change is needed.
    if (plan.type === 'nothing') this.reply(pending, plan, plan.message);
    else if (plan.type === 'hand-over') this.transferLeadership(pending, plan);
    else if (plan.type === 'steps') {
      // The plan is a sequence of configurations, of which only the first is proposed now.
      const [step] = plan.steps;
      if (step && this.propose(step.configuration, step.what, pending)) return true;
      if (!pending.answered) this.requestedChanges.unshift(oldest);
    }
    return false;
  }

  private plan(change: MemberChange): ChangePlan {
    const { progress, deps } = this;
    if (change.type === 'prefer-leader')
      return planLeaderPreference(change.sites, progress, deps.sites, deps.service.hints);
    if (change.type === 'finalize-upgrade') return planFinalization(progress, deps.versions);
    const plan = planChange(change, progress, deps.service.hints);
    const { growthRefusal } = deps.options;
    if (!growthRefusal || plan.type !== 'steps') return plan;
    const addsMember = plan.steps.some(({ configuration }) =>
      configuration.members.some(({ replicaId }) => replicaId !== deps.identity.replicaId),
    );
    return addsMember ? { type: 'refused', message: growthRefusal } : plan;
  }

  /**
   * Puts a change back at the head of the queue. A leadership transfer that has waited too long is rejected instead,
   * before its timeout: a follower that forwarded the request could otherwise only report an unknown outcome.
   */
  private postpone(requested: RequestedChange, reason: string): void {
    const { pending, query, atTick } = requested;
    pending.waitReason = reason;
    const isTimedOut =
      query.change?.type === 'move-leader' &&
      this.ticks - atTick > this.deps.toTicks(pending.request.timeoutMs * TRANSFER_CATCH_UP_FRACTION);
    if (isTimedOut) pending.fail('KVD_MEMBERS_REFUSED', pending.waitReason);
    else this.requestedChanges.unshift(requested);
  }

  /** `to` is the replica that the client named, or 0 if it left the choice of `successor` to the leader. */
  private transferLeadership(
    pending: PendingRequest,
    { to, successor }: Extract<ChangePlan, { type: 'hand-over' }>,
  ): void {
    const refusal = this.transfer.whyRefused(successor);
    if (refusal !== '') return pending.fail('KVD_MEMBERS_REFUSED', refusal);
    this.tracer.event('info', 'leader-hand-over', { to, ...this.requestedBy(pending) });
    const report = buildMembersReport(this, this.deps, [], '');
    this.preference.announceManualTransfer(successor);
    this.transfer.begin({ pending, successor, hasExplicitTarget: to !== 0, report });
  }

  /** Makes at most one change that needs no request. */
  private makeAutomaticChange(): void {
    const { latest } = this.node.configurations;
    if (!latest) return;
    const { members } = latest.configuration;
    this.waitReasons.clear();
    for (const member of members) {
      if (
        this.readmit(member, members) ||
        this.promote(member, members) ||
        this.updateAddress(member, members)
      )
        return;
    }
    if (!this.recordSites(latest)) this.raiseClusterVersion(latest);
  }

  /** Records the sites that members announce, if they differ from the recorded ones. Returns true if it proposed that. */
  private recordSites(latest: ConfigurationAt): boolean {
    const { sites } = this.deps;
    const { configuration } = latest;
    const placement = { sites: sites.sitesOf(configuration), preferredSites: sites.preferredSites };
    if (sameConfiguration(configuration, withPlacement(configuration, placement))) return false;
    const next = withPlacement(nextConfiguration(latest, configuration.members), placement);
    return this.propose(next, 'record the sites of the members', null);
  }

  /**
   * Raises the cluster version. Returns true if it proposed that.
   *
   * Rule: the cluster gets the highest version that every member supports. A member that is not connected counts as
   *   the minimum version, because it may return with the previous release, and is refused with an older one. While any
   *   member holds the upgrade, only an operator raises the version above the minimum (settings-planner.ts).
   * Why safe: a replica that does not support the version cannot decode this configuration, and learns no slot after
   *   it. Commands that need the version are proposed only where the configuration is in force, which is after it.
   *   (PROTOCOL, "Cluster versions")
   */
  private raiseClusterVersion(latest: ConfigurationAt): boolean {
    const { members } = latest.configuration;
    const versions = members.map((member) => this.deps.versions.ofMember(member));
    const currentVersion = clusterVersionOf(latest.configuration);
    // Note which members hold the version back. A disconnected member (null) gets no such note.
    for (const [i, { replicaId }] of members.entries())
      if ((versions[i] ?? this.deps.versions.supported) < this.deps.versions.supported)
        this.recordWaitReason(
          replicaId,
          `runs an older release: the cluster stays at version ${currentVersion}`,
        );
    const clusterVersion = members.some((member) => this.deps.versions.isHeldBy(member))
      ? CLUSTER_VERSION_MIN
      : Math.min(...versions.map((version) => version ?? CLUSTER_VERSION_MIN));
    if (clusterVersion <= currentVersion) return false;
    return this.propose(
      nextConfiguration(latest, members, latest.configuration.acceptQuorum, clusterVersion),
      `raise the cluster version to ${clusterVersion}`,
      null,
    );
  }

  /**
   * Readmits a member that lost its disk, and has reconnected with the same id but a new incarnation. Like promote()
   * and updateAddress(), returns true if it proposed a change for the member.
   */
  private readmit(member: Member, members: readonly Member[]): boolean {
    const nonMembers = this.progress.nonMembersWithId(member.replicaId);
    const [nonMember] = nonMembers;
    if (nonMember === undefined || member.replicaId === this.deps.identity.replicaId) return false;
    const reason =
      (nonMembers.length > 1 ? 'two processes claim to be this member' : '') ||
      this.progress.whyNotReadmitted(member, nonMember) ||
      this.progress.whyReadmissionMustWait(nonMember) ||
      this.progress.whyBehind(nonMember.identity) ||
      (this.deps.options.readmit === 'manual'
        ? `it is waiting for ${this.deps.service.hints.readmitCommand}`
        : '');
    if (reason !== '')
      return this.recordWaitReason(
        member.replicaId,
        `lost its disk and has not been readmitted yet: ${reason}`,
      );
    return this.proposeAutomatic(
      withMember(members, readmitted(member, nonMember)),
      `readmit replica ${member.replicaId}`,
    );
  }

  /** Makes a learner a voter or a witness, as its `promoteTo` asks, once it has caught up. */
  private promote(member: Member, members: readonly Member[]): boolean {
    if (member.promoteTo === undefined) return false;
    const { progress } = this;
    const isWitness = progress.isWitness(member);
    const cannotVote = progress.whyCannotVote(member);
    const reason =
      (cannotVote === '' ? progress.whyBehind(member) : `it ${cannotVote}`) ||
      (isWitness === (member.promoteTo === 'witness') ? '' : 'its directory was formatted for another role');
    if (reason !== '')
      return this.recordWaitReason(member.replicaId, `will be a ${member.promoteTo}: ${reason}`);
    const next = withPromotion(members, member);
    return this.proposeAutomatic(next, `make replica ${member.replicaId} a ${member.promoteTo}`);
  }

  /** Records a member's new address. The member may be the leader itself. */
  private updateAddress(member: Member, members: readonly Member[]): boolean {
    const { neighbors } = this.deps;
    const isSelf = member.incarnation === this.deps.identity.incarnation;
    const address = isSelf ? neighbors.addressOf(member) : neighbors.find(member)?.address;
    if (address === undefined || address === member.address || this.progress.isNewLeader) return false;
    const moved = withMember(members, { ...member, address });
    return this.proposeAutomatic(moved, `update the address of replica ${member.replicaId} to ${address}`);
  }

  private proposeAutomatic(members: readonly Member[], what: string): boolean {
    const { latest } = this.node.configurations;
    if (!latest) return false;
    const next = nextConfiguration(latest, members);
    const reason = whyInvalid(next);
    if (reason !== '') return this.recordWaitReason(NO_MEMBER, `${what}: ${reason}`);
    return this.propose(next, what, null);
  }

  /** Records why an automatic change has to wait, and logs it occasionally. Returns false: nothing was proposed. */
  private recordWaitReason(id: ReplicaId, reason: string): false {
    this.waitReasons.set(id, reason);
    if ((this.ticks / this.progress.reportTicks) % LOG_WAIT_EVERY_REPORTS === 0)
      this.tracer.event('warn', 'member-waits', { member: id, reason });
    return false;
  }

  /**
   * Proposes the configuration. Returns false if the witness guard blocks it; the request then fails, unless the
   * obstacle is temporary (`passes`). `what` describes the change for the log line.
   */
  private propose(configuration: Configuration, what: string, request: PendingRequest | null): boolean {
    const blocker = this.witnessGuard.blockerOf(configuration);
    if (blocker !== null) {
      this.tracer.event('debug', 'members-change-waits', { what, ...blocker });
      if (!blocker.passes) request?.fail('KVD_MEMBERS_REFUSED', `${what}: ${blocker.reason}`);
      return false;
    }
    this.witnessGuard.endPause();
    const slot = this.node.propose({ type: 'configuration', configuration });
    this.proposed = { slot, configuration, request };
    if (request) request.mayHaveEffect = true;
    const { members } = configuration;
    this.tracer.event('info', 'members-change', { slot, what, ...this.requestedBy(request), members });
    return true;
  }

  /** Who requested a change, for logging. Empty if the change was automatic, or the service does not know. */
  private requestedBy(request: PendingRequest | null): { readonly by?: string } {
    const by = request === null ? '' : (this.deps.service.senderNameOf?.(request) ?? '');
    return by === '' ? {} : { by };
  }

  // Reports

  /**
   * Sends this replica's report to the leader, and occasionally to all replicas.
   *
   * Rule: every replica learns how much the others have written, soon after they did.
   * Why it matters: when the leader is gone, only they can detect that a directory was rolled back. (S5)
   */
  private sendReport(): void {
    const { deps, node } = this;
    const { logDriver, neighbors } = deps;
    this.ticksSinceReport = 0;
    // Keep the report current: test whether a failed log takes writes again, or record the commit index on disk.
    if (!logDriver.isWritable) node.step({ type: 'try-log' });
    else if (deps.durableThrough() < node.chosenThrough) node.step({ type: 'persist-chosen-through' });
    const isLeader = node.leader === deps.identity.replicaId;
    const report = this.buildReport();
    this.reportsSinceBroadcast += 1;
    const isBroadcastDue =
      this.reportsSinceBroadcast >= BROADCAST_EVERY &&
      logDriver.writeNumber !== this.writeNumberAtLastBroadcast;
    const isBroadcast =
      isLeader || node.leader === 0 || this.ticks <= this.broadcastUntilTick || isBroadcastDue;
    for (const id of isBroadcast ? neighbors.ids : [node.leader]) deps.traffic.send(id, report);
    if (!isBroadcast) return;
    this.reportsSinceBroadcast = 0;
    this.writeNumberAtLastBroadcast = logDriver.writeNumber;
  }

  private buildReport(): ProgressReport {
    const { deps, node } = this;
    const { logDriver, neighbors, options } = deps;
    const latest = node.configurations.latest?.configuration;
    // A learner has caught up only when its state has, which may be much slower than its log.
    const isLearner = latest !== undefined && memberOf(latest, deps.identity)?.role === 'learner';
    return {
      type: 'report',
      durableThrough: Math.min(
        deps.durableThrough(),
        isLearner ? deps.appliedThrough() : Number.POSITIVE_INFINITY,
      ),
      heldThrough: node.isEstablished ? this.heldThrough : 0,
      // The slot of the latest configuration whose voters `heldThrough` takes into account.
      heldSlot: node.configurations.latest?.slot ?? 0,
      // The latency of a synced write. Null means that this replica cannot write, and so cannot vote.
      slowMs: logDriver.isWritable && !deps.isDiskFull() ? Math.round(deps.slowMs()) : null,
      witness: options.witness ?? false,
      // The peers that we are connected to.
      hears: neighbors.all.map(({ identity }) => identity),
    };
  }

  /** Answers a member list request or a dry run. */
  private handleQuery(pending: PendingRequest, query: MembersQuery): void {
    // This also happens without an election, while the voters of a new configuration have yet to promise.
    if (!this.node.configurations.latest || !this.node.isEstablished)
      return this.deps.retryRequest(pending, 'the leader was only just elected; try again');
    if (query.change === null) return this.reply(pending, null, '');
    const plan = this.plan(query.change);
    if (plan.type === 'refused' || plan.type === 'later') pending.fail('KVD_MEMBERS_REFUSED', plan.message);
    else this.reply(pending, plan, plan.type === 'nothing' ? plan.message : '');
  }

  private reply(pending: PendingRequest, plan: ChangePlan | null, message: string): void {
    const steps = plan?.type === 'steps' ? plan.steps : [];
    pending.reply({
      type: 'members',
      report: buildMembersReport(this, this.deps, steps, message),
    });
  }
}

/** Why the request is refused, or '' if it can be executed. */
function refusalOf(plan: ChangePlan, force: boolean, mayForce: boolean): string {
  if (plan.type === 'refused') return plan.message;
  if (plan.type !== 'steps') return '';
  const step = plan.steps.find(({ refused, forceable }) => refused !== '' && !(force && forceable));
  if (step === undefined) return '';
  return `${step.what}: ${step.refused}${step.forceable && mayForce ? ' (it can be forced)' : ''}`;
}
