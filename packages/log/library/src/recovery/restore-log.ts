/** Creates a log's directory from a backup. */
import { existsSync, readdirSync, rmdirSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import {
  lockDirectory,
  LogFileDisk,
  LOST_AND_FOUND,
  makeDirectory,
  restrictToOwner,
} from '@kvd/log-directory';
import { createFromBackup } from '@kvd/machine';
import { checkOptionNames, KvdError, REPLICA_ID_MAX } from '@kvd/protocol';
import { LOG_SUBDIRECTORY, refuseReplicaDirectory } from '../machine-directory.js';
import { checkChunks, withBackupStream } from './backup-stream.js';
import { dataDirectoryOf, failureOf, stageClusterOfOne } from './cluster-of-one.js';
import type { RestoredLog, RestoreLogOptions } from './options.js';
import { Replacement } from './replacement.js';

/**
 * Creates a new cluster from a backup, which it streams. `openLog({ data, machine })` then opens it as a cluster of one,
 * with the replica id `id`. The version and the ids of commands continue, and former members are refused. Indexes continue
 * after a gap, so that none of a lost command is used again. A machine with `durableIndex()` is restored from the backup at that start, whatever its storage holds.
 *
 * If the process dies meanwhile, call it again. Until then, `openLog()` refuses an incomplete directory.
 *
 * @example
 * const { index } = await restoreLog({ from: fs.createReadStream('ledger.backup'), data: 'data/new' });
 *
 * @throws KvdError KVD_BAD_REQUEST: an option is unknown or invalid. KVD_STORAGE: the backup is damaged, incomplete or
 *   unreadable, `data` has a log already, or the disk failed. Nothing is left behind, and no log is ever overwritten.
 */
export async function restoreLog(options: RestoreLogOptions): Promise<RestoredLog> {
  // JavaScript callers may pass no options at all.
  return withBackupStream(options?.from, async () => {
    const { from, data, id = 1 } = checkOptionNames('restoreLog()', options, ['from', 'data', 'id']);
    checkChunks('from', from);
    if (!Number.isInteger(id) || id < 1 || id > REPLICA_ID_MAX)
      throw new KvdError('KVD_BAD_REQUEST', `id must be an integer from 1 to ${REPLICA_ID_MAX}`);
    return { index: await restore(from, dataDirectoryOf(data), id) };
  }).catch((error: unknown) => {
    throw failureOf('the backup cannot be restored', error);
  });
}

async function restore(from: RestoreLogOptions['from'], data: string, id: number): Promise<number> {
  const disk = new LogFileDisk(join(data, LOG_SUBDIRECTORY));
  const created = missingDirectories(disk.name);
  makeDirectory(data);
  refuseReplicaDirectory(new LogFileDisk(data));
  makeDirectory(disk.name);
  const lock = await lockDirectory(disk.name);
  try {
    refuseLog(disk);
    restrictToOwner(disk.name);
    try {
      const index = await stageClusterOfOne(disk, id, (replica) => createFromBackup(from, replica));
      new Replacement(disk).settle();
      return index;
    } catch (error) {
      removeRemains(disk, created);
      throw error;
    }
  } finally {
    lock.release();
  }
}

function refuseLog(disk: LogFileDisk): void {
  if (new Replacement(disk).isUnfinishedRestore) return;
  if (readdirSync(disk.name).some((name) => !name.startsWith('.') && name !== LOST_AND_FOUND))
    throw new KvdError(
      'KVD_STORAGE',
      `${disk.name} has a log already; nothing was changed: use another directory`,
    );
}

/** `path` and those of its parents that do not exist, the innermost first. */
function missingDirectories(path: string): readonly string[] {
  return existsSync(path) ? [] : [path, ...missingDirectories(dirname(path))];
}

function removeRemains(disk: LogFileDisk, created: readonly string[]): void {
  try {
    for (const name of readdirSync(disk.name))
      if (name !== LOST_AND_FOUND) rmSync(join(disk.name, name), { recursive: true, force: true });
    for (const directory of created) rmdirSync(directory);
  } catch {
    // The disk has failed, or the application has put files of its own there. The caller gets the first error.
  }
}
