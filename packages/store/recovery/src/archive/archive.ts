/**
 * Inspection, retention and verification of an archive. An archive is the directory that `kvctl archive run` fills for
 * point-in-time recovery. It consists of base backups (the full state as of one slot) and log segments (`.part` files,
 * each with the chosen values of a range of slots). A recovery window is a stretch of log without gaps that starts at a
 * base backup: any point in it can be restored.
 */
import type { ClusterId, Slot } from '@kvd/paxos';
import { fsErrorReason } from '@kvd/store-protocol';
import { ArchiveError, BackupError } from '../errors.js';
import { BackupDecoder } from '../backup/backup-decoder.js';
import { checkBackup } from '../backup/backup-source.js';
import {
  type ArchiveDirectory,
  type BaseBackupName,
  isMissing,
  type SegmentName,
} from './archive-directory.js';
import { endOfSegment, readSegment } from './segments.js';
import {
  type BaseBackup,
  inRestoreOrder,
  joinWindows,
  maxOf,
  type ArchiveSegment,
  type RecoveryWindow,
  recoveryWindowsOf,
} from './recovery-windows.js';
import { deleteExpired, mergeSegments, segmentsToMerge } from './maintenance.js';
import { readEffects, readRedactedHeader } from './redaction/effects-format.js';
import { ERASURE_LIST, readErasureList } from './redaction/redactor.js';

interface DamagedFile {
  readonly name: string;
  readonly reason: string;
}

export interface ArchiveReport {
  readonly clusterId: ClusterId;
  /** Everything that can be restored: the two kinds of windows below, joined. */
  readonly windows: readonly RecoveryWindow[];
  /** What is restored by replaying the log. */
  readonly logWindows: readonly RecoveryWindow[];
  /** What is restored from the files that purges have written. */
  readonly redactedWindows: readonly RecoveryWindow[];
  /** Unusable files. `readArchive()` detects damage only at the start or end of a file. */
  readonly damagedFiles: readonly DamagedFile[];
  readonly bytes: number;
  /** All usable files, including those outside any recovery window. */
  readonly bases: readonly BaseBackup[];
  readonly segments: readonly ArchiveSegment[];
}

/** @throws ArchiveError no-archive, newer-format */
export function readArchive(directory: ArchiveDirectory): Promise<ArchiveReport> {
  return retryIfFileRemoved(() => readOnce(directory));
}

/**
 * Runs `read` again if a file vanished while it ran. A concurrent `archive run` merges small segments and deletes the
 * originals, which would otherwise look like a gap in the log.
 */
export async function retryIfFileRemoved<T>(read: () => Promise<T>): Promise<T> {
  for (;;) {
    try {
      return await read();
    } catch (error) {
      if (!isMissing(error)) throw error;
    }
  }
}

async function readOnce(directory: ArchiveDirectory): Promise<ArchiveReport> {
  const clusterId = await directory.clusterId();
  if (clusterId === null) throw new ArchiveError('no-archive', `there is no archive in ${directory.path}`);
  // In this order, because a purge writes the redacted files before it deletes the others.
  const names = await directory.list();
  const redactedNames = await directory.listRedacted();
  const damagedFiles: DamagedFile[] = [];
  const readUsable = async <N extends { name: string }, T>(
    files: readonly N[],
    read: (archiveDirectory: ArchiveDirectory, file: N) => Promise<T>,
  ): Promise<T[]> => {
    const usable: T[] = [];
    for (const file of files) {
      try {
        usable.push(await read(directory, file));
      } catch (error) {
        if (!(error instanceof ArchiveError || error instanceof BackupError)) throw error;
        damagedFiles.push({ name: file.name, reason: error.message });
      }
    }
    return usable;
  };
  const logBases = await readUsable(names.bases, readBase);
  const logSegments = await readUsable(names.segments, readSegmentSummary);
  const redactedBases = await readUsable(redactedNames.bases, readRedactedBase);
  const redactedSegments = await readUsable(redactedNames.segments, readSegmentSummary);
  const bases = [...redactedBases, ...logBases];
  const segments = [...redactedSegments, ...logSegments];
  const bytes = [...bases, ...segments].reduce((sum, each) => sum + each.bytes, 0);
  const logWindows = recoveryWindowsOf(logBases, logSegments, await directory.readProgress());
  const redactedWindows = recoveryWindowsOf(redactedBases, redactedSegments);
  const windows = joinWindows(inRestoreOrder(logWindows, redactedWindows));
  return { clusterId, windows, logWindows, redactedWindows, damagedFiles, bytes, bases, segments };
}

