/**
 * Wires up fault injection: failures of Paxos roles, and in a local development cluster (`kvctl cluster`) also slow
 * disks and network partitions.
 */
import type { Replica } from '@kvd/store-service';
import { isLoopback, type ReplicaHost, systemClock } from '@kvd/host';
import { Chaos, seededRandom } from '../faults/chaos.js';
import { LinkFaults } from '../faults/link-faults.js';
import { LocalCluster } from '../faults/local-cluster.js';
import { SlowLog } from '../faults/slow-log.js';
import { LocalRoutes } from '../http/routes/console/local-routes.js';
import type { DaemonContext, Later } from './context.js';

/** Wraps the Paxos log so that a slow disk can be simulated. Returns null outside a local development cluster. */
export function createSlowLog({ directory, localCluster }: DaemonContext): SlowLog | null {
  return localCluster === '' ? null : new SlowLog(directory.opened.log, systemClock);
}

/** The gate of the peer mesh. It forbids nothing until /v1/local injects a partition. */
export function createLinkFaults(later: Later<{ readonly host: ReplicaHost }>): LinkFaults {
  return new LinkFaults(systemClock, () => later().host.mesh.enforceGate());
}

/** Chaos makes the replica's acceptor, learner or proposer fail at random. It is off by default. */
export function createChaos({ options, log }: DaemonContext, replica: Replica): Chaos {
  return new Chaos(options.chaos, {
    replica,
    random: options.chaosSeed === null ? Math.random : seededRandom(options.chaosSeed),
    clock: systemClock,
    log: (event, fields) => log('info', event, fields),
  });
}

interface LocalRoutesDependencies {
  readonly linkFaults: LinkFaults;
  readonly slowLog: SlowLog | null;
  readonly chaos: Chaos;
}

/** Creates the HTTP routes /v1/local, which inject faults. Returns null outside a local development cluster. */
export function createLocalRoutes(
  { options, localCluster, lifecycle }: DaemonContext,
  { linkFaults, slowLog, chaos }: LocalRoutesDependencies,
): LocalRoutes | null {
  if (slowLog === null) return null;
  return new LocalRoutes({
    replicaId: options.id,
    cluster: new LocalCluster(localCluster, systemClock),
    linkFaults,
    slowLog,
    chaos,
    // The routes are disabled if other machines can reach this replica.
    isReachable: () => !isLoopback(lifecycle.listening().host),
  });
}
