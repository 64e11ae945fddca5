/**
 * Starts the child process (verifier.ts) that checks a data directory's log and state for
 * corruption, and interprets its output. A child is used because LevelDB may crash on a corrupt file, and a read of a
 * dead disk may hang. Distinguishes corruption from other failures: a directory in use, or a disk that returns errors
 * or is unresponsive.
 */
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import type { StorePart, VerificationResult } from '../directory-disk.js';
import { DirectoryError, StoreError } from '@kvd/storage';
import { type DiskWaitOptions, runReaderProcess } from './reader-process.js';
import { type CheckOutcome, type PartCheckReport, Verification } from './verification.js';

/** The program that can check only the log. It is the compiled file, even when this module runs from source. */
export const LOG_VERIFIER = fileURLToPath(new URL('../../dist/verify/verify-log-main.js', import.meta.url));
/** Heap limit of the child, regardless of the daemon's NODE_OPTIONS. */
const HEAP_MIB_MAX = 4_096;
/**
 * Inactivity timeout. A working child prints a line every 5 s or, while it reads a large file, at the end of that file.
 */
const INACTIVITY_TIMEOUT_MS = 20_000;
/** The files that the replica's own process reads at startup. The child reads the databases. */
const SMALL_FILES = [
  'identity.json',
  'acknowledged',
  'formatting',
  'removed',
  'log-condemned',
  'state-condemned',
];
const PAUSE_MS = 1_000;

/**
 * What the child does (verifier.ts). `start`: the startup check. `records`: checks every record. `files`: checks
 * table checksums without LevelDB. `tables`: like `files`, for a state in use. `disk`: checks that the disk responds.
 */
export type VerifyTask = 'start' | 'records' | 'files' | 'tables' | 'disk';

export interface VerifyOptions {
  readonly task?: 'start' | 'records';
  readonly heapMib?: number;
}

/**
 * Verifies parts with the program `verifier`, retrying until there is a verdict (verification.ts).
 * @throws DirectoryError locked; StoreError: the disk failed for a reason other than damage
 */
export async function verifyWith(
  verifier: string,
  directory: string,
  parts: readonly StorePart[],
  waitOptions: DiskWaitOptions = {},
  { task = 'start', heapMib = HEAP_MIB_MAX }: VerifyOptions = {},
): Promise<VerificationResult> {
  const { onWait, signal } = waitOptions;
  const verification = new Verification({
    inactivityTimeoutMs: INACTIVITY_TIMEOUT_MS,
    run: (selectedParts, mode, inactivityTimeoutMs) =>
      runVerifier(verifier, directory, mode === 'files' ? mode : task, selectedParts, {
        ...waitOptions,
        inactivityTimeoutMs,
        heapMib,
      }),
    pause: (ms) => setTimeout(ms, undefined, { signal }),
    onWait: (reason) => onWait?.(reason),
  });
  const verdict = await verification.run(parts);
  onWait?.(null);
  return verdict;
}

/**
 * Waits until the disk proves responsive: it accepts a synced write, and some file can be read.
 * @throws StoreError away: the disk is unreachable
 */
export async function assertDiskResponds(directory: string, waitOptions: DiskWaitOptions): Promise<void> {
  for (;;) {
    // The child needs one part to report on. For the `disk` task it does not matter which.
    const { reports, reason } = await runVerifier(LOG_VERIFIER, directory, 'disk', ['log'], waitOptions);
    if (reports.some(({ kind }) => kind !== undefined)) return;
    waitOptions.onWait?.(`the disk probe ended early (${reason})`);
    await setTimeout(PAUSE_MS, undefined, { signal: waitOptions.signal });
  }
}

/**
 * Waits until reading SMALL_FILES does not hang. It uses a child process, because a hanging system call would block
 * this process, including its signal handlers. The child is `cat`, which starts faster than Node.js. Errors of `cat` do
 * not matter, because this process then reads the same files itself.
 */
export async function waitUntilDiskResponds(directory: string, waitOptions: DiskWaitOptions): Promise<void> {
  const args = SMALL_FILES.map((name) => join(directory, name));
  const readerOptions = {
    ...waitOptions,
    program: 'cat',
    args,
    inactivityTimeoutMs: INACTIVITY_TIMEOUT_MS,
    onLine: () => undefined,
  };
  try {
    while ((await runReaderProcess(readerOptions)).timedOut);
  } catch (error) {
    // There is no `cat`.
    if (!(error instanceof StoreError)) throw error;
  }
}

/**
 * Runs the child once. A report with a `kind` is a verdict; any verdict but `ok` or `damaged` is thrown as an error.
 */
export async function runVerifier(
  verifier: string,
  directory: string,
  task: VerifyTask,
  parts: readonly StorePart[],
  options: DiskWaitOptions & { readonly inactivityTimeoutMs?: number; readonly heapMib?: number },
): Promise<CheckOutcome> {
  const reports: PartCheckReport[] = [];
  const { heapMib = HEAP_MIB_MAX } = options;
  const { timedOut, reason: exitReason } = await runReaderProcess({
    inactivityTimeoutMs: INACTIVITY_TIMEOUT_MS,
    ...options,
    args: [`--max-old-space-size=${heapMib}`, verifier, directory, task, ...parts],
    onLine: (line) => reports.push(line as PartCheckReport),
  });
  for (const { part, kind, reason = '' } of reports) {
    if (kind === 'locked') throw new DirectoryError(kind, `${directory} is in use by another process`);
    if (kind !== undefined && kind !== 'ok' && kind !== 'damaged')
      throw new StoreError(kind, task === 'disk' ? reason : `${part}/: ${reason}`);
  }
  return { reports, timedOut, reason: exitReason };
}
