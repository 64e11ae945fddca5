/**
 * Decides whether a replica is ready: whether it can serve a linearizable request, itself or through the leader. The
 * decision is the reason itself, so a replica that is not ready always has one.
 */
import { type Configuration, faultToleranceOf, type Member, votersOf } from '@kvd/paxos';
import type { ReplicaComponents } from './components.js';

export type ReadinessSources = Pick<
  ReplicaComponents,
  | 'identity'
  | 'ports'
  | 'service'
  | 'node'
  | 'logDriver'
  | 'neighbors'
  | 'versions'
  | 'membership'
  | 'isStopped'
  | 'stateManager'
  | 'serving'
>;

export const WAITING_FOR_SNAPSHOT =
  'it is waiting for a snapshot from a peer: the slots that its state needs are no longer in its log';

/**
 * Why the replica does not vote at all, or '' if it does. It could still forward requests. But if it counted as ready,
 * a rolling restart would stop the next replica, and the majority would be lost.
 */
export function whyStopped({ isStopped, logDriver, node, ports }: ReadinessSources): string {
  if (isStopped()) return 'stopped';
  if (!logDriver.isWritable) return 'its log failed, so it does not vote';
  if (node.rolledBack) return 'its data directory was rolled back to an older copy';
  return ports.transport.whyMuted?.() ?? '';
}

/** Returns '' if the replica is ready. `roleReason` is why it is not an ordinary voter, or ''. */
export function whyNotReady(deps: ReadinessSources, roleReason: string): string {
  const { node, identity, neighbors } = deps;
  const stopped = whyStopped(deps);
  if (stopped !== '') return sentences(stopped, deps.logDriver.failureMessage);
  const { trust, divergence, isLoadingSnapshot } = deps.stateManager;
  const { unusableReason, contest } = trust;
  if (unusableReason !== '' || isLoadingSnapshot)
    return sentences(
      unusableReason,
      isLoadingSnapshot ? 'it has received a snapshot, and is restoring its state' : '',
    );
  // Such a replica does not lead, so this may be why there is no leader.
  const { whyReplayWaits } = deps.stateManager.logKeeper;
  if (whyReplayWaits !== '') return whyReplayWaits;
  // Slot 1 holds the initial configuration. Until this replica has learned it, only the leader may know it.
  if (node.leader === 0 || !node.configurations.isBootstrapped) return whyNoLeader(deps, roleReason);
  if (deps.serving.isStateBehindLog) return WAITING_FOR_SNAPSHOT;
  if (node.leader === identity.replicaId && !node.isEstablished)
    return 'it was just elected, and is learning what earlier leaders have committed';
  if (node.leader !== identity.replicaId && !neighbors.has(node.leader))
    return `the leader, replica ${node.leader}, is not responding`;
  if (deps.versions.isBelowMinimum) return deps.versions.belowMinimumReason;
  const { contestedIndex } = trust.current;
  const place = contestedIndex === null ? `after slot ${contest?.slot}` : `at index ${contestedIndex}`;
  if (contest !== null || contestedIndex !== null)
    return sentences(
      `the states of the replicas differ ${place}, and no majority of the voters has decided which is right`,
      divergence.lacksContentHash ? "this replica's hash() fails or is missing, so it does not count" : '',
      trust.isCopy ? "this replica's state is a mere copy of a peer's, so it does not count" : '',
      'if a voter is down, start it with the same program, and otherwise recover the cluster from the replica that you trust',
    );
  if (!trust.isConfirmed) return 'it is waiting for the other replicas to confirm its history';
  return deps.service.whyNotReady?.() ?? '';
}

function whyNoLeader(deps: ReadinessSources, roleReason: string): string {
  const { identity, node, neighbors, ports } = deps;
  const duplicate = ports.transport.duplicateIdAddress ?? '';
  if (duplicate !== '')
    return `the id ${identity.replicaId} is already in use by the member that runs at ${duplicate}: start this replica with another id and a new data directory`;
  const configuration = node.configurations.latest?.configuration;
  // Only a member hears from the leader, so any other replica knows nothing about a quorum.
  if (configuration?.members.some(({ replicaId }) => replicaId === identity.replicaId) === true)
    return sentences(roleReason, describeQuorum(deps, configuration));
  const problems = neighbors.peersToDial(configuration).map(({ id }) => {
    const problem = ports.transport.whyUnreachable?.(id) ?? '';
    return problem === '' ? '' : `replica ${id} ${problem}`;
  });
  return sentences(roleReason || 'no leader is known', ...problems);
}

function describeQuorum(deps: ReadinessSources, configuration: Configuration): string {
  const voters = votersOf(configuration);
  const problems = voters.flatMap((member) => {
    const problem = whyNoVote(deps, member);
    return problem === '' ? [] : [`replica ${member.replicaId} ${problem}`];
  });
  const { acceptQuorum, prepareQuorum } = faultToleranceOf(configuration);
  const needed = Math.max(acceptQuorum, prepareQuorum);
  const available = voters.length - problems.length;
  const summary =
    available < needed
      ? `no leader is known, and there is no quorum: ${available} of ${voters.length} voters can vote, and it takes ${needed}`
      : 'no leader is known yet, although a quorum is connected';
  return sentences(summary, ...problems);
}

/** What this replica can tell without being the leader. */
function whyNoVote({ identity, neighbors, ports, membership }: ReadinessSources, member: Member): string {
  const LOST_DISK = 'has lost its disk, and only a leader can readmit it';
  if (member.replicaId === identity.replicaId)
    return member.incarnation === identity.incarnation ? '' : LOST_DISK;
  const unreachable = ports.transport.whyUnreachable?.(member.replicaId) ?? '';
  if (unreachable !== '') return unreachable;
  if (neighbors.find(member) === undefined)
    return neighbors.has(member.replicaId) ? LOST_DISK : 'is not connected';
  // A replica that cannot write its log reports no write latency.
  return membership.progress.reports.freshReportOf(member)?.slowMs === null ? 'cannot write its log' : '';
}

function sentences(...parts: readonly string[]): string {
  return parts.filter((part) => part !== '').join('; ');
}
