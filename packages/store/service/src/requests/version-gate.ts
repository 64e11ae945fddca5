/** Keeps requests out of the log until every member supports them (PROTOCOL.md, "Cluster versions"). */
import {
  type Request,
  CLUSTER_VERSION,
  CLUSTER_VERSION_MIN,
  clusterVersionOfRequest,
} from '@kvd/store-protocol';
import type { ConnectedPeer, LogHandle } from '@kvd/log-core';
import type { Identity, ReplicaId } from '@kvd/paxos';

/** Whether the cluster version is high enough for a request. */
export type VersionCheck =
  /** The request may proceed: all members support it, or the leader decides. */
  | { readonly type: 'passed' }
  /** This replica was just elected, and must first learn what earlier leaders got chosen. The request waits. */
  | { readonly type: 'undecided' }
  | { readonly type: 'too-low'; readonly message: string };

const PASSED: VersionCheck = { type: 'passed' };
const UNDECIDED: VersionCheck = { type: 'undecided' };

export class VersionGate {
  constructor(private readonly log: LogHandle) {}

  /**
   * Checks whether all members support the request.
   *
   * Rule: an established leader (one that has learned everything chosen before its election) decides. Any other replica
   *   may lack the slots that raised the cluster version, and rejects only what its leader would not support.
   *
   * What the minimum version supports always passes: the log holds requests back until the cluster has reached it.
   */
  checkRequest(request: Request): VersionCheck {
    const { cluster, leadership } = this.log;
    const required = clusterVersionOfRequest(request);
    if (required <= CLUSTER_VERSION_MIN || required <= cluster.version) return PASSED;
    const { isLeading, isEstablished, leader } = leadership;
    // A new cluster gets its version with its first configuration, which the first leader has yet to get chosen.
    if (cluster.members.length === 0) return isLeading ? UNDECIDED : PASSED;
    if (isLeading && !isEstablished) return UNDECIDED;
    if (!isLeading && this.isSupportedBy(leader, required)) return PASSED;
    const { members } = cluster;
    const outdated = members.filter((member) => (this.processOf(member)?.supportedVersion ?? 0) < required);
    const problem = `this request requires cluster version ${required}, but the cluster is at version ${cluster.version}`;
    if (outdated.length === 0 && members.some((member) => this.processOf(member)?.holdsUpgrade === true))
      return { type: 'too-low', message: `${problem}: the upgrade is held until kvctl upgrade finalize` };
    const ids = outdated.map(({ replicaId }) => replicaId).join(', ') || '(unknown, or upgraded just now)';
    const names = outdated.length === 1 ? `replica ${ids} runs` : `replicas ${ids} run`;
    return { type: 'too-low', message: `${problem}: ${names} an older release, or cannot be reached` };
  }

  /** Does the leader support this cluster version? True while there is no leader, because the request waits for one. */
  private isSupportedBy(leader: ReplicaId, required: number): boolean {
    return (this.log.peers.versionOf(leader) ?? required) >= required;
  }

  /** The member's running process, which may be this one, or undefined if it is not connected. */
  private processOf({ replicaId, incarnation }: Identity): Omit<ConnectedPeer, 'identity'> | undefined {
    const { identity: own, options, peers } = this.log;
    const { supportedVersion = CLUSTER_VERSION, holdUpgrade = false } = options;
    if (incarnation === own.incarnation) return { supportedVersion, holdsUpgrade: holdUpgrade };
    return peers.all.find(
      ({ identity }) => identity.replicaId === replicaId && identity.incarnation === incarnation,
    );
  }
}
