/**
 * Inspection, retention and verification of an archive. An archive consists of base backups and log segments (`.part`
 * files).
 */
import type { ClusterId, Slot } from '@kvd/paxos';
import { reasonOf } from '@kvd/protocol';
import { ArchiveError, BackupError } from '@kvd/storage';
import { BackupDecoder } from '../backup/backup-decoder.js';
import { checkBackup } from '../backup/backup-source.js';
import { ArchiveDirectory, type BaseBackupName, isMissing, type SegmentName } from './archive-directory.js';
import { endOfSegment, readSegment } from './segments.js';
import {
  type BaseBackup,
  highest,
  type ArchiveSegment,
  type RecoveryWindow,
  recoveryWindowsOf,
} from './recovery-windows.js';
import { mergeSegments, segmentsToMerge, expiredFilesOf } from './maintenance.js';

interface DamagedFile {
  readonly name: string;
  readonly reason: string;
}

export interface ArchiveReport {
  readonly clusterId: ClusterId;
  readonly stretches: readonly RecoveryWindow[];
  /** Unusable files. `readArchive()` detects damage only at the start or end of a file. */
  readonly damages: readonly DamagedFile[];
  readonly bytes: number;
  /** All usable files, including those outside any recovery window. */
  readonly bases: readonly BaseBackup[];
  readonly parts: readonly ArchiveSegment[];
}

/** @throws ArchiveError no-archive, newer-format */
export function readArchive(folder: ArchiveDirectory): Promise<ArchiveReport> {
  return retryIfFileRemoved(() => readOnce(folder));
}

/** Retries if `archive run` has just merged some files, which would look like a gap. */
export async function retryIfFileRemoved<T>(read: () => Promise<T>): Promise<T> {
  for (;;) {
    try {
      return await read();
    } catch (error) {
      if (!isMissing(error)) throw error;
    }
  }
}

async function readOnce(folder: ArchiveDirectory): Promise<ArchiveReport> {
  const clusterId = await folder.clusterId();
  if (clusterId === null) throw new ArchiveError('no-archive', `there is no archive in ${folder.path}`);
  const names = await folder.list();
  const damages: DamagedFile[] = [];
  const usable = async <N extends { name: string }, T>(
    files: readonly N[],
    read: (folder: ArchiveDirectory, file: N) => Promise<T>,
  ): Promise<T[]> => {
    const found: T[] = [];
    for (const file of files) {
      try {
        found.push(await read(folder, file));
      } catch (error) {
        if (!(error instanceof ArchiveError || error instanceof BackupError)) throw error;
        damages.push({ name: file.name, reason: error.message });
      }
    }
    return found;
  };
  const bases = await usable(names.bases, readBase);
  const parts = await usable(names.parts, readEnd);
  const bytes = [...bases, ...parts].reduce((sum, each) => sum + each.bytes, 0);
  const stretches = recoveryWindowsOf(bases, parts, await folder.progress());
  return { clusterId, stretches, damages, bytes, bases, parts };
}

/**
 * Deletes the files that are not needed to restore any point in the last `keepMs`, and merges small files. The caller
 * must hold the lock. The current time is capped at the latest time that the replicas reported, so that a fast local
 * clock cannot cause the archive to be deleted.
 */
export async function maintainArchive(
  folder: ArchiveDirectory,
  keepMs: number,
  nowMs = Date.now(),
): Promise<Slot> {
  const { bases, parts, stretches } = await readArchive(folder);
  const newestMs = Math.max(highest(bases, 'wallMs'), highest(parts, 'latestMs'));
  const expired = expiredFilesOf(bases, parts, Math.min(nowMs, newestMs) - keepMs);
  if (expired.length > 0) await folder.remove(expired);
  for (const stretch of stretches) {
    const row = segmentsToMerge(stretch).filter(({ name }) => !expired.includes(name));
    if (row.length > 1) await mergeSegments(folder, row);
  }
  return stretches.at(-1)?.lastSlot ?? 0;
}

/**
 * Reads every file to its end, and calls `onFile` after each.
 * @throws ArchiveError no-archive, newer-format
 */
export async function checkArchive(
  folder: ArchiveDirectory,
  onFile: (done: number, of: number) => void,
): Promise<ArchiveReport> {
  const report = await readArchive(folder);
  const { bases, parts } = await folder.list();
  const damages: DamagedFile[] = [];
  const all = [
    ...bases.map(({ name }) => ({ name, check: () => checkBackup(folder.read(name)) })),
    ...parts.map((part) => ({ name: part.name, check: () => readToEnd(readSegment(folder, part)) })),
  ];
  for (const [i, { name, check }] of all.entries()) {
    try {
      await check();
    } catch (error) {
      // The file was merged with others, or removed, after the directory was listed.
      if (isMissing(error)) continue;
      // An unreadable file counts as damaged, too.
      damages.push({ name, reason: reasonOf(error) });
    }
    onFile(i + 1, all.length);
  }
  return { ...report, damages };
}

async function readToEnd(items: AsyncIterable<unknown>): Promise<void> {
  for await (const _ of items);
}

/**
 * Reads the header of a base backup.
 * @throws BackupError
 */
export async function readBase(
  folder: ArchiveDirectory,
  { name, slot }: BaseBackupName,
): Promise<BaseBackup> {
  const decoder = new BackupDecoder();
  for await (const bytes of folder.read(name)) {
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
  return { name, slot, wallMs, version, revision: head.revision, bytes: await folder.size(name) };
}

async function readEnd(folder: ArchiveDirectory, part: SegmentName): Promise<ArchiveSegment> {
  const { latestMs, completeMs, revision } = await endOfSegment(folder, part);
  return { ...part, latestMs, completeMs, revision, bytes: await folder.size(part.name) };
}
