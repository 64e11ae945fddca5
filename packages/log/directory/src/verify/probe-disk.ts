/**
 * A disk health check, which distinguishes corruption from an unreachable disk. A read error in one place is
 * corruption. If there are errors everywhere, the disk is unreachable (`away`), and nothing is known about the data.
 */
import { readdirSync, readSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { asStoreError, isUnreadable, StoreError, withFile, writeSynced } from '@kvd/storage';

const BYTE = Buffer.alloc(1);

/**
 * Reads from the files of a directory until one read succeeds. With `writes`, it then creates and syncs a small file,
 * because the read may have been served from the page cache.
 * @throws StoreError away
 */
export function probeDisk(directory: string, writes: boolean): void {
  let result: ProbeResult = { type: 'inconclusive' };
  for (const entry of readdirSync(directory, { recursive: true, withFileTypes: true })) {
    // Closing any descriptor of a LOCK file releases this process's lock on it (POSIX).
    if (!entry.isFile() || entry.name === 'LOCK') continue;
    const path = join(entry.parentPath, entry.name);
    const read = probe(() => withFile(path, 'r', (file) => readSync(file, BYTE, 0, 1, 0) === 1));
    if (read.type !== 'inconclusive') result = read;
    if (read.type === 'ok') break;
  }
  if (result.type !== 'failed' && writes) result = probe(() => syncFile(join(directory, '.tried')));
  if (result.type === 'failed')
    throw new StoreError('away', `the disk is not responding (${result.message})`);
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
