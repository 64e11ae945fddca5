/**
 * The view of a simulator run that faults, clients and scenarios get: its machines and invariant checkers. `World`
 * (world.ts) implements it.
 *
 * A `Host` is one simulated machine, which runs one replica. The plan is the seed-generated description of the run.
 */
import type { ReplicaId } from '@kvd/paxos';
import type { MonotonicReadChecker } from '../checkers/monotonic-reads.js';
import type { Host } from '../machine/host.js';
import type { MachineContext } from '../machine/machine-context.js';
import type { FaultTarget } from '../plan/plan.js';
import type { ReferenceModel } from '../reference/reference.js';

export interface SimCluster extends MachineContext {
  /**
   * The machines that the plan refers to by id. Replica N is at index N - 1. Spares, which may join later, come last.
   */
  readonly hosts: readonly Host[];
  /** The machines of the initial members, which bootstrap the cluster. */
  readonly initialHosts: readonly Host[];
  /** All of `hosts`, followed by the machines added with `addDuplicate()`. */
  readonly machines: readonly Host[];
  /** The simple model of the store that provides the expected responses. */
  readonly reference: ReferenceModel;
  readonly monotonicReads: MonotonicReadChecker;
  /** Each time a replica became leader, in order. */
  readonly leaderships: readonly { readonly atMs: number; readonly id: ReplicaId }[];
  /** True if the scenario loses more disks than the membership tolerates. */
  readonly isUnrecoverable: boolean;
  /** Adds a second machine that uses the same replica id as `host`, to test that the cluster tells them apart. */
  addDuplicate(host: Host): Host;
}

/**
 * Resolves a plan's target to a machine. `leader` is the leader with the highest ballot, or the first machine if there
 * is no leader.
 */
export function findTarget({ hosts }: SimCluster, target: FaultTarget): Host {
  if (target !== 'leader') return hosts[(target - 1) % hosts.length] as Host;
  return hosts.reduce((leader, host) =>
    leaderBallotCounterOf(host) > leaderBallotCounterOf(leader) ? host : leader,
  );
}

/** The counter of this machine's ballot (7 in the ballot "7.2") if it is a leader, otherwise 0. */
function leaderBallotCounterOf({ replica }: Host): number {
  return replica?.log.node.isLeading === true ? Number(replica.log.node.status().ballot.split('.')[0]) : 0;
}
