/** The leader's membership report: the members, their health, and the cluster's fault tolerance. */
import type { Member, ReplicaId } from '@kvd/paxos';
import type { MemberReport, MembersReport, PlanStep, WaitingReplica } from '@kvd/protocol';
import { type MembershipStep, toleranceOf } from './changes.js';
import type { MembershipHost, ProgressTracker } from './progress-tracker.js';

/** The leader's view of the latest change and of the members. */
export interface MembershipView {
  readonly isInForce: boolean;
  readonly isDone: boolean;
  readonly standing: ProgressTracker;
  noteOn(id: ReplicaId): string;
  isLeaving(incarnation: string): boolean;
}

export function buildMembersReport(
  membership: MembershipView,
  host: MembershipHost,
  steps: readonly MembershipStep[],
  message: string,
): MembersReport {
  const { slot, configuration } = membership.standing.latest;
  const { leader, chosenThrough } = host.node;
  return {
    slot,
    inForce: membership.isInForce,
    done: membership.isDone,
    leader,
    chosenThrough,
    acceptQuorum: configuration.acceptQuorum,
    readmit: host.options.readmit ?? 'auto',
    tolerance: toleranceOf(configuration, (identity) => membership.standing.whyMute(identity)),
    members: configuration.members.map((member) => memberReport(member, membership, host)),
    waiting: waitingOf(membership.standing, host).filter(
      ({ incarnation }) => !membership.isLeaving(incarnation),
    ),
    steps: steps.map(planned),
    message,
  };
}

function planned({ what, during, after, refused, forceable, warnings }: MembershipStep): PlanStep {
  return { what, during, after, refused, forceable, warnings };
}

function memberReport(member: Member, membership: MembershipView, host: MembershipHost): MemberReport {
  const { replicaId: id, address, role, incarnation, promoteTo = null, replaces = 0 } = member;
  const isSelf = incarnation === host.identity.incarnation;
  const reachable = membership.standing.isReachable(member);
  const durableThrough = membership.standing.durableThrough(member);
  return {
    id,
    address,
    role,
    incarnation,
    promoteTo,
    replaces,
    leader: id === host.node.leader,
    reachable,
    durableThrough,
    lag: durableThrough === null ? null : Math.max(0, host.node.chosenThrough - durableThrough),
    slowMs: isSelf ? Math.round(host.slowMs) : (membership.standing.reports.of(member)?.slowMs ?? null),
    stranger: membership.standing.strangersOf(id)[0]?.identity.incarnation ?? '',
    note: membership.noteOn(id) || membership.standing.whyMute(member),
  };
}

function waitingOf(standing: ProgressTracker, { node, neighbours }: MembershipHost): WaitingReplica[] {
  const { configuration } = standing.latest;
  const { members } = configuration;
  return neighbours
    .strangers(configuration)
    .filter(({ identity }) => !members.some(({ replicaId }) => replicaId === identity.replicaId))
    .map(({ identity, address }) => {
      const report = standing.reports.of(identity);
      return {
        id: identity.replicaId,
        incarnation: identity.incarnation,
        address,
        witness: report?.witness ?? false,
        lag: report === null ? null : Math.max(0, node.chosenThrough - report.durableThrough),
      };
    });
}
