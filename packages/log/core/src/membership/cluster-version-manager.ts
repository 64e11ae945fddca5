/**
 * Tracks the cluster version, which gates new features during a rolling upgrade: the log may contain only what every
 * member supports (PROTOCOL.md, "Cluster versions").
 */
import { type Identity, clusterVersionOf, type Member, type PaxosNode } from '@kvd/paxos';
import { CLUSTER_VERSION_MIN, isBelowMinimum, OLDEST_PEER_RELEASE } from '@kvd/protocol';
import type { Neighbors } from '../peers/neighbors.js';
import type { InitialReplica } from '../api.js';

export class ClusterVersionManager {
  constructor(
    /** The highest cluster version that this replica supports. */
    readonly supported: number,
    private readonly self: Identity,
    private readonly neighbors: Neighbors,
    private readonly node: () => PaxosNode,
    /** True if this replica was started with --hold-upgrade. */
    private readonly holdsUpgrade = false,
  ) {}

  /** The highest cluster version that the member supports, or null if it is not connected. */
  ofMember(member: Member): number | null {
    if (member.incarnation === this.self.incarnation) return this.supported;
    return this.neighbors.find(member)?.supportedVersion ?? null;
  }

  /** True if the member is connected, and was started with --hold-upgrade. */
  isHeldBy(member: Member): boolean {
    if (member.incarnation === this.self.incarnation) return this.holdsUpgrade;
    return this.neighbors.find(member)?.holdsUpgrade ?? false;
  }

  /**
   * The cluster version that applies to proposals in the next slot. It never decreases, so it also holds for all later
   * slots.
   */
  get current(): number {
    return clusterVersionOf(this.node().softState.configuration);
  }

  /** True if this replica knows its cluster to be below the minimum version, as after an upgrade from an old release. */
  get isBelowMinimum(): boolean {
    const { configuration } = this.node().softState;
    return configuration !== null && isBelowMinimum(clusterVersionOf(configuration));
  }

  /** Why requests wait while `isBelowMinimum`. A leader of the previous release does not raise a version that is held. */
  get belowMinimumReason(): string {
    return `the cluster version has yet to rise from ${this.current} to ${CLUSTER_VERSION_MIN}; if the leader runs release ${OLDEST_PEER_RELEASE}, move the leadership to an upgraded replica`;
  }

  /** The highest cluster version that all initial members support, for bootstrap. One may have disconnected since its promise. */
  ofInitialMembers(initialMembers: readonly InitialReplica[]): number {
    const others = initialMembers.filter(({ id }) => id !== this.self.replicaId);
    const versions = others.map(
      ({ id }) => this.neighbors.versionOf(id) ?? this.neighbors.lastVersions.get(id) ?? CLUSTER_VERSION_MIN,
    );
    return Math.min(this.supported, ...versions);
  }
}
