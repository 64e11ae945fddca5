/** Hooks with which a test overrides components of a replica, to plant a bug. By default nothing is overridden. */
import type { Identity } from '@kvd/paxos';
import type { LogStore } from '@kvd/log-core';
import type { MachineReplica } from '@kvd/machine';
import type { Replica, ReplicaPorts } from '@kvd/store-service';
import type { KvState } from '@kvd/state';

/** The process that an overridden component belongs to. */
export interface OverrideContext {
  readonly id: number;
  readonly identity: Identity;
  /** Runs the callback after a delay, unless the process has ended by then. */
  after(delayMs: number, run: () => void): void;
  now(): number;
}

export interface ReplicaOverrides {
  /** Runs without the WAL and the comparison of states, so that the pinned seed of a rare bug does not depend on their timing. */
  readonly skipsBackgroundWork?: boolean;
  /** Creates the Paxos core of every replica. */
  readonly core?: NonNullable<ReplicaPorts['createCore']>;
  /** Patches methods of the log. */
  log?(log: LogStore, context: OverrideContext): void;
  /** Patches methods of the state machine. The invariant checkers observe the patched behavior. */
  state?(state: KvState, context: OverrideContext): void;
  /** Called after the replica is created, before it starts. */
  replica?(replica: Replica, context: OverrideContext): void;
  /** The same, for a replica of an application's machine. */
  machineReplica?(replica: MachineReplica): void;
  /** Called after the run, to undo changes to shared objects. */
  restore?(): void;
}

export const NO_OVERRIDES: ReplicaOverrides = {};
