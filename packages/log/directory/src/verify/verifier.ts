/**
 * The child process that checks a data directory for corruption: `node PROGRAM DIRECTORY TASK [log] [state]`.
 * verify-child.ts starts it. `log` is the LevelDB database of the Paxos log; `state` is whatever the program's
 * service keeps beside it. It prints a verdict on each of these parts as a line of JSON, such as
 * `{"part":"log","kind":"ok"}` (verification.ts), and must never create or repair anything. TASK is one of:
 *
 *     start     reads the files, then opens each database and checks it. LevelDB may crash the process
 *     records   opens each database and checks every record, regardless of the condition of the files
 *     files     opens no database, and verifies the checksums of all table blocks
 *     tables    like `files`, for a state that a replica has open, at low priority
 *     disk      reports whether the disk responds at all
 */
import { constants, setPriority } from 'node:os';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import {
  asPromise,
  asStoreError,
  checkReadable,
  checkTables,
  DiskAckFile,
  DiskWalFile,
  isUnreadable,
  LevelStore,
  liveTables,
  liveLevelLogFiles,
  StoreError,
} from '@kvd/storage';
import type { StorePart } from '../directory-disk.js';
import { LOG_STORE_OPTIONS } from '../file-disk.js';
import { RESOURCE_EXHAUSTION } from './reader-process.js';
import { probeDisk } from './probe-disk.js';
import type { VerifyTask } from './verify-child.js';
import type { PartCheckReport } from './verification.js';
import { verifyLogPart } from './verify-log.js';

const HEARTBEAT_MS = 5_000;
/**
 * The pause after each table, as a multiple of the time that it took to read. This leaves the disk to the running
 * replica for four fifths of the time.
 */
const PAUSE_FACTOR = 4;
/**
 * File system errors that indicate damage: a file is missing, is not a regular file, or is shorter than LevelDB expects
 * (reading a mapped table past its end is an invalid argument). All other errors concern the disk or its limits. An
 * exhausted disk quota must not count as damage, or the replica would quarantine its log and lose its vote.
 */
const DAMAGE_MESSAGES = /no such file|invalid argument|is a directory|not a directory/i;

/** Checks one part. @throws if it is damaged, or cannot be read */
export type PartCheck = (directory: string, task: VerifyTask, part: StorePart) => Promise<void>;

/** Prints a verdict, the path that is read next (`at`), or an empty object as a heartbeat for the parent's watchdog. */
function report(line: PartCheckReport | { readonly at?: string }): void {
  process.stdout.write(`${JSON.stringify(line)}\n`);
}

/** Reports the path within the directory that is read next, in case the read takes long. */
export function reportReading(path: string): void {
  report({ at: path });
}

export async function checkLog(directory: string, task: VerifyTask): Promise<void> {
  if (task !== 'records') await checkFiles(directory, task, 'log');
  if (task === 'files' || task === 'tables') return;
  const databasePath = join(directory, 'log');
  reportReading('log');
  const store = await LevelStore.open(databasePath, LOG_STORE_OPTIONS);
  const ackFile = { read: () => readAckFile(directory) };
  await asPromise<void>((done) => verifyLogPart(store, ackFile, new DiskWalFile(databasePath), done));
  await new Promise<void>((resolve) => store.close(() => resolve()));
}

/**
 * Reads all files before LevelDB opens the database. On an unreadable page, LevelDB crashes the process or silently
 * drops the rest of the file.
 */
export async function checkFiles(directory: string, task: VerifyTask, databaseName: string): Promise<void> {
  const isOpenInReplica = task === 'tables';
  const pauseFactor = isOpenInReplica ? PAUSE_FACTOR : 0;
  const databasePath = join(directory, databaseName);
  reportReading(join(databaseName, 'CURRENT'));
  // At startup, the log's tables only have to be readable, and their checksums are skipped. A flipped bit there
  // matters only if it is in a log record, and those have checksums of their own, which are checked next.
  const isLogAtStartup = databaseName === 'log' && task === 'start';
  if (!isLogAtStartup)
    await checkTables(databasePath, pauseFactor, (table) => reportReading(join(databaseName, table)));
  // The WAL files of an open database may be created and deleted at any time.
  const walFiles = isOpenInReplica ? [] : liveLevelLogFiles(databasePath);
  for (const file of [...(isLogAtStartup ? liveTables(databasePath) : []), ...walFiles]) {
    reportReading(join(databaseName, file));
    checkReadable(`${databaseName}/${file}`, join(databasePath, file));
    // Yield, so that the heartbeat timer can fire.
    await setImmediate();
  }
}

/** Returns the number of the last log write that the replica acknowledged. */
function readAckFile(directory: string): number {
  reportReading('acknowledged');
  const ackFile = new DiskAckFile(join(directory, 'acknowledged'));
  try {
    return ackFile.read();
  } finally {
    ackFile.close();
  }
}

/** True if the error was thrown by our own code for a malformed record, not by the disk or LevelDB. */
function isDecodeError(error: unknown): boolean {
  return !(error instanceof StoreError) && error instanceof Error && !('errno' in error);
}

/** The main function of the child process. */
export async function verifierMain(check: PartCheck): Promise<void> {
  const [directory, task, ...parts] = process.argv.slice(2) as [string, VerifyTask, ...StorePart[]];
  // Stdin closes when the parent exits. Exit too, because a restarted replica may be waiting for the directory's lock.
  const onOrphaned = (): void => process.exit(1);
  process.stdin.on('close', onOrphaned).resume();
  // Ctrl-C reaches the whole process group. The parent decides when the child exits.
  process.on('SIGINT', () => {});

  const heartbeat = setInterval(() => report({}), HEARTBEAT_MS);
  if (task === 'tables') setPriority(constants.priority.PRIORITY_LOW);
  for (const part of parts) {
    reportReading(part);
    try {
      const triesSyncedWrite = true;
      if (task === 'disk') probeDisk(directory, triesSyncedWrite);
      else await check(directory, task, part);
      report({ part, kind: 'ok' });
    } catch (error) {
      const failure = asStoreError(error);
      const { kind, message } = failure;
      // These errors prove nothing about the data. Exit without a verdict, so that the parent checks again.
      if (kind === 'io' && (RESOURCE_EXHAUSTION.test(message) || isUnreadable(failure))) throw error;
      const isDamage =
        kind === 'damaged' || (kind === 'io' && (DAMAGE_MESSAGES.test(message) || isDecodeError(error)));
      report({ part, kind: isDamage ? 'damaged' : kind, reason: message });
      // A damaged log is quarantined (moved aside) together with the state, so the state need not be checked.
      if (part === 'log') break;
    }
  }
  clearInterval(heartbeat);
  // An explicit exit, once the reports are written: in Deno, a pending read of stdin keeps the process alive.
  process.stdout.write('', () => process.exit(0));
}
