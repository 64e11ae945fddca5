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
  | 'driver'
  | 'neighbours'
  | 'levels'
  | 'down'
  | 'isStopped'
  | 'keeper'
  | 'serving'
  | 'requests'
  | 'watches'
>;

export function describeStatus(deps: StatusSources): ReplicaStatus {
  const { node, driver, identity, ports, options } = deps;
  const { phase, votes, founded, leader, ballot, clusterId } = node.status();
  const { state } = ports;
  const { copying, applyFailure } = deps.keeper;
  const [role, reason] = roleOf(deps, phase, votes, founded);
  const catchingUp = whyCatchingUp(deps);
  const busiest = deps.requests.shares.busiest((token) => state.rights.nameOf(token));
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
    cutThrough: driver.cutThrough,
    revision: state.revision,
    stateHash: state.stateHash,
    incarnation: identity.incarnation,
    ready: isReady(deps, leader),
    ...(catchingUp !== '' && { catchingUp }),
    ...(applyFailure !== null && { applyFailure }),
    down: [...deps.down],
    needsToken: state.rights.enabled,
    pendingRequests: deps.requests.unanswered,
    ...(busiest.length > 0 && { busiest }),
    watches: deps.watches.size,
    compactRevision: state.compactRevision,
    history: describeHistory(state, options.history),
    ...(copying !== null && { copying }),
    configurationSlot: node.history.latest?.slot ?? 0,
    level: deps.levels.present,
    ownLevel: deps.levels.own,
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
  if (!deps.driver.takesWrites) return ['stopped', 'its log failed, so it does not vote'];
  if (deps.node.rolledBack) return ['stopped', 'its data directory was rolled back to an older copy'];
  const muted = deps.ports.transport.whyMuted?.() ?? '';
  if (muted !== '') return ['stopped', muted];
  if (!founded) {
    if (deps.node.knowsCluster)
      return ['founding', 'its data directory is new: it is copying all data from the other replicas'];
    const why = deps.options.mayFound
      ? 'waiting for all founding members'
      : 'its data directory was quarantined: it is waiting for a peer that knows the cluster';
    return ['founding', why];
  }
  if (!votes) return ['learner', whyLearner(deps)];
  if (deps.keeper.trouble !== '') return ['follower', deps.keeper.trouble];
  if (phase === 'leading') return ['leader', ''];
  if (deps.options.witness) return ['witness', ''];
  const why = deps.serving.isStateBehindLog
    ? 'it is waiting for a snapshot from a peer: the slots that its state needs are no longer in its log'
    : '';
  return [phase === 'idle' ? 'follower' : 'candidate', why];
}

function whyLearner({ node, identity, options }: StatusSources): string {
  const members = node.history.latest?.configuration.members ?? [];
  const named = members.find(({ replicaId }) => replicaId === identity.replicaId);
  if (named === undefined) {
    const hint =
      node.history.names(identity) || options.founding?.length
        ? 'it was removed'
        : 'add it with kvctl member add';
    return `it is not a member: ${hint}`;
  }
  if (named.incarnation !== identity.incarnation)
    return 'it lost its disk (the configuration lists another incarnation), and does not vote until it is readmitted';
  return named.promoteTo === undefined ? '' : `it will be a ${named.promoteTo} when it has caught up`;
}

/** Can a linearizable request be served, here or by the leader? */
function isReady(deps: StatusSources, leader: number): boolean {
  if (deps.isStopped() || deps.keeper.trouble !== '' || leader === 0) return false;
  // The replica could forward requests. But if it counted as ready while unable to vote, a rolling restart would stop
  // the next replica, and the majority would be lost.
  if (!deps.driver.takesWrites || deps.node.rolledBack) return false;
  if (deps.ports.transport.whyMuted?.()) return false;
  if (deps.serving.isStateBehindLog) return false;
  // Until this replica knows slot 1, the leader may be the only one that does.
  if (!deps.node.history.founded) return false;
  if (leader === deps.identity.replicaId) return deps.node.isEstablished;
  return deps.neighbours.has(leader);
}

/**
 * Why the next replica should not be stopped yet, as a rolling restart does once this one is ready. A learner that is
 * never to vote, or has yet to vote for the first time, does not hold that up.
 */
function whyCatchingUp({ serving, node, identity, ports }: StatusSources): string {
  const { history, leader } = node;
  const named = history.latest?.configuration.members.find(
    ({ replicaId }) => replicaId === identity.replicaId,
  );
  if (named !== undefined && named.role !== 'learner' && named.incarnation !== identity.incarnation)
    return 'it lost its disk, and cannot vote yet';
  if (leader === 0 || !serving.isFarBehind) return '';
  if (ports.state.appliedThrough === 0) return 'it has no data yet';
  return `it is ${serving.behind(node.peerChosenThrough(leader))} slots behind the leader`;
}

function membersOf(deps: StatusSources, configuration: Configuration | undefined): ReplicaStatus['members'] {
  return (configuration?.members ?? []).map((member) => {
    const self = member.replicaId === deps.identity.replicaId;
    return {
      id: member.replicaId,
      address: deps.neighbours.addressOf(member),
      role: member.role,
      incarnation: member.incarnation,
      connected: self || deps.neighbours.with(member) !== undefined,
      chosenThrough: self ? deps.node.chosenThrough : deps.node.peerChosenThrough(member.replicaId),
      level: deps.levels.ofMember(member),
    };
  });
}
