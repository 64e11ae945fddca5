/**
 * Opens the directory of an application's log. Everything is in one subdirectory of `data`. So no name can collide with
 * the machine's own files, and every release of kvd refuses `data`, because it contains a directory that kvd does not know.
 */
import { statSync } from 'node:fs';
import { join } from 'node:path';
import {
  checkOwner,
  decodeIdentity,
  type DirectoryIdentity,
  type DiskWaitOptions,
  type LogDirectory,
  type LogDirectoryOptions,
  LogFileDisk,
  makeDirectory,
  openLogDirectory,
  openWhenResponsive,
  serviceOf,
  type StateStorage,
  withReserveFallback,
} from '@kvd/log-directory';
import { DirectoryError, StoreError } from '@kvd/storage';
import { lockDirectory } from './directory-lock.js';
import { DiskFiles } from './disk-files.js';
import { Replacement } from './recovery/replacement.js';

export const LOG_SUBDIRECTORY = 'kvd-log';

export interface MachineDirectory extends LogDirectory {
  readonly files: DiskFiles;
}

/** @throws DirectoryError, StoreError */
export async function openMachineDirectory(
  data: string,
  options: LogDirectoryOptions,
  diskWait: DiskWaitOptions,
): Promise<MachineDirectory> {
  makeDirectory(data);
  refuseReplicaDirectory(new LogFileDisk(data));
  const disk = new LogFileDisk(join(data, LOG_SUBDIRECTORY), diskWait);
  return openWhenResponsive(disk, async () => {
    // Taking the lock writes files, so another replica's directory is refused before that.
    const identity = identityOf(disk);
    if (identity !== null) checkOwner(disk, 'kvd/log', options.replicaId, identity);
    const unlock = await withReserveFallback(disk, () => lockDirectory(disk.name));
    try {
      new Replacement(disk).settle();
      const opened = await openLocked(disk, options);
      return {
        ...opened,
        async close() {
          try {
            await opened.close();
          } finally {
            await unlock();
          }
        },
      };
    } catch (error) {
      await unlock();
      throw error;
    }
  });
}

async function openLocked(disk: LogFileDisk, options: LogDirectoryOptions): Promise<MachineDirectory> {
  const openFiles = (): Promise<DiskFiles> => DiskFiles.open(join(disk.name, 'snapshots'));
  // A snapshot has checksums of its own, which are verified when it is read.
  const storage: StateStorage<DiskFiles> = {
    service: 'kvd/log',
    parts: ['snapshots'],
    verifiedParts: [],
    create: openFiles,
    open: openFiles,
  };
  const { directory, state } = await openLogDirectory(disk, storage, options);
  try {
    // A witness gets an empty directory.
    return { ...directory, files: state ?? (await openFiles()) };
  } catch (error) {
    await directory.close();
    throw error;
  }
}

/** Refuses a `data` that has a replica's files at its top level, even if its identity file is lost or not written yet. */
export function refuseReplicaDirectory(data: LogFileDisk): void {
  if (!statSync(data.name).isDirectory()) throw new DirectoryError('io', `${data.name} is not a directory`);
  const identity = identityOf(data);
  const hasLog = data.exists('log') && (data.exists('acknowledged') || data.exists('formatting'));
  if (identity === null && !hasLog) return;
  const problem =
    identity !== null && serviceOf(identity) === 'kvd/log'
      ? 'is the inner directory of a log; nothing was changed: use its parent'
      : 'belongs to kvd, not to kvd/log; nothing was changed: use another directory';
  throw new DirectoryError('foreign', `${data.name} ${problem}`);
}

/** Null if the file is missing or damaged. */
export function identityOf(disk: LogFileDisk): DirectoryIdentity | null {
  try {
    const text = disk.readText('identity.json');
    return text === null ? null : decodeIdentity(text);
  } catch (error) {
    if (error instanceof StoreError) return null;
    throw error;
  }
}
