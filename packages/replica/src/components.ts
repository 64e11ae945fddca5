/**
 * The replica context plus all components that do a replica's work. Code that drives or describes the components uses
 * this; the components themselves do not (replica-context.ts).
 */
import { PaxosNode } from '@kvd/paxos';
import type { ReplicaContext } from './replica-context.js';
import type { CatchUp } from './log/catch-up.js';
import type { Membership } from './membership/membership.js';
import type { RequestServer } from './requests/request-server.js';
import type { Serving } from './serving.js';
import type { StateKeeper } from './state/state-keeper.js';
import type { WatchHub } from './watches/watch-hub.js';
import type { WatchRights } from './watches/watch-rights.js';

export interface ReplicaComponents extends ReplicaContext {
  readonly membership: Membership;
  readonly keeper: StateKeeper;
  readonly serving: Serving;
  readonly requests: RequestServer;
  readonly watches: WatchHub;
  readonly watchRights: WatchRights;
  readonly catchUp: CatchUp;
}

/** Creates a replica's Paxos core and supplies its options and callbacks. */
export function makeCore(replica: ReplicaComponents): PaxosNode {
  const { identity, options, ports, levels, neighbours } = replica;
  const { promiseEntries, contacts = [] } = options;
  const founding = options.founding ?? [];
  const make = ports.core ?? ((...of) => new PaxosNode(...of));
  return make(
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
      mayServe: () => !replica.serving.isStateBehindLog,
      isAwaited: () => replica.watches.size > 0 && levels.isPrompt(replica.node.leader),
      isLate: (peer) => ports.transport.isLate(peer),
      timing: {
        electionTicks: replica.ticks(options.electionTimeoutMs),
        heartbeatTicks: replica.ticks(options.heartbeatMs),
      },
      inFlightSlots: options.inFlightSlots,
      ...(promiseEntries !== undefined && { promiseEntries }),
      random: ports.random,
    },
    ports.log.recovered,
  );
}
