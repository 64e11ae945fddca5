/**
 * Builds the status: the replica's role, its progress, whether it is ready, and the members that it
 * knows. If the replica is not an ordinary voter, `reason` says why.
 *
 * Some names differ from the usual terms: the role `founding` means bootstrapping, `level` is the cluster version, and
 * `cutThrough` is the last truncated log slot. An incarnation is the identity of a data directory, and changes when the
 * disk is lost. A witness votes but stores no data.
 */
import type { Configuration, Member } from '@kvd/paxos';
import type { LogStatus } from './api.js';
import type { ReplicaComponents } from './components.js';
import { WAITING_FOR_SNAPSHOT, whyNotReady, whyStopped } from './readiness.js';

export type StatusSources = Pick<
  ReplicaComponents,
  | 'identity'
  | 'options'
  | 'ports'
  | 'service'
  | 'node'
  | 'logDriver'
  | 'neighbors'
  | 'versions'
  | 'sites'
  | 'membership'
  | 'killedRoles'
  | 'isStopped'
  | 'stateManager'
  | 'serving'
  | 'requests'
>;

export function describeStatus(deps: StatusSources): LogStatus {
  const { node, logDriver, identity, ports, options } = deps;
  const { phase, votes, isBootstrapped, leader, ballot, clusterId } = node.status();
  const { state } = ports;
  const { stuckOn } = deps.stateManager.trust;
  const { copying } = deps.stateManager.snapshots;
  const [role, reason] = roleOf(deps, phase, votes, isBootstrapped);
  const notReady = whyNotReady(deps, reason);
  const catchingUp = catchingUpReason(deps);
  const configuration = node.configurations.latest?.configuration;
  const layout = configuration === undefined ? null : deps.sites.layoutOf(configuration);
  return {
    id: identity.replicaId,
    address: options.address,
    role,
    reason,
    clusterId,
    leader,
    ballot,
    chosenThrough: node.chosenThrough,
    appliedThrough: state.appliedThrough,
    cutThrough: logDriver.truncatedThrough,
    stateHash: state.stateHash,
    incarnation: identity.incarnation,
    ready: notReady === '',
    ...(notReady !== '' && { whyNotReady: notReady }),
    ...(catchingUp !== '' && { catchingUp }),
    ...(stuckOn !== null && { applyFailure: stuckOn.failure }),
    // The Paxos roles that chaos testing has killed.
    down: [...deps.killedRoles],
    pendingRequests: deps.requests.unanswered,
    ...(copying !== null && { copying }),
    configurationSlot: node.configurations.latest?.slot ?? 0,
    level: deps.versions.current,
    ownLevel: deps.versions.supported,
    holdsUpgrade: options.holdUpgrade ?? false,
    site: deps.sites.ownSite,
    preferredSites: deps.sites.preferredSites,
    ...(node.isLeading && deps.membership.preference.isPinned && { leaderPinned: true }),
    ...(layout !== null && { layout }),
    members: membersOf(deps, configuration),
  };
}

/**
 * Returns the role and the reason for it, or '' if it needs none.
 * @param phase how far the replica is in becoming leader. Probing is Raft's pre-vote.
 * @param votes whether the replica is a voting member
 * @param isBootstrapped whether the replica knows the cluster's initial configuration
 */
function roleOf(
  deps: StatusSources,
  phase: 'idle' | 'probing' | 'preparing' | 'leading',
  votes: boolean,
  isBootstrapped: boolean,
): [LogStatus['role'], string] {
  const stopped = whyStopped(deps);
  if (stopped !== '') return ['stopped', stopped];
  if (!isBootstrapped) return ['founding', foundingReason(deps)];
  if (!votes) return ['learner', learnerReason(deps)];
  if (deps.stateManager.trust.unusableReason !== '')
    return ['follower', deps.stateManager.trust.unusableReason];
  if (phase === 'leading') return ['leader', ''];
  if (deps.options.witness) return ['witness', ''];
  const why = deps.serving.isStateBehindLog ? WAITING_FOR_SNAPSHOT : '';
  return [phase === 'idle' ? 'follower' : 'candidate', why];
}

function foundingReason({ node, options }: StatusSources): string {
  if (node.knowsCluster) return 'its data directory is new: it is copying all data from the other replicas';
  if (options.initialMembers === null) return 'it is waiting for the members of the cluster to connect';
  // Quarantine (moving damaged files aside) forbids a replica to take part in bootstrapping.
  return options.mayBootstrap
    ? 'waiting for all founding members'
    : 'its data directory was quarantined: it is waiting for a peer that knows the cluster. If there is none, restore a backup';
}

function learnerReason({ node, identity, options, service }: StatusSources): string {
  const members = node.configurations.latest?.configuration.members ?? [];
  const listed = members.find(({ replicaId }) => replicaId === identity.replicaId);
  if (listed === undefined) {
    if (node.configurations.listsMember(identity)) return 'it is not a member: it was removed';
    const { howToAdd } = service.hints;
    // The initial members that it was started with may be those of the past, or of the future.
    return options.initialMembers?.length
      ? `it is not a member: it was removed, or has not been added yet; ${howToAdd}`
      : `it is not a member: ${howToAdd}`;
  }
  if (listed.incarnation !== identity.incarnation)
    return 'it lost its disk (the configuration lists another incarnation), and does not vote until it is readmitted';
  return listed.promoteTo === undefined ? '' : `it will be a ${listed.promoteTo} when it has caught up`;
}

/**
 * What this replica still has to catch up on, or '' if nothing. A rolling restart should wait for '' before it stops
 * the next replica, even if this replica is ready. A lost disk counts only for a voter or witness: the cluster does not
 * depend on a learner's vote.
 */
function catchingUpReason({ serving, stateManager, node, identity, ports }: StatusSources): string {
  const { configurations, leader } = node;
  // A readmission takes effect alpha slots after it is chosen. Until then, quorums still count the lost disk.
  const isLostDisk = ({ replicaId, role, incarnation }: Member): boolean =>
    replicaId === identity.replicaId && role !== 'learner' && incarnation !== identity.incarnation;
  if (configurations.from(node.chosenThrough + 1).some(({ members }) => members.some(isLostDisk)))
    return 'it lost its disk, and cannot vote yet';
  if (leader === 0 || !serving.isFarBehind) return '';
  if (ports.state.appliedThrough === 0) return 'it has no data yet';
  if (stateManager.snapshots.copying !== null) return 'it is receiving a snapshot';
  return `it is ${serving.slotsBehind(node.peerChosenThrough(leader))} slots behind the leader`;
}

function membersOf(deps: StatusSources, configuration: Configuration | undefined): LogStatus['members'] {
  return (configuration?.members ?? []).map((member) => {
    const isSelf = member.replicaId === deps.identity.replicaId;
    return {
      id: member.replicaId,
      address: deps.neighbors.addressOf(member),
      role: member.role,
      incarnation: member.incarnation,
      connected: isSelf || deps.neighbors.find(member) !== undefined,
      chosenThrough: isSelf ? deps.node.chosenThrough : deps.node.peerChosenThrough(member.replicaId),
      level: deps.versions.ofMember(member),
      holdsUpgrade: deps.versions.isHeldBy(member),
      site: deps.sites.siteOf(member),
      roundTripMs: deps.sites.roundTripTo(member.replicaId),
    };
  });
}
