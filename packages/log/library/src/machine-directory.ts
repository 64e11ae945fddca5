/**
 * Opens the directory of an application's log. Everything is in one subdirectory of `data`. So no name can collide with
 * the machine's own files, and every release of kvd refuses `data`, because it contains a directory that kvd does not know.
 */
import { statSync } from 'node:fs';
import { join } from 'node:path';
import {
  type DiskWaitOptions,
  identityOf,
  type LogDirectory,
  type LogDirectoryOptions,
  LOG_SUBDIRECTORY,
  LogFileDisk,
  makeDirectory,
  openLogDirectory,
  openWhenResponsive,
  serviceOf,
  type StateStorage,
} from '@kvd/log-directory';
import { DirectoryError } from '@kvd/storage';
import { DiskFiles } from './disk-files.js';
import { Replacement } from './recovery/replacement.js';

export { LOG_SUBDIRECTORY };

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
  const hasWalThread = true;
  const disk = new LogFileDisk(join(data, LOG_SUBDIRECTORY), diskWait, hasWalThread);
  return openWhenResponsive(disk, { service: 'kvd/log', replicaId: options.replicaId }, () =>
    openLocked(disk, options),
  );
}

async function openLocked(disk: LogFileDisk, options: LogDirectoryOptions): Promise<MachineDirectory> {
  new Replacement(disk).settle();
  const openFiles = (): Promise<DiskFiles> => DiskFiles.openReplica(disk.name);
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
    const files = state ?? (await openFiles());
    return { ...directory, files, close: () => files.close().then(() => directory.close()) };
  } catch (error) {
    await directory.close();
    throw error;
  }
}

/** True if the log was quarantined, and the replica has not been readmitted since. */
export function hasLostLog({ repairs, log, identity }: LogDirectory): boolean {
  const members = log.recovered.configurations.at(-1)?.configuration.members ?? [];
  return (
    repairs().some(({ part }) => part === 'log') &&
    members.every(({ incarnation }) => incarnation !== identity.incarnation)
  );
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
