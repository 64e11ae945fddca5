/** The machines of a run and their judges, as faults, clients and scenarios see them. */
import type { ReplicaId } from '@kvd/paxos';
import type { Told } from '../judges/told.js';
import type { Host } from '../machine/host.js';
import type { Surroundings } from '../machine/surroundings.js';
import type { Target } from '../plan/plan.js';
import type { Reference } from '../reference/reference.js';

export interface Cluster extends Surroundings {
  /** The machines that a plan numbers. Replica N is at index N - 1; spares come last. */
  readonly hosts: readonly Host[];
  readonly founders: readonly Host[];
  /** The hosts, followed by their twins. */
  readonly machines: readonly Host[];
  readonly reference: Reference;
  readonly told: Told;
  /** The replicas that began to lead, in order. */
  readonly leaderships: readonly { readonly atMs: number; readonly id: ReplicaId }[];
  /** True when the scenario loses more disks than the members survive. */
  readonly isHopeless: boolean;
  /** Adds a second machine for the same replica. */
  addTwin(host: Host): Host;
}

/** The machine that a plan means. `leader` is the leader of the highest ballot, or the first machine if nobody leads. */
export function findTarget({ hosts }: Cluster, target: Target): Host {
  if (target !== 'leader') return hosts[(target - 1) % hosts.length] as Host;
  return hosts.reduce((leader, host) => (counterOf(host) > counterOf(leader) ? host : leader));
}

/** The counter of the ballot that this machine leads with, or 0 if it does not lead. */
function counterOf({ replica }: Host): number {
  return replica?.node.isLeading === true ? Number(replica.node.status().ballot.split('.')[0]) : 0;
}
