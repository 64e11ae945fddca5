/** Describes a replica for GET /v1/status, with the reason if it is not an ordinary voter. */
import type { Configuration } from '@kvd/paxos';
import type { ReplicaStatus } from './api.js';
import { describeHistory } from './leadership/retention.js';
import type { ReplicaComponents } from './components.js';

export type StatusSources = Pick<
  ReplicaComponents,
  | 'identity'
  | 'options'
  | 'ports'
  | 'node'
  | 'logDriver'
  | 'neighbors'
  | 'versions'
  | 'killedRoles'
  | 'isStopped'
  | 'stateManager'
  | 'serving'
  | 'requests'
  | 'watches'
>;

export function describeStatus(deps: StatusSources): ReplicaStatus {
  const { node, logDriver, identity, ports, options } = deps;
  const { phase, votes, founded, leader, ballot, clusterId } = node.status();
  const { state } = ports;
  const { copying, applyFailure } = deps.stateManager;
  const [role, reason] = roleOf(deps, phase, votes, founded);
  const catchingUp = catchingUpReason(deps);
  const busiest = deps.requests.scheduler.busiest((token) => state.authState.nameOf(token));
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
    revision: state.revision,
    stateHash: state.stateHash,
    incarnation: identity.incarnation,
    ready: isReady(deps, leader),
    ...(catchingUp !== '' && { catchingUp }),
    ...(applyFailure !== null && { applyFailure }),
    down: [...deps.killedRoles],
    needsToken: state.authState.enabled,
    pendingRequests: deps.requests.unanswered,
    ...(busiest.length > 0 && { busiest }),
    watches: deps.watches.size,
    compactRevision: state.compactRevision,
    history: describeHistory(state, options.history),
    ...(copying !== null && { copying }),
    configurationSlot: node.history.latest?.slot ?? 0,
    level: deps.versions.current,
    ownLevel: deps.versions.supported,
    members: membersOf(deps, node.history.latest?.configuration),
  };
}

function roleOf(
  deps: StatusSources,
  phase: 'idle' | 'probing' | 'preparing' | 'leading',
  votes: boolean,
  founded: boolean,
): [ReplicaStatus['role'], string] {
  if (deps.isStopped()) return ['stopped', 'stopped'];
  if (!deps.logDriver.isWritable) return ['stopped', 'its log failed, so it does not vote'];
  if (deps.node.rolledBack) return ['stopped', 'its data directory was rolled back to an older copy'];
  const muted = deps.ports.transport.whyMuted?.() ?? '';
  if (muted !== '') return ['stopped', muted];
  if (!founded) {
    if (deps.node.knowsCluster)
      return ['founding', 'its data directory is new: it is copying all data from the other replicas'];
    const reason = deps.options.mayFound
      ? 'waiting for all founding members'
      : 'its data directory was quarantined: it is waiting for a peer that knows the cluster';
    return ['founding', reason];
  }
  if (!votes) return ['learner', learnerReason(deps)];
  if (deps.stateManager.unusableReason !== '') return ['follower', deps.stateManager.unusableReason];
  if (phase === 'leading') return ['leader', ''];
  if (deps.options.witness) return ['witness', ''];
  const why = deps.serving.isStateBehindLog
    ? 'it is waiting for a snapshot from a peer: the slots that its state needs are no longer in its log'
    : '';
  return [phase === 'idle' ? 'follower' : 'candidate', why];
}

function learnerReason({ node, identity, options }: StatusSources): string {
  const members = node.history.latest?.configuration.members ?? [];
  const listed = members.find(({ replicaId }) => replicaId === identity.replicaId);
  if (listed === undefined) {
    const hint =
      node.history.lists(identity) || options.founding?.length
        ? 'it was removed'
        : 'add it with kvctl member add';
    return `it is not a member: ${hint}`;
  }
  if (listed.incarnation !== identity.incarnation)
    return 'it lost its disk (the configuration lists another incarnation), and does not vote until it is readmitted';
  return listed.promoteTo === undefined ? '' : `it will be a ${listed.promoteTo} when it has caught up`;
}

/** Can a linearizable request be served, here or by the leader? */
function isReady(deps: StatusSources, leader: number): boolean {
  if (deps.isStopped() || deps.stateManager.unusableReason !== '' || leader === 0) return false;
  // The replica could forward requests. But if it counted as ready while unable to vote, a rolling restart would stop
  // the next replica, and the majority would be lost.
  if (!deps.logDriver.isWritable || deps.node.rolledBack) return false;
  if (deps.ports.transport.whyMuted?.()) return false;
  if (deps.serving.isStateBehindLog) return false;
  // Until this replica knows slot 1, the leader may be the only one that does.
  if (!deps.node.history.founded) return false;
  if (leader === deps.identity.replicaId) return deps.node.isEstablished;
  return deps.neighbors.has(leader);
}

/**
 * Why the next replica should not be stopped yet, as a rolling restart does once this one is ready. A learner that is
 * never to vote, or has yet to vote for the first time, does not hold that up.
 */
function catchingUpReason({ serving, node, identity, ports }: StatusSources): string {
  const { history, leader } = node;
  const listed = history.latest?.configuration.members.find(
    ({ replicaId }) => replicaId === identity.replicaId,
  );
  if (listed !== undefined && listed.role !== 'learner' && listed.incarnation !== identity.incarnation)
    return 'it lost its disk, and cannot vote yet';
  if (leader === 0 || !serving.isFarBehind) return '';
  if (ports.state.appliedThrough === 0) return 'it has no data yet';
  return `it is ${serving.slotsBehind(node.peerChosenThrough(leader))} slots behind the leader`;
}

function membersOf(deps: StatusSources, configuration: Configuration | undefined): ReplicaStatus['members'] {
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
    };
  });
}
