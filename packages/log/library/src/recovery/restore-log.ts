/** Creates a log's directory from a backup. */
import { existsSync, readdirSync, rmdirSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { Readable } from 'node:stream';
import { isUint8Array } from 'node:util/types';
import { lockDirectory, LogFileDisk, makeDirectory } from '@kvd/log-directory';
import { createFromBackup } from '@kvd/machine';
import { checkOptionNames, KvdError } from '@kvd/protocol/base';
import { LOG_SUBDIRECTORY, refuseReplicaDirectory } from '../machine-directory.js';
import { dataDirectoryOf, failureOf, stageClusterOfOne } from './cluster-of-one.js';
import type { RestoredLog, RestoreLogOptions } from './options.js';
import { Replacement } from './replacement.js';

const REPLICA_ID = 1;
/** The directory may be the root of a file system. */
const LOST_AND_FOUND = 'lost+found';

/**
 * Creates a new cluster from a backup, which it streams. `openLog({ data, machine })` then opens it as a cluster of one,
 * with the replica id 1. Indexes, the version and the ids of commands continue, and former members are refused. A machine
 * with `durableIndex()` is restored from the backup at that start, whatever its storage holds.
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
  const stream = options?.from instanceof Readable ? options.from : null;
  // A stream may fail before it is read, which would end the process. Its iterator reports the error later.
  stream?.on('error', () => undefined);
  try {
    const { from, data } = checkOptionNames('restoreLog()', options, ['from', 'data']);
    if (!isChunks(from))
      throw new KvdError(
        'KVD_BAD_REQUEST',
        'from must be a stream or an iterable of bytes, such as fs.createReadStream(file)',
      );
    return { index: await restore(from, dataDirectoryOf(data)) };
  } catch (error) {
    stream?.destroy();
    throw failureOf('the backup cannot be restored', error);
  }
}

function isChunks(from: unknown): boolean {
  if (typeof from !== 'object' || from === null || isUint8Array(from)) return false;
  return Symbol.asyncIterator in from || Symbol.iterator in from;
}

async function restore(from: RestoreLogOptions['from'], data: string): Promise<number> {
  const disk = new LogFileDisk(join(data, LOG_SUBDIRECTORY));
  const created = missingDirectories(disk.name);
  makeDirectory(data);
  refuseReplicaDirectory(new LogFileDisk(data));
  makeDirectory(disk.name);
  const lock = await lockDirectory(disk.name);
  try {
    refuseLog(disk);
    try {
      const index = await stageClusterOfOne(disk, REPLICA_ID, (replica) => createFromBackup(from, replica));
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
