/**
 * The replica context: the dependencies that all components of a replica share, such as the Paxos core, the log and the
 * peers. Each component declares at its top what else it uses. The components are layered in this order, and call a
 * higher layer only through what they declare there:
 *
 *     context < membership < keeper < serving < requests < notices < loop < roles, inbox < replica
 */
import type { Identity, PaxosNode, ReplicaId, Slot } from '@kvd/paxos';
import type { PaxosRole, ReplicaOptions, ReplicaPorts } from './api.js';
import type { ClusterClock } from './leadership/cluster-clock.js';
import type { LogDriver } from './log/log-driver.js';
import type { Levels } from './membership/levels.js';
import type { Neighbors } from './peers/neighbors.js';
import type { PeerTraffic } from './peers/peer-traffic.js';
import type { StepTracer } from './steps/steps.js';
import type { Trace } from './ports.js';

export interface ReplicaContext {
  readonly identity: Identity;
  readonly options: ReplicaOptions;
  readonly ports: ReplicaPorts;
  readonly tracer: Tracer;
  readonly steps: StepTracer;
  readonly node: PaxosNode;
  readonly driver: LogDriver;
  readonly neighbours: Neighbors;
  readonly levels: Levels;
  readonly traffic: PeerTraffic;
  readonly clock: ClusterClock;
  /** The roles that were killed by chaos testing. */
  readonly down: Set<PaxosRole>;
  /** The owner sets these three (ReplicaApi). */
  readonly slowMs: number;
  readonly isDiskFull: boolean;
  readonly logReadFrom: () => Slot;
  readonly stopped: boolean;
  /** Converts a duration to ticks, never less than one. */
  ticks(ms: number): number;
}

/** Adds the replica's id to each trace event. */
export class Tracer {
  constructor(
    private readonly trace: Trace,
    private readonly replica: ReplicaId,
  ) {}

  event(
    level: 'debug' | 'info' | 'warn' | 'error',
    name: string,
    fields: Readonly<Record<string, unknown>> = {},
  ): void {
    this.trace.event(level, name, { replica: this.replica, ...fields });
  }
}
