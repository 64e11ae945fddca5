/** Builds a replica's options from the plan. */
import type { ReplicaOptions } from '@kvd/replica';
import type { MachineContext } from './machine-context.js';

/** Options that differ from machine to machine. */
export interface MachineOptions {
  readonly address: string;
  /** True if it joins an existing cluster instead of bootstrapping one. */
  readonly joins: boolean;
  readonly isWitness: boolean;
  /** The cluster version that its release supports. */
  readonly supportedVersion: number;
  /** True if its data directory may take part in bootstrapping a new cluster. */
  readonly mayFound: boolean;
  readonly newClusterId: string;
}

export function replicaOptions(
  { plan, contacts, founding }: Pick<MachineContext, 'plan' | 'contacts' | 'founding'>,
  { address, joins, isWitness, supportedVersion, mayFound, newClusterId }: MachineOptions,
): ReplicaOptions {
  return {
    founding: joins ? null : founding.replicas,
    contacts: joins ? contacts : [],
    acceptQuorum: plan.acceptQuorum,
    readmit: plan.readmit,
    witness: isWitness,
    supportedVersion,
    newClusterId,
    mayFound,
    address,
    alpha: plan.alpha,
    tickMs: plan.tickMs,
    electionTimeoutMs: plan.electionTimeoutMs,
    heartbeatMs: plan.heartbeatMs,
    inFlightSlots: plan.inFlightSlots,
    batchBytes: 64 * 1024,
    batchCommands: plan.batchCommands,
    snapshotSlots: plan.snapshotSlots,
    promiseEntries: plan.promiseEntries,
    digestSlots: plan.digestSlots,
    // Most runs are short, so flush often enough for crashes to coincide with flushes.
    flushMs: plan.seed % 4 === 0 ? 1000 : 100,
  };
}
