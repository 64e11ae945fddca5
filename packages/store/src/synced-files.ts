/** Writes files and folders so that they survive a power cut. */
import { fsyncSync, writeFileSync } from 'node:fs';
import { withFile } from './readable.js';

/** A new file is found again only once its folder is synced, too. */
export function writeSynced(path: string, bytes: Buffer): void {
  withFile(path, 'w', (file) => {
    writeFileSync(file, bytes);
    fsyncSync(file);
  });
}

/**
 * Windows cannot sync a directory, so no replica runs there. Archives and scratch databases do without: their files
 * are synced before they get their names, and a part that an archive lacks is fetched again or reported as a gap.
 */
export const CAN_SYNC_DIRECTORIES = process.platform !== 'win32';

export function syncDirectory(path: string): void {
  if (CAN_SYNC_DIRECTORIES) withFile(path, 'r', fsyncSync);
}
