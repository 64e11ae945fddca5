/**
 * A disk health check, which distinguishes corruption from an unreachable disk. A read error in one place is
 * corruption. If there are errors everywhere, the disk is unreachable (`away`), and nothing is known about the data.
 */
import { readdirSync, readSync, rmSync } from 'node:fs';
import { basename, join } from 'node:path';
import { asStoreError, isUnreadable, StoreError, withFile, writeSynced } from '@kvd/storage';
import { LOST_AND_FOUND } from '../volume-root.js';

const BYTE = Buffer.alloc(1);

/**
 * Reads from the files of a directory until one read succeeds. With `writes`, it then creates and syncs a small file,
 * because the read may have been served from the page cache.
 * @throws StoreError away
 */
export function probeDisk(directory: string, writes: boolean): void {
  let result: ProbeResult = { type: 'inconclusive' };
  for (const path of filesBelow(directory)) {
    // Closing any descriptor of a LOCK file releases this process's lock on it (POSIX).
    if (basename(path) === 'LOCK') continue;
    const read = probe(() => withFile(path, 'r', (file) => readSync(file, BYTE, 0, 1, 0) === 1));
    if (read.type !== 'inconclusive') result = read;
    if (read.type === 'ok') break;
  }
  if (result.type !== 'failed' && writes) result = probe(() => syncFile(join(directory, '.tried')));
  if (result.type === 'failed')
    throw new StoreError('away', `the disk is not responding (${result.message})`);
}

function* filesBelow(directory: string): Generator<string> {
  for (const entry of readdirSync(directory, { withFileTypes: true })) {
    const path = join(directory, entry.name);
    if (entry.isFile()) yield path;
    else if (entry.isDirectory() && entry.name !== LOST_AND_FOUND) yield* filesBelow(path);
  }
}

type ProbeResult =
  | { readonly type: 'ok' }
  | { readonly type: 'failed'; readonly message: string }
  /** As with an empty file, or missing permissions. */
  | { readonly type: 'inconclusive' };

/** Runs `task`, which returns whether it has accessed the disk. */
function probe(task: () => boolean): ProbeResult {
  try {
    return task() ? { type: 'ok' } : { type: 'inconclusive' };
  } catch (error) {
    const { kind, message } = asStoreError(error);
    return isUnreadable(error) || kind === 'away' ? { type: 'failed', message } : { type: 'inconclusive' };
  }
}

function syncFile(path: string): boolean {
  writeSynced(path, BYTE);
  rmSync(path);
  return true;
}