/**
 * Deletes the files that are not needed to restore any point in the last `keepMs`, and merges small files. The caller
 * must hold the archive's lock (archive-lock.ts). The current time is capped at the latest time that the replicas
 * reported, so that a fast local clock cannot cause the archive to be deleted. Returns the last slot in the archive.
 * @param replicaNowMs a replica's current time, if known. The files of an idle cluster do not show that time passes
 */
export async function maintainArchive(
  directory: ArchiveDirectory,
  keepMs: number,
  nowMs = Date.now(),
  replicaNowMs = 0,
): Promise<Slot> {
  const { bases, segments, logWindows } = await readArchive(directory);
  const newestMs = Math.max(replicaNowMs, maxOf(bases, 'wallMs'), maxOf(segments, 'latestMs'));
  const expired = await deleteExpired(directory, bases, segments, Math.min(nowMs, newestMs) - keepMs);
  for (const window of logWindows) {
    const mergeable = segmentsToMerge(window, keepMs).filter(({ name }) => !expired.includes(name));
    if (mergeable.length > 1) await mergeSegments(directory, mergeable);
  }
  return logWindows.at(-1)?.lastSlot ?? 0;
}

/**
 * Reads every file to its end, and calls `onFile` after each.
 * @throws ArchiveError no-archive, newer-format
 */
export async function checkArchive(
  directory: ArchiveDirectory,
  onFile: (done: number, total: number) => void,
): Promise<ArchiveReport> {
  const report = await readArchive(directory);
  const { bases, segments } = await directory.list();
  const damagedFiles: DamagedFile[] = [];
  const redacted = await directory.listRedacted();
  if (redacted.bases.length > 0 && (await readErasureList(directory)).length === 0)
    damagedFiles.push({
      name: ERASURE_LIST,
      reason: 'it is missing or damaged; restart archive run to rebuild it',
    });
  const fileChecks = [
    ...[...redacted.bases, ...redacted.segments].map(({ name }) => ({
      name,
      check: () => readToEnd(readEffects(directory, name)),
    })),
    ...bases.map(({ name }) => ({ name, check: () => checkBackup(directory.read(name)) })),
    ...segments.map((segment) => ({
      name: segment.name,
      check: () => readToEnd(readSegment(directory, segment)),
    })),
  ];
  for (const [i, { name, check }] of fileChecks.entries()) {
    try {
      await check();
    } catch (error) {
      // The file was merged with others, or removed, after the directory was listed.
      if (isMissing(error)) continue;
      // An unreadable file counts as damaged, too.
      damagedFiles.push({ name, reason: fsErrorReason(error) });
    }
    onFile(i + 1, fileChecks.length);
  }
  return { ...report, damagedFiles };
}

async function readToEnd(items: AsyncIterable<unknown>): Promise<void> {
  for await (const _ of items);
}

/**
 * Reads the header of a base backup.
 * @throws BackupError
 */
export async function readBase(
  directory: ArchiveDirectory,
  { name, slot }: BaseBackupName,
): Promise<BaseBackup> {
  const decoder = new BackupDecoder();
  for await (const bytes of directory.read(name)) {
    decoder.push(bytes);
    if (decoder.header !== null) break;
  }
  const { header } = decoder;
  if (header === null || header.head.appliedThrough !== slot)
    throw new BackupError(
      'damaged',
      'the backup is damaged: its header is missing, or belongs to another backup',
    );
  const { wallMs, version, head } = header;
  return { name, slot, wallMs, version, revision: head.revision, bytes: await directory.size(name) };
}

async function readRedactedBase(directory: ArchiveDirectory, base: BaseBackupName): Promise<BaseBackup> {
  return {
    ...base,
    ...(await readRedactedHeader(directory, base.name)),
    bytes: await directory.size(base.name),
  };
}

/** Describes a segment from its last block, which summarizes the file. */
async function readSegmentSummary(
  directory: ArchiveDirectory,
  segment: SegmentName,
): Promise<ArchiveSegment> {
  const { latestMs, completeMs, revision } = await endOfSegment(directory, segment);
  return { ...segment, latestMs, completeMs, revision, bytes: await directory.size(segment.name) };
}
