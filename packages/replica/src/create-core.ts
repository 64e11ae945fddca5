/** Creates a replica's Paxos core, and supplies its options and callbacks. */
import { PaxosNode } from '@kvd/paxos';
import type { ReplicaContext } from './replica-context.js';

export interface CoreDependencies
  extends Pick<ReplicaContext, 'identity' | 'options' | 'ports' | 'versions' | 'neighbors' | 'toTicks'> {
  /** See NodeOptions. */
  readonly mayServe: () => boolean;
  readonly wantsChosenNotice: () => boolean;
}

export function createCore(deps: CoreDependencies): PaxosNode {
  const { identity, options, ports, versions, neighbors, toTicks, mayServe, wantsChosenNotice } = deps;
  const { promiseEntries, contacts = [] } = options;
  const founding = options.founding ?? [];
  const create = ports.createCore ?? ((nodeOptions, log) => new PaxosNode(nodeOptions, log));
  return create(
    {
      identity,
      founding,
      newClusterId: options.newClusterId,
      mayFound: options.mayFound,
      alpha: options.alpha,
      acceptQuorum: options.acceptQuorum ?? 0,
      foundingVersion: () => versions.ofFounders(founding),
      contacts: () => [...neighbors.ids, ...contacts.map(({ id }) => id)],
      appliedCounter: () => ports.state.leader.counter,
      mayServe,
      wantsChosenNotice,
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
