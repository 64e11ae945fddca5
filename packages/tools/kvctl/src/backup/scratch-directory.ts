/** The scratch directory of a restore, a recovery or an inspection. It holds a copy of the data, so it must not be left behind. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { refused } from '../errors.js';

type Purpose = 'inspect' | 'recover' | 'restore';

/** Runs `work` with a new directory in `parent`. The directory is removed at the end, even after a signal or a broken pipe. */
export async function withScratchDirectory<T>(
  parent: string | undefined,
  purpose: Purpose,
  work: (path: string) => Promise<T>,
): Promise<T> {
  const path = createDirectory(parent ?? tmpdir(), purpose);
  const remove = (): void => rmSync(path, { recursive: true, force: true, maxRetries: 3 });
  const onSignal = (signal: NodeJS.Signals): void => {
    remove();
    // This handler ran once and is now removed, so raising the signal again ends the process in the default way.
    process.kill(process.pid, signal);
  };
  process.once('SIGINT', onSignal).once('SIGTERM', onSignal).once('exit', remove);
  try {
    return await work(path);
  } finally {
    process.off('SIGINT', onSignal).off('SIGTERM', onSignal).off('exit', remove);
    remove();
  }
}

function createDirectory(parent: string, purpose: Purpose): string {
  try {
    return mkdtempSync(join(parent, `kvctl-${purpose}-`));
  } catch (error) {
    const what = purpose === 'recover' ? 'the directories' : 'the data';
    throw refused(`${what} cannot be copied to ${parent}: ${(error as Error).message}`);
  }
}
