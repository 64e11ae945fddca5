/**
 * Rules for membership changes: which configuration may follow which, and how many failures a configuration tolerates.
 * A configuration is the list of members. A member is a voter, a learner (no vote), or a witness (votes, but keeps no
 * copy of the data). No I/O; the leader tracks which members are reachable or have caught up
 * (packages/log/core/src/membership).
 *
 * Safety does not depend on this file. Any configuration that passes `whyInvalid` may follow any other, because
 * proposers and acceptors always agree on which configuration governs a log slot (safety rule S11 in PROTOCOL.md). This
 * file ensures that a quorum remains, and computes how many disks may be lost.
 */
import { clusterVersionOf, phase1Size, phase2Size, votersOf } from './configuration.js';
import type { Configuration, ConfigurationAt, Member, Placement, ReplicaId } from './types.js';

/** The failures that a configuration tolerates, no matter which members fail. */
export interface FaultTolerance {
  readonly voters: number;
  /** The size of a phase-2 quorum. */
  readonly acceptQuorum: number;
  /** The size of a phase-1 quorum. */
  readonly prepareQuorum: number;
  /**
   * How many voting members may be down at once while a leader can still be elected and get values chosen.
   */
  readonly crashes: number;
  /** How many disks may be lost at once without losing a chosen value. */
  readonly lostDisks: number;
}

/**
 * The configuration that replaces the given one, with these members. `level` is the stored name of the cluster version.
 */
export function nextConfiguration(
  { slot, configuration }: ConfigurationAt,
  members: readonly Member[],
  acceptQuorum = configuration.acceptQuorum,
  clusterVersion = clusterVersionOf(configuration),
): Configuration {
  const { clusterId, alpha } = configuration;
  const sorted = [...members].sort((a, b) => a.replicaId - b.replicaId);
  const next = {
    clusterId,
    alpha,
    replaces: slot,
    members: sorted,
    acceptQuorum,
    ...(clusterVersion > 0 && { level: clusterVersion }),
  };
  return configuration.placement === undefined ? next : withPlacement(next, configuration.placement);
}

/** Replaces the placement. The sites of non-members are dropped, and so is a placement that says nothing. */
export function withPlacement(configuration: Configuration, placement: Placement): Configuration {
  const { placement: _, ...rest } = configuration;
  const { preferredSites } = placement;
  const sites = placement.sites.filter((entry) =>
    rest.members.some(({ replicaId }) => replicaId === entry.replicaId),
  );
  return sites.length + preferredSites.length === 0
    ? rest
    : { ...rest, placement: { sites, preferredSites } };
}

/**
 * Returns the reason why this configuration is invalid for any cluster, or '' if it is valid.
 *
 * Witnesses alone must not be a quorum of either phase. Then every value was accepted by a data voter (a voter that is
 * not a witness), and every phase-1 quorum includes a data voter, which durably holds what a witness may have
 * truncated. (Witness rule W1 in MEMBERSHIP.md)
 */
export function whyInvalid(configuration: Configuration): string {
  const { members, acceptQuorum } = configuration;
  const voters = votersOf(configuration);
  const witnesses = voters.filter(({ role }) => role === 'witness').length;
  const ids = new Set(members.map(({ replicaId }) => replicaId));
  if (ids.size < members.length) return 'a replica is listed twice';
  if (voters.length === witnesses) return 'no voter that holds the data would remain';
  if (acceptQuorum > voters.length)
    return `an accept quorum of ${acceptQuorum} needs as many voters, and there would be ${voters.length}`;
  if (witnesses >= phase2Size(configuration) || witnesses >= phase1Size(configuration))
    return `${witnesses} witnesses would be a quorum by themselves`;
  return '';
}

/**
 * Crashes: the voters that stay up must form both a phase-1 and a phase-2 quorum. Lost disks: a chosen value is on the
 * disks of a phase-2 quorum, so at least one of those disks must survive, and the remaining voters must form a phase-1
 * quorum to find the value.
 */
export function faultToleranceOf(configuration: Configuration): FaultTolerance {
  const voters = votersOf(configuration).length;
  const acceptQuorum = phase2Size(configuration);
  const prepareQuorum = phase1Size(configuration);
  const crashes = voters - Math.max(acceptQuorum, prepareQuorum);
  return {
    voters,
    acceptQuorum,
    prepareQuorum,
    crashes,
    lostDisks: Math.min(acceptQuorum - 1, voters - prepareQuorum),
  };
}

export function withoutMembers(members: readonly Member[], ...ids: readonly ReplicaId[]): Member[] {
  return members.filter(({ replicaId }) => !ids.includes(replicaId));
}

/**
 * Removes member `id`. A learner's `replaces` names the member to remove when the learner is promoted. If it names
 * `id`, it is cleared, so that the promotion does not remove a later member that reuses the id.
 */
export function withoutRemovedMember(members: readonly Member[], id: ReplicaId): Member[] {
  return withoutMembers(members, id).map((member) => {
    if (member.replaces !== id) return member;
    const { replaces: _, ...rest } = member;
    return rest;
  });
}

/** Is there a witness, or a learner that is to become one? */
export function hasWitness({ members }: Configuration): boolean {
  return members.some(({ role, promoteTo }) => role === 'witness' || promoteTo === 'witness');
}

/** The members with this one added, replacing any member with the same id. */
export function withMember(members: readonly Member[], member: Member): Member[] {
  return [...withoutMembers(members, member.replicaId), member];
}

/** The members after promoting the learner to its target role and removing the member that it replaces. */
export function withPromotion(members: readonly Member[], learner: Member): Member[] {
  // No member has the id 0, so the default removes none.
  const { replicaId, incarnation, address, promoteTo: role = 'voter', replaces = 0 } = learner;
  return withMember(withoutRemovedMember(members, replaces), { replicaId, incarnation, address, role });
}
