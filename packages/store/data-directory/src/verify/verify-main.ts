/** The program that verifies the log and the key-value state of a data directory (verifier.ts in @kvd/log-directory). */
import { existsSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { asPromise, mustCheckState, markStateChecked } from '@kvd/storage';
import { type VerifyTask, checkFiles, checkLog, reportReading, verifierMain } from '@kvd/log-directory';
import { openStateStore } from '../kv-file-disk.js';
import { verifyStatePart } from './verify-state.js';

/**
 * A state up to this size is checked record by record at every startup. For a larger one, only the table checksums are
 * verified, and the running replica's background scrub checks the records later. A state that an earlier release wrote
 * is checked record by record once, whatever its size (`mustCheckState`).
 */
const FULL_CHECK_BYTES_MAX = 16 * 1024 * 1024;

async function checkState(directory: string, task: VerifyTask): Promise<void> {
  if (task === 'files' || task === 'tables') return checkStateFiles(directory, task);
  const databasePath = join(directory, 'state');
  // A full check reads every record of the state.
  const isFullCheck = task === 'records' || mustCheckState(databasePath) || isStateSmall(directory);
  if (task === 'start') await checkStateFiles(directory, task);
  reportReading('state');
  const store = await openStateStore(directory, { createIfMissing: false, mayCreate: false });
  await asPromise<void>((done) => verifyStatePart(store, isFullCheck, done));
  await new Promise<void>((resolve) => store.close(() => resolve()));
  if (isFullCheck) markStateChecked(databasePath);
}

async function checkStateFiles(directory: string, task: VerifyTask): Promise<void> {
  await checkFiles(directory, task, 'state');
  // Directories from early releases have no values/. Every LevelDB database has a file CURRENT.
  if (existsSync(join(directory, 'values', 'CURRENT'))) await checkFiles(directory, task, 'values');
}

function isStateSmall(directory: string): boolean {
  return sizeOf(join(directory, 'state')) + sizeOf(join(directory, 'values')) <= FULL_CHECK_BYTES_MAX;
}

function sizeOf(path: string): number {
  if (!existsSync(path)) return 0;
  return readdirSync(path).reduce((sum, name) => sum + statSync(join(path, name)).size, 0);
}

await verifierMain((directory, task, part) =>
  part === 'log' ? checkLog(directory, task) : checkState(directory, task),
);
