/** Reads and verifies an archive of the store: the files of every archive (@kvd/archive), and those of its purges. */
import {
  type ArchiveDirectory,
  ArchiveError,
  type ArchiveReader,
  type ArchiveReport,
  type BackupFormat,
  type BackupHeader as BaseHeader,
  type DamagedFile,
  readArchive,
  readFiles,
  readToEnd,
  type RecoveryWindow,
  recoveryWindowsOf,
  retryIfFileRemoved,
  type Verified,
  verifyArchive,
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

export const STORE_ARCHIVE: ArchiveReader<StoreArchiveReport> = {
  backups: STORE_BACKUPS,
  read: readStoreArchive,
  ownChecks: async (directory) => {
    const { bases, segments } = await listRedacted(directory);
    return [...bases, ...segments].map(({ name }) => ({
      name,
      check: () => readToEnd(readEffects(directory, name)),
    }));
  },
};

/** `knownDamage` is as in readArchive(). @throws ArchiveError no-archive, newer-format, other-cluster */
export async function readStoreArchive(
  directory: ArchiveDirectory,
  knownDamage?: readonly DamagedFile[],
): Promise<StoreArchiveReport> {
  // In this order, because a purge writes the redacted files before it deletes the others.
  const log = await readArchive(directory, STORE_BACKUPS, knownDamage);
  const redacted = await retryIfFileRemoved(async () =>
    readFiles(
      directory,
      await listRedacted(directory),
      async (base) => ({
        ...base,
        ...(await readRedactedHeader(directory, base.name)),
        bytes: await directory.size(base.name),
      }),
      knownDamage,
    ),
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
 * Reads the files to their ends, the newest first and at most `bytesMax`, and calls `onFile` after each.
 * @throws ArchiveError no-archive, newer-format, other-cluster
 */
export async function checkStoreArchive(
  directory: ArchiveDirectory,
  onFile: (done: number, total: number) => void,
  bytesMax = Number.POSITIVE_INFINITY,
): Promise<Verified<StoreArchiveReport>> {
  const report = await verifyArchive(directory, STORE_ARCHIVE, { onFile, bytesMax });
  const { bases } = await listRedacted(directory);
  if (bases.length === 0 || (await readErasureList(directory)).length > 0) return report;
  const list = { name: ERASURE_LIST, reason: 'it is missing or damaged; archive run rebuilds it' };
  return { ...report, damagedFiles: [list, ...report.damagedFiles] };
}

async function readBackupHeader(chunks: AsyncIterable<Buffer>): Promise<BackupHeader> {
  const decoder = new BackupDecoder();
  for await (const bytes of chunks) {
    decoder.push(bytes);
    if (decoder.header !== null) return decoder.header;
  }
  throw new BackupError('damaged', 'the backup is damaged: its header is missing');
}

function baseHeaderOf({ head, wallMs, version, clusterId }: BackupHeader): BaseHeader {
  return { slot: head.appliedThrough, revision: head.revision, wallMs, version, clusterId };
}

function rethrowAsArchiveError(error: unknown): never {
  if (!(error instanceof BackupError)) throw error;
  throw new ArchiveError(error.kind === 'newer-format' ? 'newer-format' : 'damaged', error.message);
}
