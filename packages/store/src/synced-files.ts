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

export function syncDirectory(path: string): void {
  withFile(path, 'r', fsyncSync);
}
