/** The machines and invariant checkers of a run, as seen by faults, clients and scenarios. */
import type { ReplicaId } from '@kvd/paxos';
import type { MonotonicReadChecker } from '../checkers/monotonic-reads.js';
import type { Host } from '../machine/host.js';
import type { MachineContext } from '../machine/machine-context.js';
import type { FaultTarget } from '../plan/plan.js';
import type { ReferenceModel } from '../reference/reference.js';

export interface SimCluster extends MachineContext {
  /** The machines that the plan refers to by id. Replica N is at index N - 1; spares come last. */
  readonly hosts: readonly Host[];
  readonly foundingHosts: readonly Host[];
  /** The hosts, followed by their duplicate incarnations. */
  readonly machines: readonly Host[];
  readonly reference: ReferenceModel;
  readonly monotonicReads: MonotonicReadChecker;
  /** Each time a replica became leader, in order. */
  readonly leaderships: readonly { readonly atMs: number; readonly id: ReplicaId }[];
  /** True if the scenario loses more disks than the membership tolerates. */
  readonly isUnrecoverable: boolean;
  /** Adds a second machine for the same replica. */
  addDuplicate(host: Host): Host;
}

/**
 * Resolves a plan's target to a machine. `leader` is the leader with the highest ballot, or the first machine if there
 * is no leader.
 */
export function findTarget({ hosts }: SimCluster, target: FaultTarget): Host {
  if (target !== 'leader') return hosts[(target - 1) % hosts.length] as Host;
  return hosts.reduce((leader, host) => (counterOf(host) > counterOf(leader) ? host : leader));
}

/** The counter of this machine's ballot if it is a leader, otherwise 0. */
function counterOf({ replica }: Host): number {
  return replica?.node.isLeading === true ? Number(replica.node.status().ballot.split('.')[0]) : 0;
}
