/** Writes and fsyncs files and directories, so that they survive a power failure. */
import { fsyncSync, writeFileSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { withFile } from './read-retry.js';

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
export const CAN_SYNC_DIRECTORIES = process.platform !== 'win32';

export function syncDirectory(path: string): void {
  if (CAN_SYNC_DIRECTORIES) withFile(path, 'r', fsyncSync);
}

export async function syncDirectoryAsync(path: string): Promise<void> {
  if (!CAN_SYNC_DIRECTORIES) return;
  const directory = await open(path, 'r');
  try {
    await directory.sync();
  } finally {
    await directory.close();
  }
}
