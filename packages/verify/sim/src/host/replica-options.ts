/**
 * Builds the options of a simulated replica. Most are copied from the plan, which holds the settings that the seed of a
 * simulator run determines. plan/plan.ts describes each of them.
 */
import type { LogOptions, LogPorts } from '@kvd/log-core';
import { PaxosNode } from '@kvd/paxos';
import type { Plan } from '../plan/plan.js';
import type { LogContext } from './machine-context.js';

/** Options that differ from machine to machine. */
export interface MachineOptions {
  readonly id: number;
  readonly address: string;
  /** True if the replica joins an existing cluster instead of bootstrapping one. */
  readonly joins: boolean;
  readonly isWitness: boolean;
  /** The highest cluster version (feature level) that the simulated release supports. */
  readonly supportedVersion: number;
  readonly holdsUpgrade: boolean;
  /** True if its data directory may take part in bootstrapping a new cluster. */
  readonly mayBootstrap: boolean;
  /** The id that the cluster gets if this replica bootstraps it. */
  readonly newClusterId: string;
}

/**
 * True in the runs in which messages to followers outside the quorum are delayed, and followers apply slots in batches.
 * In the others both happen at once, as in a cluster whose followers all have watches.
 */
export function batchesReplication({ seed }: Pick<LogContext['plan'], 'seed'>): boolean {
  return seed % 3 === 0;
}

/** True if a process that the machine starts at `nowMs` runs the previous release. */
export function startsOldRelease({ upgradedMs, downgrade }: Plan, id: number, nowMs: number): boolean {
  const isDowngraded = downgrade?.replica === id && nowMs >= downgrade.fromMs && nowMs < downgrade.untilMs;
  return isDowngraded || nowMs < (upgradedMs?.[id - 1] ?? 0);
}

type CoreFactory = NonNullable<LogPorts['createCore']>;

/** Creates the Paxos core, whose first configuration gets the plan's `initialClusterVersion`, if it has one. */
export function coreFactory(
  { initialClusterVersion }: Plan,
  create: CoreFactory = (options, log) => new PaxosNode(options, log),
): CoreFactory {
  if (initialClusterVersion === undefined) return create;
  return (options, log) => create({ ...options, initialClusterVersion: () => initialClusterVersion }, log);
}

export function replicaOptions(
  { plan, seedPeers, initialMembers }: Pick<LogContext, 'plan' | 'seedPeers' | 'initialMembers'>,
  {
    id,
    address,
    joins,
    isWitness,
    supportedVersion,
    holdsUpgrade,
    mayBootstrap,
    newClusterId,
  }: MachineOptions,
): LogOptions {
  const { sites } = plan;
  return {
    // A replica gets either the initial members, to bootstrap with, or the addresses to contact in order to join.
    initialMembers: joins ? null : initialMembers.replicas,
    seedPeers: joins ? seedPeers : [],
    acceptQuorum: plan.acceptQuorum,
    // Whether the leader automatically takes back a member that has lost its disk.
    readmit: plan.readmit,
    witness: isWitness,
    supportedVersion,
    holdUpgrade: holdsUpgrade,
    ...(sites !== undefined && {
      site: sites.names[sites.placement[id - 1] ?? 0] ?? '',
      leaderHoldDownMs: sites.holdDownMs,
    }),
    newClusterId,
    mayBootstrap,
    address,
    alpha: plan.alpha,
    tickMs: plan.tickMs,
    electionTimeoutMs: plan.electionTimeoutMs,
    heartbeatMs: plan.heartbeatMs,
    inFlightSlots: plan.inFlightSlots,
    batchBytes: 64 * 1024,
    batchCommands: plan.batchCommands,
    snapshotSlots: plan.snapshotSlots,
    scrubIntervalMs: plan.scrubIntervalMs,
    // The number of log entries in one page of a Paxos promise.
    promiseEntries: plan.promiseEntries,
    // Replicas compare their state hashes once in this many slots.
    // Most runs are short, so flush often enough for crashes to coincide with flushes.
    snapshotIntervalMs: plan.seed % 4 === 0 ? 1000 : 100,
    // Simulated slots are small, so only a low limit makes a replica yield while it applies a backlog.
    ...(batchesReplication(plan) ? { applyRecordsPerTurn: 8 } : { applyBatchSlots: 1 }),
  };
}
