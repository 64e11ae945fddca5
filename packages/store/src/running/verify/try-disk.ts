/**
 * Finds out whether a disk is there. An error of reading in one place is damage. When there are errors everywhere, the
 * disk is away, and nothing is known about the data.
 */
import { readdirSync, readSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { asStoreError, StoreError } from '../../errors.js';
import { isUnreadable, withFile } from '../../readable.js';
import { writeSynced } from '../../synced-files.js';

const BYTE = Buffer.alloc(1);

/**
 * Reads from the files of a directory until one of them answers. `writes`: then makes a small file and syncs it, for
 * what was read may come from memory. @throws StoreError away
 */
export function tryDisk(directory: string, writes: boolean): void {
  let failure = '';
  for (const entry of readdirSync(directory, { recursive: true, withFileTypes: true })) {
    // Whoever closes a LOCK gives up its own lock on it (POSIX).
    if (!entry.isFile() || entry.name === 'LOCK') continue;
    const path = join(entry.parentPath, entry.name);
    const problem = problemOf(() => withFile(path, 'r', (file) => readSync(file, BYTE, 0, 1, 0) === 1));
    if (problem === null) continue;
    failure = problem;
    if (problem === '') break;
  }
  if (failure === '' && writes) failure = problemOf(() => syncFile(join(directory, '.tried'))) ?? '';
  if (failure !== '') throw new StoreError('away', `the disk answers nothing (${failure})`);
}

/** Empty: the disk did it. Null: that is not known, as with an empty file, or without the rights. */
function problemOf(task: () => boolean): string | null {
  try {
    return task() ? '' : null;
  } catch (error) {
    const { kind, message } = asStoreError(error);
    return isUnreadable(error) || kind === 'away' ? message : null;
  }
}

function syncFile(path: string): boolean {
  writeSynced(path, BYTE);
  rmSync(path);
  return true;
}
