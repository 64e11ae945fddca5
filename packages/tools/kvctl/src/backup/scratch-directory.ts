/** The scratch directory of a restore or a recovery. It holds a copy of the data, so it must not be left behind. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { refused } from '../errors.js';

/** Runs `work` with a new directory in `parent`. The directory is removed at the end, even after a signal. */
export async function withScratchDirectory<T>(
  parent: string | undefined,
  purpose: 'recover' | 'restore',
  work: (path: string) => Promise<T>,
): Promise<T> {
  const path = createDirectory(parent ?? tmpdir(), purpose);
  const remove = (): void => rmSync(path, { recursive: true, force: true, maxRetries: 3 });
  const onSignal = (signal: NodeJS.Signals): void => {
    remove();
    // This handler ran once and is now removed, so raising the signal again ends the process in the default way.
    process.kill(process.pid, signal);
  };
  process.once('SIGINT', onSignal).once('SIGTERM', onSignal);
  try {
    return await work(path);
  } finally {
    process.off('SIGINT', onSignal).off('SIGTERM', onSignal);
    remove();
  }
}

function createDirectory(parent: string, purpose: 'recover' | 'restore'): string {
  try {
    return mkdtempSync(join(parent, `kvctl-${purpose}-`));
  } catch (error) {
    const what = purpose === 'recover' ? 'the directories' : 'the data';
    throw refused(`${what} cannot be copied to ${parent}: ${(error as Error).message}`);
  }
}
