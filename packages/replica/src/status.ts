/** Describes a replica for GET /v1/status, with the reason if it is not an ordinary voter. */
import type { Configuration } from '@kvd/paxos';
import type { ReplicaStatus } from './api.js';
import { describeHistory } from './leadership/retention.js';
import type { ReplicaComponents } from './components.js';

export function describeStatus(replica: ReplicaComponents): ReplicaStatus {
  const { node, driver, identity, ports, options } = replica;
  const { phase, votes, founded, leader, ballot, clusterId } = node.status();
  const { state } = ports;
  const { copying, applyFailure } = replica.keeper;
  const [role, reason] = roleOf(replica, phase, votes, founded);
  const catchingUp = whyCatchingUp(replica);
  const busiest = replica.requests.shares.busiest((token) => state.rights.nameOf(token));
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
    ready: isReady(replica, leader),
    ...(catchingUp !== '' && { catchingUp }),
    ...(applyFailure !== null && { applyFailure }),
    down: [...replica.down],
    needsToken: state.rights.enabled,
    pendingRequests: replica.requests.unanswered,
    ...(busiest.length > 0 && { busiest }),
    watches: replica.watches.size,
    compactRevision: state.compactRevision,
    history: describeHistory(state, options.history),
    ...(copying !== null && { copying }),
    configurationSlot: node.history.latest?.slot ?? 0,
    level: replica.levels.present,
    ownLevel: replica.levels.own,
    members: membersOf(replica, node.history.latest?.configuration),
  };
}

function roleOf(
  replica: ReplicaComponents,
  phase: 'idle' | 'probing' | 'preparing' | 'leading',
  votes: boolean,
  founded: boolean,
): [ReplicaStatus['role'], string] {
  if (replica.stopped) return ['stopped', 'stopped'];
  if (!replica.driver.takesWrites) return ['stopped', 'its log failed, so it does not vote'];
  if (replica.node.rolledBack) return ['stopped', 'its data directory was rolled back to an older copy'];
  const muted = replica.ports.transport.whyMuted?.() ?? '';
  if (muted !== '') return ['stopped', muted];
  if (!founded) {
    if (replica.node.knowsCluster)
      return ['founding', 'its directory is new: it learns everything from the others'];
    const why = replica.options.mayFound
      ? 'waits for every founding member'
      : 'its directory was set aside: it waits for a peer that knows the cluster';
    return ['founding', why];
  }
  if (!votes) return ['learner', whyLearner(replica)];
  if (replica.keeper.trouble !== '') return ['follower', replica.keeper.trouble];
  if (phase === 'leading') return ['leader', ''];
  if (replica.options.witness) return ['witness', ''];
  const why = replica.serving.isStateBehindLog
    ? 'it waits for a snapshot from a peer: its log no longer has what its state lacks'
    : '';
  return [phase === 'idle' ? 'follower' : 'candidate', why];
}

function whyLearner({ node, identity, options }: ReplicaComponents): string {
  const members = node.history.latest?.configuration.members ?? [];
  const named = members.find(({ replicaId }) => replicaId === identity.replicaId);
  if (named === undefined) {
    const hint =
      node.history.names(identity) || options.founding?.length
        ? 'it was removed'
        : 'kvctl member add makes it one';
    return `it is no member: ${hint}`;
  }
  if (named.incarnation !== identity.incarnation)
    return 'it lost its disk (the configuration names another incarnation), and does not vote until it is admitted again';
  return named.promoteTo === undefined ? '' : `it will be a ${named.promoteTo} when it has caught up`;
}

/** Can a linearizable request be served, here or by the leader? */
function isReady(replica: ReplicaComponents, leader: number): boolean {
  if (replica.stopped || replica.keeper.trouble !== '' || leader === 0) return false;
  // The replica could forward requests. But if it counted as ready while unable to vote, a rolling restart would stop
  // the next replica, and the majority would be lost.
  if (!replica.driver.takesWrites || replica.node.rolledBack) return false;
  if (replica.ports.transport.whyMuted?.()) return false;
  if (replica.serving.isStateBehindLog) return false;
  // Until this replica knows slot 1, the leader may be the only one that does.
  if (!replica.node.history.founded) return false;
  if (leader === replica.identity.replicaId) return replica.node.isEstablished;
  return replica.neighbours.has(leader);
}

/**
 * Why the next replica should not be stopped yet, as a rolling restart does once this one is ready. A learner that is
 * never to vote, or has yet to vote for the first time, does not hold that up.
 */
function whyCatchingUp({ serving, node, identity, ports }: ReplicaComponents): string {
  const { history, leader } = node;
  const named = history.latest?.configuration.members.find(
    ({ replicaId }) => replicaId === identity.replicaId,
  );
  if (named !== undefined && named.role !== 'learner' && named.incarnation !== identity.incarnation)
    return 'it lost its disk, and has no vote yet';
  if (leader === 0 || !serving.isFarBehind) return '';
  if (ports.state.appliedThrough === 0) return 'it has no data yet';
  return `it is ${serving.behind(node.peerChosenThrough(leader))} slots behind the leader`;
}

function membersOf(
  replica: ReplicaComponents,
  configuration: Configuration | undefined,
): ReplicaStatus['members'] {
  return (configuration?.members ?? []).map((member) => {
    const self = member.replicaId === replica.identity.replicaId;
    return {
      id: member.replicaId,
      address: replica.neighbours.addressOf(member),
      role: member.role,
      incarnation: member.incarnation,
      connected: self || replica.neighbours.with(member) !== undefined,
      chosenThrough: self ? replica.node.chosenThrough : replica.node.peerChosenThrough(member.replicaId),
      level: replica.levels.ofMember(member),
    };
  });
}
