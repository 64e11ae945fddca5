/**
 * Builds the replica's options from kvd's options, most of which pass through unchanged, and from the data directory.
 */
import { randomBytes } from 'node:crypto';
import type { ReplicaOptions } from '@kvd/replica';
import { WitnessState } from '@kvd/state';
import type { KvdOptions } from '../options/kvd-options.js';
import type { DataDirectory } from '../storage/data-directory.js';

export function replicaOptions(options: KvdOptions, directory: DataDirectory): ReplicaOptions {
  const { address, founding, contacts, opened } = directory;
  return {
    ...options,
    founding,
    contacts,
    fallbackAddresses: options.join ?? [],
    witness: opened.state instanceof WitnessState,
    newClusterId: randomBytes(16).toString('hex'),
    mayFound: opened.mayFound,
    address,
  };
}
