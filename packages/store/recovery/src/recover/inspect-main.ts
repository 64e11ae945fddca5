/**
 * The child process with which a disaster recovery copies a surviving replica's data directory, and reads that copy.
 * The directory has up to three LevelDB databases: `log`, `state` and `values` (values stored apart from their keys).
 * This is a separate process because LevelDB may crash on a corrupt table.
 *
 *     node inspect-main.js COPY copy DIRECTORY     creates the copy
 *     node inspect-main.js COPY salvage SLOT       salvages a damaged log, starting at a slot
 *     node inspect-main.js COPY sift TARGET END    extracts a damaged state's intact records
 *
 * END is `first` or `last`: the end of the database from which it is scanned. The process prints one JSON object per
 * line (inspect-child.ts).
 */
import { encodeConfigurations, encodeSlotEntry } from '@kvd/log-core';
import { Level } from 'level';
import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { asStoreError, DiskWalFiles, LevelStore, salvageLog } from '@kvd/storage';
import { levelDbOptions } from '@kvd/data-directory';
import { INSPECT_HEARTBEAT_MS, type InspectMessage } from './inspect-child.js';
import { copyPrivately } from './private-copy.js';
import { RecoverError } from './recover-error.js';
import { extractIntactRecords } from './extract-records.js';

const [copy = '', task, argument = '', end] = process.argv.slice(2);

// stdin closes when the parent dies.
const onOrphaned = (): void => process.exit(1);
process.stdin.on('close', onOrphaned).resume();
// Ctrl-C reaches the whole process group. The parent decides when the child exits.
process.on('SIGINT', () => {});

function report(message: InspectMessage): void {
  process.stdout.write(`${JSON.stringify(message)}\n`);
}

/** First removes whatever an earlier attempt left behind. */
async function copyFrom(directory: string): Promise<void> {
  rmSync(copy, { recursive: true, force: true });
  try {
    await copyPrivately(directory, copy, (at) => report({ at }));
    report({ copied: true });
  } catch (error) {
    // `away`: the disk is unresponsive, so the parent will retry.
    const kind = error instanceof RecoverError ? error.kind : 'away';
    report({ refused: { kind, message: asStoreError(error).message } });
  }
}

async function salvage(fromSlot: number): Promise<void> {
  const store = await openOrRepair('log');
  await new Promise<void>((resolve) => {
    salvageLog(
      store,
      new DiskWalFiles(join(copy, 'log')),
      fromSlot,
      (entry) => report({ entry: base64(encodeSlotEntry(entry)) }),
      (_error, { configurations, ...found }) => {
        report({ log: { ...found, configurations: base64(encodeConfigurations(configurations)) } });
        resolve();
      },
    );
  });
}

async function extract(target: string, backwards: boolean): Promise<void> {
  try {
    const extracted = await LevelStore.open(target, { ...levelDbOptions('state'), createIfMissing: true });
    const records = await openIfPossible('state');
    const values = existsSync(join(copy, 'values')) ? await openIfPossible('values') : null;
    if (records !== null) await extractIntactRecords({ records, values }, extracted, backwards);
  } catch (error) {
    report({ failure: asStoreError(error).message });
  }
}

/** Null if nothing can be read. A full disk is an error, because it does not indicate damaged data. */
async function openIfPossible(part: 'state' | 'values'): Promise<LevelStore | null> {
  try {
    return await openOrRepair(part);
  } catch (error) {
    if (asStoreError(error).kind === 'no-space') throw error;
    return null;
  }
}

/** Opens a database of a copy, repaired if necessary. Each record is checked later. */
async function openOrRepair(part: 'log' | 'state' | 'values'): Promise<LevelStore> {
  const location = join(copy, part);
  const options = { ...levelDbOptions(part), skipsCorruptData: true };
  try {
    return await LevelStore.open(location, options);
  } catch {
    // The types of `level` omit repair(), because browsers lack it.
    await (Level as unknown as { repair(location: string): Promise<void> }).repair(location);
    return LevelStore.open(location, options);
  }
}

function base64(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('base64');
}

const heartbeat = setInterval(() => report({}), INSPECT_HEARTBEAT_MS);
if (task === 'copy') await copyFrom(argument);
else if (task === 'sift') await extract(argument, end === 'last');
else await salvage(Number(argument));
clearInterval(heartbeat);
// An explicit exit, once the reports are written: in Deno, a pending read of stdin keeps the process alive.
process.stdout.write('', () => process.exit(0));
