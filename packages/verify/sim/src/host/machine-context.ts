/** The parts of the simulated world that a machine uses. */
import type { ReplicaId } from '@kvd/paxos';
import type { LogOptions, PeerCodec } from '@kvd/log-core';
import type { ErasureChecker } from '../checkers/erasures.js';
import type { RollbackChecker } from '../checkers/rollbacks.js';
import type { StateChecker } from '../checkers/state-machines.js';
import type { ProtocolChecker } from '../checkers/protocol.js';
import type { BitRot } from '../faults/bit-rot.js';
import type { Network } from '../network/network.js';
import type { NetworkNode } from '../network/network-node.js';
import type { ReplicaOverrides } from '../overrides.js';
import type { Plan } from '../plan/plan.js';
import type { VirtualClock } from '../run/clock.js';
import type { EventLog } from '../run/event-log.js';
import type { Random } from '../run/random.js';
import type { InitialMembers } from './founding.js';

export interface LogContext {
  /** The settings, faults and operations of this run. */
  readonly plan: Plan;
  readonly overrides: ReplicaOverrides;
  readonly clock: VirtualClock;
  readonly random: Random;
  readonly eventLog: EventLog;
  readonly network: Network;
  /** Decodes the frames between replicas. */
  readonly codec: PeerCodec;
  /** `protocol` and `rollbacks` are the invariant checkers. */
  readonly protocol: ProtocolChecker;
  readonly rollbacks: RollbackChecker;
  readonly bitRot: BitRot;
  /** The initial members, which bootstrap the cluster. */
  readonly initialMembers: InitialMembers;
  /** The addresses that a joining replica may contact. */
  readonly seedPeers: NonNullable<LogOptions['seedPeers']>;
  /** All machines, including this one. */
  readonly machines: readonly (NetworkNode & { readonly isUp: boolean })[];
  /** Runs a callback. An exception ends the run with a violation. */
  guard(run: () => void): void;
  /** Signals that asynchronous work has started, which must finish before the next event. */
  awaitAsyncWork(): void;
  /** Called when a replica becomes leader. */
  onLeading(id: ReplicaId): void;
  /** Called when a machine's process has ended. */
  onDown(machine: NetworkNode): void;
  /** Called when a process refuses to start. Throws if the refusal was not expected. */
  onRefused(machine: NetworkNode, error: unknown): void;
}

/** A machine that runs kvd also informs the checkers of the key-value state. */
export interface MachineContext extends LogContext {
  readonly states: StateChecker;
  readonly erasures: ErasureChecker;
}
