/**
 * Creates the directory of a member of a cluster that begins with an existing state: after a restore from a backup, or a
 * disaster recovery. The steps are `markAsUsed()`, `createLog()`, the service's own state, and `writeIdentity()`.
 *
 * In an ordinary new cluster, the initial members agree on their first configuration in slot 1. Here it is written
 * directly into each log, which starts out chosen, so Paxos phase 1 starts above it. It is in effect at once, because the
 * oldest known configuration also governs earlier slots (ConfigurationSequence.at), as after installing any snapshot.
 */
import { randomBytes } from 'node:crypto';
import {
  type ClusterId,
  clusterVersionOf,
  type Configuration,
  type Identity,
  type Member,
  memberOf,
  type Persist,
} from '@kvd/paxos';
import { WITNESS_SUFFIX } from '@kvd/protocol';
import type { Done } from '@kvd/log-core';
import {
  asPromise,
  closeStore,
  damaged,
  emptyLog,
  formatAckFile,
  initialLogOps,
  OrderedLogStore,
  writeAll,
} from '@kvd/storage';
import type { DirectoryDisk } from './directory-disk.js';
import { encodeIdentity, requirementOf, type Service } from './identity-file.js';

export interface ClusterSettings {
  /** Must be a new cluster id, or members of the old cluster could take part. */
  readonly clusterId: ClusterId;
  /** The number of slots after which a new configuration takes effect. */
  readonly alpha: number;
  /** Size of a phase-2 quorum; 0 means a majority. */
  readonly acceptQuorum: number;
  /** The cluster version (feature level) of the old cluster, which the members must support. */
  readonly clusterVersion: number;
}

export function newClusterId(): ClusterId {
  return randomBytes(16).toString('hex');
}

export function firstConfiguration(
  { clusterId, alpha, acceptQuorum, clusterVersion }: ClusterSettings,
  members: readonly Member[],
): Configuration {
  // The first configuration of a cluster replaces none. `level` is the serialized name of the cluster version.
  return {
    clusterId,
    alpha,
    replaces: 0,
    members,
    acceptQuorum,
    ...(clusterVersion > 0 && { level: clusterVersion }),
  };
}

/**
 * Creates the ack file. An interrupted directory then looks like a used one without an identity, from which no cluster is
 * ever bootstrapped.
 */
export function markAsUsed(disk: DirectoryDisk, identity: Identity): void {
  disk.createAckFile(formatAckFile(emptyLog(identity).recovered.writeNumber));
}

/** Creates a member's Paxos log, and makes these writes to it. */
export async function createLog(
  disk: DirectoryDisk,
  identity: Identity,
  writes: Iterable<Persist> | AsyncIterable<Persist>,
): Promise<void> {
  // Only called when a failed log is reopened, which does not happen here.
  const verify = (done: Done<void>): void =>
    done(damaged('cannot verify a log that is still being created'), undefined);
  const store = await disk.openLog(true);
  const log = new OrderedLogStore(
    { store, walFiles: disk.walFiles(), ackFile: disk.openAckFile(), verify },
    emptyLog(identity),
  );
  try {
    await writeAll(store, initialLogOps(identity));
    for await (const write of writes) await asPromise<number>((done) => log.write(write, done));
  } finally {
    await closeStore(log);
  }
}

/** Completes the directory. Without an identity, it cannot be started. */
export function writeIdentity(
  disk: DirectoryDisk,
  service: Service,
  identity: Identity,
  configuration: Configuration,
): void {
  const text = encodeIdentity({
    ...requirementOf(service, clusterVersionOf(configuration)),
    ...identity,
    clusterId: configuration.clusterId,
    founding: configuration.members.map(initialMemberEntry).join(','),
    // The member already has a configuration, so it must never take part in agreeing on one in slot 1.
    mayFound: false,
    witness: memberOf(configuration, identity)?.role === 'witness',
  });
  disk.writeText('identity.json', text);
}

/** An entry of the list of initial members, as in `--peers`. */
function initialMemberEntry({ replicaId, address, role }: Member): string {
  return `${replicaId}=${address}${role === 'witness' ? WITNESS_SUFFIX : ''}`;
}
