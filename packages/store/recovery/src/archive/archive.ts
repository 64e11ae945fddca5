/** Reads and verifies an archive of the store: the files of every archive (@kvd/archive), and those of its purges. */
import {
  type ArchiveDirectory,
  ArchiveError,
  type ArchiveReport,
  type BackupFormat,
  type BackupHeader as BaseHeader,
  findDamagedFiles,
  readArchive,
  readFiles,
  readToEnd,
  type RecoveryWindow,
  recoveryWindowsOf,
  retryIfFileRemoved,
} from '@kvd/archive';
import { BackupError } from '../errors.js';
import { BackupDecoder } from '../backup/backup-decoder.js';
import type { BackupHeader } from '../backup/backup-format.js';
import { checkBackup } from '../backup/backup-source.js';
import { readEffects, readRedactedHeader } from './redaction/effects-format.js';
import { listRedacted } from './redaction/redacted-files.js';
import { ERASURE_LIST, readErasureList } from './redaction/redactor.js';
import { inRestoreOrder, joinWindows } from './restore-plan.js';

export interface StoreArchiveReport extends ArchiveReport {
  /** What is restored from the files that purges have written. */
  readonly redactedWindows: readonly RecoveryWindow[];
}

export const STORE_BACKUPS: BackupFormat = {
  service: 'kvd',
  readHeader: (chunks) => readBackupHeader(chunks).then(baseHeaderOf, rethrowAsArchiveError),
  verify: (chunks) => checkBackup(chunks).then(({ header }) => baseHeaderOf(header), rethrowAsArchiveError),
};

/** @throws ArchiveError no-archive, newer-format, other-cluster */
export async function readStoreArchive(directory: ArchiveDirectory): Promise<StoreArchiveReport> {
  // In this order, because a purge writes the redacted files before it deletes the others.
  const log = await readArchive(directory, STORE_BACKUPS);
  const redacted = await retryIfFileRemoved(async () =>
    readFiles(directory, await listRedacted(directory), async (base) => ({
      ...base,
      ...(await readRedactedHeader(directory, base.name)),
      bytes: await directory.size(base.name),
    })),
  );
  const redactedWindows = recoveryWindowsOf(redacted.bases, redacted.segments);
  return {
    ...log,
    windows: joinWindows(inRestoreOrder(log.logWindows, redactedWindows)),
    redactedWindows,
    bases: [...redacted.bases, ...log.bases],
    segments: [...redacted.segments, ...log.segments],
    damagedFiles: [...log.damagedFiles, ...redacted.damagedFiles],
    bytes: log.bytes + redacted.bytes,
  };
}

/**
 * Reads every file to its end, and calls `onFile` after each.
 * @throws ArchiveError no-archive, newer-format, other-cluster
 */
export async function checkStoreArchive(
  directory: ArchiveDirectory,
  onFile: (done: number, total: number) => void,
): Promise<StoreArchiveReport> {
  const report = await readStoreArchive(directory);
  const { bases, segments } = await listRedacted(directory);
  const isListLost = bases.length > 0 && (await readErasureList(directory)).length === 0;
  const redactedChecks = [...bases, ...segments].map(({ name }) => ({
    name,
    check: () => readToEnd(readEffects(directory, name)),
  }));
  const damagedFiles = await findDamagedFiles(directory, STORE_BACKUPS, onFile, redactedChecks);
  if (isListLost)
    damagedFiles.unshift({
      name: ERASURE_LIST,
      reason: 'it is missing or damaged; restart archive run to rebuild it',
    });
  return { ...report, damagedFiles };
}

async function readBackupHeader(chunks: AsyncIterable<Buffer>): Promise<BackupHeader> {
  const decoder = new BackupDecoder();
  for await (const bytes of chunks) {
    decoder.push(bytes);
    if (decoder.header !== null) return decoder.header;
  }
  throw new BackupError('damaged', 'the backup is damaged: its header is missing');
}

function baseHeaderOf({ head, wallMs, version }: BackupHeader): BaseHeader {
  return { slot: head.appliedThrough, revision: head.revision, wallMs, version };
}

function rethrowAsArchiveError(error: unknown): never {
  if (!(error instanceof BackupError)) throw error;
  throw new ArchiveError(error.kind === 'newer-format' ? 'newer-format' : 'damaged', error.message);
}
