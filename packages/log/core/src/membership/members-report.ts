/**
 * Builds the leader's response to a request for the members and to membership changes: the members, their health, and the
 * cluster's fault tolerance. An incarnation is the id of a replica's data directory; it changes if the disk is lost.
 */
import { clusterVersionOf, type Configuration, type Member, type ReplicaId } from '@kvd/paxos';
import type { MemberReport, MembersReport, PlanStep, SiteLayout, WaitingReplica } from '@kvd/protocol';
import { type MembershipStep, toleranceOf } from './change-planner.js';
import type { ProgressTracker } from './progress-tracker.js';
import type { MembershipDependencies } from './dependencies.js';

/** The leader's view of the latest change and of the members. */
export interface MembershipView {
  /** True if the latest configuration has taken effect. */
  readonly isInForce: boolean;
  /** True if the latest change is complete, so that removed replicas may stop. */
  readonly isDone: boolean;
  readonly progress: ProgressTracker;
  readonly preference: { readonly isPinned: boolean };
  /** Why an automatic change for this member, such as its promotion, has to wait; '' if none does. */
  noteOn(id: ReplicaId): string;
  /** True if the replica was removed recently and has not stopped yet. */
  isLeaving(incarnation: string): boolean;
}

export function buildMembersReport(
  membership: MembershipView,
  deps: MembershipDependencies,
  steps: readonly MembershipStep[],
  message: string,
): MembersReport {
  const { slot, configuration } = membership.progress.latest;
  const { leader, chosenThrough } = deps.node;
  return {
    slot,
    inForce: membership.isInForce,
    done: membership.isDone,
    leader,
    chosenThrough,
    acceptQuorum: configuration.acceptQuorum,
    readmit: deps.options.readmit ?? 'auto',
    tolerance: toleranceOf(configuration, (identity) => membership.progress.whyCannotVote(identity)),
    members: configuration.members.map((member) => memberReport(member, membership, deps)),
    waiting: waitingReplicas(membership.progress, deps).filter(
      ({ incarnation }) => !membership.isLeaving(incarnation),
    ),
    steps: steps.map((step) => ({ ...toPlanStep(step), ...layoutField(step.configuration, deps) })),
    message,
    level: clusterVersionOf(configuration),
    preferredSites: deps.sites.preferredSites,
    leaderPinned: membership.preference.isPinned,
    ...layoutField(configuration, deps),
  };
}

function layoutField(
  configuration: Configuration,
  { sites }: MembershipDependencies,
): { readonly layout?: SiteLayout } {
  const layout = sites.layoutOf(configuration);
  return layout === null ? {} : { layout };
}

function toPlanStep({ what, during, after, refused, forceable, warnings }: MembershipStep): PlanStep {
  return { what, during, after, refused, forceable, warnings };
}

function memberReport(
  member: Member,
  membership: MembershipView,
  deps: MembershipDependencies,
): MemberReport {
  const { replicaId: id, address, role, incarnation, promoteTo = null, replaces = 0 } = member;
  const isSelf = incarnation === deps.identity.incarnation;
  const reachable = membership.progress.isReachable(member);
  const durableThrough = membership.progress.durableThrough(member);
  return {
    id,
    address,
    role,
    incarnation,
    promoteTo,
    replaces,
    leader: id === deps.node.leader,
    reachable,
    durableThrough,
    lag: durableThrough === null ? null : Math.max(0, deps.node.chosenThrough - durableThrough),
    // The member's current latency of a synced write.
    slowMs: isSelf
      ? Math.round(deps.slowMs())
      : (membership.progress.reports.freshReportOf(member)?.slowMs ?? null),
    // The JSON name for the incarnation of a connected non-member with this id, such as the member after a disk loss.
    stranger: membership.progress.nonMembersWithId(id)[0]?.identity.incarnation ?? '',
    note: membership.noteOn(id) || membership.progress.whyCannotVote(member),
    site: deps.sites.siteOf(member),
    roundTripMs: deps.sites.roundTripTo(id),
    level: deps.versions.ofMember(member),
    holdsUpgrade: deps.versions.isHeldBy(member),
  };
}

/** The connected replicas whose id is not in the configuration: they wait to be added. */
function waitingReplicas(
  progress: ProgressTracker,
  { node, neighbors }: MembershipDependencies,
): WaitingReplica[] {
  const { configuration } = progress.latest;
  const { members } = configuration;
  return neighbors
    .nonMembers(configuration)
    .filter(({ identity }) => !members.some(({ replicaId }) => replicaId === identity.replicaId))
    .map(({ identity, address }) => {
      const report = progress.reports.freshReportOf(identity);
      return {
        id: identity.replicaId,
        incarnation: identity.incarnation,
        address,
        witness: report?.witness ?? false,
        lag: report === null ? null : Math.max(0, node.chosenThrough - report.durableThrough),
      };
    });
}
