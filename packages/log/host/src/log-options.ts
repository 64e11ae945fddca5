/**
 * Builds the log's options from the host's options, most of which pass through unchanged, and from the data directory.
 */
import { randomBytes } from 'node:crypto';
import type { LogOptions } from '@kvd/log-core';
import type { HostOptions } from './options/host-options.js';
import { growthRefusalOf } from './options/second-cluster.js';
import type { ReplicaDirectory } from './storage/replica-directory.js';

export function logOptionsOf<Options extends HostOptions>(
  options: Options,
  directory: ReplicaDirectory,
): Options & LogOptions {
  const { address, initialMembers, seedPeers, opened } = directory;
  return {
    ...options,
    // The initial members of the cluster, and other known replicas to connect to.
    initialMembers,
    seedPeers,
    fallbackAddresses: options.join ?? [],
    witness: opened.isWitness,
    // Used only if this replica bootstraps a cluster.
    newClusterId: randomBytes(16).toString('hex'),
    mayBootstrap: opened.mayBootstrap,
    growthRefusal: growthRefusalOf(options, directory),
    address,
  };
}
