/**
 * The view of a simulator run that faults, clients and scenarios get: its machines and invariant checkers. `World`
 * (world.ts) implements it.
 *
 * A `Host` is one simulated machine, which runs one replica. The plan is the seed-generated description of the run.
 */
import type { ReplicaId } from '@kvd/paxos';
import type { MonotonicReadChecker } from '../checkers/monotonic-reads.js';
import type { Host } from '../host/host.js';
import type { LogHost } from '../host/log-host.js';
import type { LogContext, MachineContext } from '../host/machine-context.js';
import type { FaultTarget } from '../plan/plan.js';
import type { ReferenceModel } from '../reference/reference.js';

export interface LogCluster<Machine extends LogHost = LogHost> extends LogContext {
  /**
   * The machines that the plan refers to by id. Replica N is at index N - 1. Spares, which may join later, come last.
   */
  readonly hosts: readonly Machine[];
  /** The machines of the initial members, which bootstrap the cluster. */
  readonly initialHosts: readonly Machine[];
  /** All of `hosts`, followed by the machines added with `addDuplicate()`. */
  readonly machines: readonly Machine[];
  /** Each time a replica became leader, in order. */
  readonly leaderships: readonly { readonly atMs: number; readonly id: ReplicaId }[];
  /** True if the scenario loses more disks than the membership tolerates. */
  readonly isUnrecoverable: boolean;
  /** Adds a second machine that uses the same replica id as `host`, to test that the cluster tells them apart. */
  addDuplicate(host: LogHost): Machine;
}

/** A cluster of kvd. */
export interface SimCluster extends LogCluster<Host>, Omit<MachineContext, 'machines'> {
  /** The simple model of the store that provides the expected responses. */
  readonly reference: ReferenceModel;
  readonly monotonicReads: MonotonicReadChecker;
}

/**
 * Resolves a plan's target to a machine. `leader` is the leader with the highest ballot, or the first machine if there
 * is no leader.
 */
export function findTarget({ hosts }: LogCluster, target: FaultTarget): LogHost {
  if (target !== 'leader') return hosts[(target - 1) % hosts.length] as LogHost;
  return hosts.reduce((leader, host) =>
    leaderBallotCounterOf(host) > leaderBallotCounterOf(leader) ? host : leader,
  );
}

/** The counter of this machine's ballot (7 in the ballot "7.2") if it is a leader, otherwise 0. */
function leaderBallotCounterOf({ log }: LogHost): number {
  return log?.internals.node.isLeading === true
    ? Number(log.internals.node.status().ballot.split('.')[0])
    : 0;
}
