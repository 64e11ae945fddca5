/**
 * Checks a data directory in a process of its own (verify-main.ts). Tells damage from other reasons to fail: a
 * directory in use, a disk that refuses or does not answer.
 */
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import type { StorePart, Verdict } from '../directory/directory-disk.js';
import { DirectoryError, damaged, StoreError } from '../../errors.js';
import { type Patience, readInProcess } from './reader-process.js';
import { type Check, type Report, Verification } from './verification.js';

/** The built file, also when this module runs from its source. */
const MAIN = fileURLToPath(new URL('../../../dist/running/verify/verify-main.js', import.meta.url));
/** Heap of the process, whatever NODE_OPTIONS gives the daemon. */
const HEAP_MIB_MAX = 4_096;
/** A process at work prints a line each 5 s, and while it reads a large file at its end. */
const SILENT_MS_MAX = 20_000;
/** Files that this process reads itself before it starts another one for the rest. */
const SMALL_FILES = [
  'identity.json',
  'acknowledged',
  'formatting',
  'removed',
  'log-condemned',
  'state-condemned',
];
const PAUSE_MS = 1_000;

/** What the process is to do (verify-main.ts). */
export type Task = 'start' | 'records' | 'files' | 'tables' | 'disk';

/**
 * Verifies parts for as long as it takes (verification.ts).
 * @throws DirectoryError locked; StoreError: the disk refused for another reason than damage
 */
export async function verifyInChild(
  directory: string,
  parts: readonly StorePart[],
  patience: Patience = {},
  {
    task = 'start',
    heapMib = HEAP_MIB_MAX,
  }: { readonly task?: 'start' | 'records'; readonly heapMib?: number } = {},
): Promise<Verdict> {
  const { onWait, signal } = patience;
  const verification = new Verification({
    silentMsMax: SILENT_MS_MAX,
    run: (some, how, silentMsMax) =>
      runChild(directory, how === 'files' ? how : task, some, { ...patience, silentMsMax, heapMib }),
    pause: (ms) => setTimeout(ms, undefined, { signal }),
    onWait: (reason) => onWait?.(reason),
  });
  const verdict = await verification.verdict(parts);
  onWait?.(null);
  return verdict;
}

/**
 * Compares the tables of a state that is in use with their checksums, at low priority. `signal` ends it.
 * @throws StoreError damaged; any other: the check could not run
 */
export async function checkTablesInChild(directory: string, signal: AbortSignal): Promise<void> {
  const { reports, how } = await runChild(directory, 'tables', ['state'], {
    signal,
    silentMsMax: SILENT_MS_MAX,
  });
  const verdict = reports.find(({ kind }) => kind !== undefined);
  if (verdict === undefined) throw new StoreError('io', `the tables were not all read (${how})`);
  if (verdict.kind !== 'damaged') return;
  await mustAnswer(directory, { signal });
  throw damaged(`state/: ${verdict.reason}`);
}

/**
 * Waits until the disk shows that it is there: it takes a synced write, and some file can be read.
 * @throws StoreError away: it refuses both
 */
export async function mustAnswer(directory: string, patience: Patience): Promise<void> {
  for (;;) {
    const options = { ...patience, silentMsMax: SILENT_MS_MAX };
    const { reports, how } = await runChild(directory, 'disk', ['log'], options);
    if (reports.some(({ kind }) => kind !== undefined)) return;
    patience.onWait?.(`the disk was not tried (${how})`);
    await setTimeout(PAUSE_MS, undefined, { signal: patience.signal });
  }
}

/**
 * Waits until the small files can be read. A call that hangs would stop this process, signals and all. `cat` begins
 * sooner than a Node.js. Its errors do not matter, for the same files are read again.
 */
export async function untilItAnswers(directory: string, patience: Patience): Promise<void> {
  const args = SMALL_FILES.map((name) => join(directory, name));
  const reading = { ...patience, program: 'cat', args, silentMsMax: SILENT_MS_MAX, onLine: () => undefined };
  try {
    while ((await readInProcess(reading)).wasSilent);
  } catch (error) {
    // There is no `cat`.
    if (!(error instanceof StoreError)) throw error;
  }
}

async function runChild(
  directory: string,
  task: Task,
  parts: readonly StorePart[],
  options: Patience & { readonly silentMsMax: number; readonly heapMib?: number },
): Promise<Check> {
  const reports: Report[] = [];
  const { heapMib = HEAP_MIB_MAX } = options;
  const { wasSilent, how } = await readInProcess({
    ...options,
    args: [`--max-old-space-size=${heapMib}`, MAIN, directory, task, ...parts],
    onLine: (line) => reports.push(line as Report),
  });
  for (const { part, kind, reason = '' } of reports) {
    if (kind === 'locked') throw new DirectoryError(kind, `${directory} is in use by another process`);
    if (kind !== undefined && kind !== 'ok' && kind !== 'damaged')
      throw new StoreError(kind, task === 'disk' ? reason : `${part}/: ${reason}`);
  }
  return { reports, wasSilent, how };
}
