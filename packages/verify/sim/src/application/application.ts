/** What a run needs to know about the application. simulate.ts documents the members that users set. */
import { encodeValue, type Machine, synchronous } from '@kvd/machine';
import type { Random } from '../run/random.js';
import { failedCall } from './mistake.js';

/** The circumstances in which a machine is created. */
export interface ProcessStart {
  /** Stands for the machine's own disk. It survives crashes, and is lost with the replica's directory. */
  readonly storage: Map<string, unknown>;
  /** True once a rolling upgrade has reached this replica. */
  readonly isUpgraded: boolean;
  /** The version of the last command that any replica has applied, or 0. The program may lack the rules of older ones. */
  readonly appliedVersion: number;
}

export interface Application<M extends Machine = Machine> {
  machine(start: ProcessStart): M;
  /** The cluster begins with the first of these programs, and has a rolling upgrade to each next one, and at last to machine(). */
  readonly previous?: readonly ((start: ProcessStart) => Machine<never>)[];
  command(random: () => number): unknown;
  invariant?(machine: M): unknown;
  state?(machine: M): unknown;
  dispose?(machine: M): unknown;
  /** Adds clients that call the replicas over a network. */
  readonly hasRemoteClients?: boolean;
  /** True if machine() makes use of `storage`. */
  readonly usesStorage?: boolean;
  /** If set, the run has a rolling upgrade, after which this version must take effect. */
  readonly upgradesTo?: number;
}

/** @throws Mistake */
export function drawCommand(application: Application, random: Random): Uint8Array {
  try {
    return encodeValue(synchronous(application.command(random.next)));
  } catch (cause) {
    throw failedCall('command() failed', cause);
  }
}
