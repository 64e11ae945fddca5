/**
 * Tracks the cluster version, which gates new features during a rolling upgrade: the log may contain only what every
 * member supports (PROTOCOL.md, "Cluster versions").
 */
import { type Identity, clusterVersionOf, type Member, type PaxosNode, type ReplicaId } from '@kvd/paxos';
import {
  clusterVersionOfRequest,
  isFinalization,
  NO_TOKEN,
  type Request,
  type TokenId,
  supports,
  versionOf,
} from '@kvd/protocol';
import type { Neighbors } from '../peers/neighbors.js';
import type { InitialReplica } from '../api.js';

/** Whether the cluster version is high enough for a request. */
export type VersionCheck =
  /** The request may proceed: all members support it, or the leader decides. */
  | { readonly type: 'passed' }
  /** This replica was just elected, and must first learn what earlier leaders got chosen. The request waits. */
  | { readonly type: 'undecided' }
  | { readonly type: 'too-low'; readonly message: string };

const PASSED: VersionCheck = { type: 'passed' };
const UNDECIDED: VersionCheck = { type: 'undecided' };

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
    const { history, chosenThrough } = this.node();
    return history.isBootstrapped ? clusterVersionOf(history.at(chosenThrough + 1)) : 0;
  }

  /** The highest cluster version that all initial members support, for bootstrap; 0 while one is not connected. */
  ofInitialMembers(initialMembers: readonly InitialReplica[]): number {
    const others = initialMembers.filter(({ id }) => id !== this.self.replicaId);
    // Math.min() of no values is Infinity, which here marks a member that is not connected.
    const versions = others.map(({ id }) =>
      Math.min(...this.neighbors.withId(id).map(({ supportedVersion }) => supportedVersion)),
    );
    return versions.every(Number.isFinite) ? Math.min(this.supported, ...versions) : 0;
  }

  /**
   * Does the peer support the messages `notice` (a slot was chosen) and `forward-answer` (a response with the applied
   * slot)? For a peer that is not connected, the cluster version decides.
   */
  supportsNotices(peer: ReplicaId): boolean {
    const peers = this.neighbors.withId(peer);
    const versions =
      peers.length === 0 ? [this.current] : peers.map(({ supportedVersion }) => supportedVersion);
    return supports(Math.min(...versions), 'chosen-notification');
  }

  /**
   * Checks whether all members support the request.
   *
   * Rule: an established leader (one that has learned everything chosen before its election) decides. Any other replica
   *   may lack the slots that raised the cluster version, and rejects only what its leader would not support.
   * Why it matters: a cluster version that is too low for tokens also implies that no request needs one.
   */
  checkRequest(request: Request, token: TokenId): VersionCheck {
    const required = clusterVersionOfRequest(request);
    const { history, isLeading, isEstablished, leader } = this.node();
    // A write with an auth token needs capability `tokens` to be logged with it. In older clusters it is not refused,
    // but logged without the token. So a new leader must first be sure of the version.
    const hasToken = request.type === 'mutate' && token !== NO_TOKEN;
    const requiredWithToken = hasToken ? Math.max(required, versionOf('tokens')) : required;
    // The fast path: most requests need no particular cluster version.
    if (requiredWithToken === 0 || requiredWithToken <= this.current) return PASSED;
    // A new cluster gets its version with its first configuration, which the first leader has yet to get chosen.
    if (!history.isBootstrapped) return isLeading ? UNDECIDED : PASSED;
    if (isLeading && !isEstablished) return UNDECIDED;
    if (isLeading && isFinalization(request)) return PASSED;
    if (required <= this.current || (!isLeading && this.isSupportedBy(leader, required))) return PASSED;
    const members = history.latest?.configuration.members ?? [];
    const outdated = members.filter((member) => (this.ofMember(member) ?? 0) < required);
    const problem = `this request requires cluster version ${required}, but the cluster is at version ${this.current}`;
    if (outdated.length === 0 && members.some((member) => this.isHeldBy(member)))
      return { type: 'too-low', message: `${problem}: the upgrade is held until kvctl upgrade finalize` };
    const ids = outdated.map(({ replicaId }) => replicaId).join(', ') || '(unknown, or upgraded just now)';
    const names = outdated.length === 1 ? `replica ${ids} runs` : `replicas ${ids} run`;
    return { type: 'too-low', message: `${problem}: ${names} an older release, or cannot be reached` };
  }

  /** Does the leader support this cluster version? True while there is no leader, because the request waits for one. */
  private isSupportedBy(leader: ReplicaId, required: number): boolean {
    return this.neighbors.withId(leader).every(({ supportedVersion }) => supportedVersion >= required);
  }
}
