/**
 * Creates a replica's Paxos core (the consensus logic, without I/O) from the replica's options and its stored log.
 * NodeOptions in @kvd/paxos documents each option.
 */
import { PaxosNode } from '@kvd/paxos';
import type { ReplicaContext } from './replica-context.js';

/** The read rounds that may be in flight when the quorum is far away, so that a read seldom waits for an earlier one. */
const DISTANT_READ_ROUNDS_MAX = 16;

export interface CoreDependencies
  extends Pick<ReplicaContext, 'identity' | 'options' | 'ports' | 'versions' | 'neighbors' | 'toTicks'> {
  /** False while this replica can get its state only from a peer. It must not lead then. */
  readonly mayServe: () => boolean;
  /** True if something here waits for the next chosen slot, so that the leader should announce it at once. */
  readonly wantsChosenNotice: () => boolean;
  readonly campaignDelayTicks: () => number;
  readonly isQuorumDistant: () => boolean;
}

export function createCore(deps: CoreDependencies): PaxosNode {
  const { identity, options, ports, versions, neighbors, toTicks, mayServe, wantsChosenNotice } = deps;
  const { promiseEntries, seedPeers = [] } = options;
  const initialMembers = options.initialMembers ?? [];
  const create = ports.createCore ?? ((nodeOptions, log) => new PaxosNode(nodeOptions, log));
  return create(
    {
      identity,
      initialMembers,
      newClusterId: options.newClusterId,
      mayBootstrap: options.mayBootstrap,
      alpha: options.alpha,
      // 0 means a majority.
      acceptQuorum: options.acceptQuorum ?? 0,
      // The cluster version (feature level) that all initial members support.
      initialClusterVersion: () => versions.ofInitialMembers(initialMembers),
      seedPeers: () => [...neighbors.ids, ...seedPeers.map(({ id }) => id)],
      // The highest ballot counter that the state machine has applied. A new ballot must be above it.
      appliedCounter: () => ports.state.leader.counter,
      mayServe,
      wantsChosenNotice,
      campaignDelayTicks: deps.campaignDelayTicks,
      readRoundsMax: () => (deps.isQuorumDistant() ? DISTANT_READ_ROUNDS_MAX : 1),
      isBacklogged: (peer) => ports.transport.isBacklogged(peer),
      timing: {
        electionTicks: toTicks(options.electionTimeoutMs),
        heartbeatTicks: toTicks(options.heartbeatMs),
      },
      inFlightSlots: options.inFlightSlots,
      ...(promiseEntries !== undefined && { promiseEntries }),
      random: ports.random,
    },
    ports.log.recovered,
  );
}
