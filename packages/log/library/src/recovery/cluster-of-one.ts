/** What restoreLog() and recoverLog() share: their option `data`, and making a directory that of a new cluster of one. */
import { join, resolve } from 'node:path';
import { expandHome, NO_ADDRESS, requireReplicaPlatform } from '@kvd/host';
import {
  awaitCreationTime,
  createLog,
  firstConfiguration,
  type LogFileDisk,
  markAsUsed,
  newClusterId,
  writeIdentity,
} from '@kvd/log-directory';
import type { NewCluster, NewReplica } from '@kvd/machine';
import { KvdError, messageOf, withCause } from '@kvd/protocol';
import { sleep } from '@kvd/socket';
import { DiskFiles } from '../disk-files.js';
import { Replacement } from './replacement.js';

/** Returns the absolute path. @throws KvdError KVD_BAD_REQUEST; StartError */
export function dataDirectoryOf(data: unknown): string {
  requireReplicaPlatform();
  if (typeof data !== 'string' || data === '')
    throw new KvdError('KVD_BAD_REQUEST', 'data must be the path of a directory');
  return resolve(expandHome(data));
}

/** Builds the new contents of `disk`, and commits them. `Replacement.settle()` then moves them into place. */
export async function stageClusterOfOne(
  disk: LogFileDisk,
  replicaId: number,
  create: (replica: NewReplica) => Promise<NewCluster>,
): Promise<number> {
  const replacement = new Replacement(disk);
  const { staged } = replacement;
  const clusterId = newClusterId();
  const identity = { replicaId, incarnation: staged.newIncarnation() };
  // The member gets an address when it is opened with one.
  const members = [{ ...identity, address: NO_ADDRESS, role: 'voter' } as const];
  try {
    replacement.begin();
    markAsUsed(staged, identity);
    const { index, configuration } = await create({
      identity,
      files: await DiskFiles.open(join(staged.name, 'snapshots')),
      nowMs: await awaitCreationTime(sleep),
      configure: ({ alpha, replaces, level: clusterVersion = 0 }) => ({
        ...firstConfiguration({ clusterId, alpha, acceptQuorum: 0, clusterVersion }, members),
        replaces,
      }),
      createLog: (writes) => createLog(staged, identity, writes),
    });
    disk.setReserve(true);
    writeIdentity(staged, 'kvd/log', identity, configuration);
    return index;
  } catch (error) {
    replacement.abort();
    throw error;
  }
}

/** Only a bad argument keeps its code. */
export function failureOf(what: string, error: unknown): KvdError {
  if (error instanceof KvdError && error.code === 'KVD_BAD_REQUEST') return error;
  return withCause(new KvdError('KVD_STORAGE', `${what}: ${messageOf(error)}`), error);
}
