/** Writes and fsyncs files and directories, so that they survive a power failure. */
import { fdatasync, fsync, fsyncSync, writeFileSync } from 'node:fs';
import { type FileHandle, open } from 'node:fs/promises';
import { promisify } from 'node:util';
import { withFile } from './read-retry.js';

/** Use this and syncFileData() instead of a handle's own methods, which throw under Yarn's Plug'n'Play. */
export function syncFile(file: FileHandle): Promise<void> {
  return promisify(fsync)(file.fd);
}

export function syncFileData(file: FileHandle): Promise<void> {
  return promisify(fdatasync)(file.fd);
}

/** A new file is durable only once its directory has been synced too. */
export function writeSynced(path: string, bytes: Buffer): void {
  withFile(path, 'w', (file) => {
    writeFileSync(file, bytes);
    fsyncSync(file);
  });
}

/**
 * Windows cannot sync a directory, so replicas do not run there. Backup archives and temporary databases still work
 * there: their files are synced before they are renamed, and if a file of log entries goes missing from an archive, it
 * is fetched again or reported as a gap.
 */
const CAN_SYNC_DIRECTORIES = process.platform !== 'win32';

export function syncDirectory(path: string): void {
  if (CAN_SYNC_DIRECTORIES) withFile(path, 'r', fsyncSync);
}

export async function syncDirectoryAsync(path: string): Promise<void> {
  if (!CAN_SYNC_DIRECTORIES) return;
  const directory = await open(path, 'r');
  try {
    await syncFile(directory);
  } finally {
    await directory.close();
  }
}
