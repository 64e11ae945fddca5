/**
 * The replica context: the basic dependencies that a replica's components choose from, such as the Paxos core, the log
 * and the peers. Each component declares the members that it uses.
 *
 * The components are layered in this order, and reach a higher layer only through callbacks:
 *
 *     context < membership < stateManager < serving < requests < notifier < loop < roles, inbox < replica
 */
import type { Identity, PaxosNode } from '@kvd/paxos';
import type { PaxosRole, LogOptions, LogPorts } from './api.js';
import type { ClusterClock } from './time/cluster-clock.js';
import type { Term } from './leadership/term.js';
import type { LogBuffers } from './log-buffers.js';
import type { LogDriver } from './log/log-driver.js';
import type { ClusterVersionManager } from './membership/cluster-version-manager.js';
import type { Neighbors } from './peers/neighbors.js';
import type { PeerTraffic } from './peers/peer-traffic.js';
import type { StepTracer } from './live-trace/step-tracer.js';
import type { Tracer } from './tracer.js';
import type { LogService } from './service.js';

export interface ReplicaContext {
  readonly identity: Identity;
  readonly options: LogOptions;
  readonly ports: LogPorts;
  readonly service: LogService;
  /** Writes structured log lines. */
  readonly tracer: Tracer;
  /** Reports events to the console's live trace. */
  readonly steps: StepTracer;
  /** The Paxos core. */
  readonly node: PaxosNode;
  readonly logDriver: LogDriver;
  readonly buffers: LogBuffers;
  /** The connected peers. */
  readonly neighbors: Neighbors;
  readonly versions: ClusterVersionManager;
  /** Sends messages to peers. */
  readonly traffic: PeerTraffic;
  readonly clock: ClusterClock;
  readonly term: Term;
  /** The roles that were killed by chaos testing. */
  readonly killedRoles: Set<PaxosRole>;
  /** The latency of a synced write. The host (the daemon or the simulator) sets this and the next. */
  readonly slowMs: () => number;
  readonly isDiskFull: () => boolean;
  readonly isStopped: () => boolean;
  /** Converts a duration to ticks, never less than one. */
  readonly toTicks: (ms: number) => number;
}
