/** Creates a replica's Paxos core, and supplies its options and callbacks. */
import { PaxosNode } from '@kvd/paxos';
import type { ReplicaContext } from './replica-context.js';

export interface CoreDependencies
  extends Pick<ReplicaContext, 'identity' | 'options' | 'ports' | 'levels' | 'neighbours' | 'ticks'> {
  /** See NodeOptions. */
  readonly mayServe: () => boolean;
  readonly isAwaited: () => boolean;
}

export function makeCore(deps: CoreDependencies): PaxosNode {
  const { identity, options, ports, levels, neighbours, ticks, mayServe, isAwaited } = deps;
  const { promiseEntries, contacts = [] } = options;
  const founding = options.founding ?? [];
  const create = ports.core ?? ((nodeOptions, log) => new PaxosNode(nodeOptions, log));
  return create(
    {
      identity,
      founding,
      newClusterId: options.newClusterId,
      mayFound: options.mayFound,
      alpha: options.alpha,
      acceptQuorum: options.acceptQuorum ?? 0,
      foundingLevel: () => levels.ofFounders(founding),
      contacts: () => [...neighbours.ids, ...contacts.map(({ id }) => id)],
      appliedCounter: () => ports.state.leader.counter,
      mayServe,
      isAwaited,
      isLate: (peer) => ports.transport.isLate(peer),
      timing: {
        electionTicks: ticks(options.electionTimeoutMs),
        heartbeatTicks: ticks(options.heartbeatMs),
      },
      inFlightSlots: options.inFlightSlots,
      ...(promiseEntries !== undefined && { promiseEntries }),
      random: ports.random,
    },
    ports.log.recovered,
  );
}
