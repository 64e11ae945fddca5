/** Makes the survivor of a cluster that has lost its majority a new cluster. */
import { join } from 'node:path';
import {
  identityOf,
  checkOwner,
  inspectSurvivorLog,
  lockDirectory,
  LogFileDisk,
  openSurvivorLog,
  readMarkerFile,
} from '@kvd/log-directory';
import { createFromSurvivor } from '@kvd/machine';
import { checkOptionNames, KvdError } from '@kvd/protocol';
import { closeStore } from '@kvd/storage';
import { DiskFiles } from '../disk-files.js';
import { LOG_SUBDIRECTORY, refuseReplicaDirectory } from '../machine-directory.js';
import { dataDirectoryOf, failureOf, stageClusterOfOne } from './cluster-of-one.js';
import type { RecoverLogOptions, RestoredLog } from './options.js';
import { Replacement } from './replacement.js';

/**
 * Turns a closed replica, whose cluster has lost its majority for good, into a new cluster. `openLog({ data, machine })`
 * then opens it as a cluster of one, with the same replica id. The version and the ids of commands continue, and former members
 * are refused. Indexes continue after a gap, so that none of a lost command is used again. A machine with `durableIndex()` is rebuilt at that start, if the log has a snapshot.
 *
 * It keeps every command that the replica has received without a gap, also those that it did not know to be committed.
 * Those that may have lost to other commands get indexes after the gap. Acknowledged commands that never reached this replica are lost. It needs free space for a copy of the log's files.
 * If the process dies meanwhile, call it again.
 *
 * @example
 * const { index } = await recoverLog({ data: 'data/survivor' });
 *
 * @throws KvdError KVD_BAD_REQUEST: an option is unknown or invalid. KVD_STORAGE: the directory is in use or damaged, has
 *   no log, or belongs to a witness or a removed member, and nothing was changed; or the disk failed.
 */
export async function recoverLog(options: RecoverLogOptions): Promise<RestoredLog> {
  try {
    const data = dataDirectoryOf(checkOptionNames('recoverLog()', options, ['data']).data);
    refuseReplicaDirectory(new LogFileDisk(data));
    const disk = new LogFileDisk(join(data, LOG_SUBDIRECTORY));
    if (!disk.exists('identity.json')) throw refusal(`${data} has no log`);
    const lock = await lockDirectory(disk.name);
    try {
      const replacement = new Replacement(disk);
      replacement.settle();
      const index = await stage(disk);
      replacement.settle();
      return { index };
    } finally {
      lock.release();
    }
  } catch (error) {
    throw failureOf('the replica cannot be recovered', error);
  }
}

async function stage(disk: LogFileDisk): Promise<number> {
  const identity = identityOf(disk);
  if (identity === null) throw refusal('its identity file is damaged');
  checkOwner(disk, 'kvd/log', identity.replicaId, identity);
  if (identity.witness) throw refusal('it is a witness, which keeps no state');
  const removal = readMarkerFile(disk, 'removed');
  if (removal !== null) throw refusal(removal);
  const inspected = await inspectSurvivorLog(disk, identity);
  if (inspected.logDamage !== null) throw refusal(`its log is damaged (${inspected.logDamage})`);
  const files = DiskFiles.ofReplica(disk.name);
  const log = await openSurvivorLog(disk);
  try {
    return await stageClusterOfOne(disk, identity.replicaId, (replica) =>
      createFromSurvivor({ inspected, log, files, hasDivergedLog: disk.exists('log-diverged') }, replica),
    );
  } finally {
    await closeStore(log);
  }
}

function refusal(problem: string): KvdError {
  return new KvdError('KVD_STORAGE', `${problem}; nothing was changed`);
}
