/**
 * Builds the replica's options from kvd's options, most of which pass through unchanged, and from the data directory.
 */
import { randomBytes } from 'node:crypto';
import type { ReplicaOptions } from '@kvd/replica';
import { WitnessState } from '@kvd/log';
import type { KvdOptions } from '../options/kvd-options.js';
import type { DataDirectory } from '../storage/data-directory.js';

export function replicaOptions(options: KvdOptions, directory: DataDirectory): ReplicaOptions {
  const { address, initialMembers, seedPeers, opened } = directory;
  return {
    ...options,
    // The initial members of the cluster, and other known replicas to connect to.
    initialMembers,
    seedPeers,
    fallbackAddresses: options.join ?? [],
    // A witness votes but keeps no keys.
    witness: opened.state instanceof WitnessState,
    // Used only if this replica bootstraps a cluster.
    newClusterId: randomBytes(16).toString('hex'),
    mayBootstrap: opened.mayBootstrap,
    address,
  };
}
