/**
 * Describes an archive from the beginnings and ends of its files. An archive is the directory that `kvctl archive run` fills for
 * point-in-time recovery. It consists of base backups (the full state as of one slot) and log segments (`.part` files,
 * each with the chosen values of a range of slots). A recovery window is a stretch of log without gaps that starts at a
 * base backup: any point in it can be restored.
 */
import type { Service } from '@kvd/log-directory';
import type { ClusterId, Slot } from '@kvd/paxos';
import { fsErrorReason } from '@kvd/protocol';
import { ArchiveError } from '../errors.js';
import {
  type ArchiveDirectory,
  type BaseBackupName,
  isMissing,
  type Listing,
  type SegmentName,
} from './archive-directory.js';
import { endOfSegment, readSegment } from './segments.js';
import {
  type ArchiveSegment,
  type BaseBackup,
  type RecoveryWindow,
  recoveryWindowsOf,
} from './recovery-windows.js';

export interface BackupHeader extends Omit<BaseBackup, 'name' | 'bytes'> {
  readonly clusterId?: ClusterId | undefined;
}

/** Reads the backups of one service. The methods throw an ArchiveError for bytes that are not an intact backup. */
export interface BackupFormat {
  readonly service: Service;
  /** Reads only the beginning. */
  readHeader(chunks: AsyncIterable<Buffer>): Promise<BackupHeader>;
  /** Reads the backup to its end. */
  verify(chunks: AsyncIterable<Buffer>): Promise<BackupHeader>;
}

export interface DamagedFile {
  readonly name: string;
  readonly reason: string;
}

export interface ArchiveFiles {
  /** All usable files, including those outside any recovery window. */
  readonly bases: readonly BaseBackup[];
  readonly segments: readonly ArchiveSegment[];
  /** Unusable files. `readArchive()` detects damage only at the start or end of a file. */
  readonly damagedFiles: readonly DamagedFile[];
  readonly bytes: number;
}

export interface ArchiveReport extends ArchiveFiles {
  readonly clusterId: ClusterId;
  /** The slot of the archiver's last progress, or 0. If the files end before it, some are missing. */
  readonly reachedSlot: Slot;
  /** What is restored by replaying the log. */
  readonly logWindows: readonly RecoveryWindow[];
  /** Everything that can be restored. A service may add the windows of its own files. */
  readonly windows: readonly RecoveryWindow[];
}

/**
 * @param knownDamage is given by those who report on an archive, or maintain it. These files are then left out, and so are
 *   those that cannot be read. A restore or a purge gives none: it must fail at a read error, and not go on without the file
 * @throws ArchiveError no-archive, newer-format, other-cluster
 */
export async function readArchive(
  directory: ArchiveDirectory,
  format: BackupFormat,
  knownDamage?: readonly DamagedFile[],
): Promise<ArchiveReport> {
  const service = await directory.service();
  if (service === null && !(await directory.hasData()))
    throw new ArchiveError('no-archive', `there is no archive in ${directory.path}`);
  if (service !== null && service !== format.service)
    throw new ArchiveError(
      'other-cluster',
      `${directory.path} is an archive of ${service}, not of ${format.service}`,
    );
  // The progress comes first, so that the listing has the slot that it reports.
  const progress = await directory.readProgress();
  const files = await retryIfFileRemoved(async () =>
    readFiles(directory, await directory.list(), (base) => readBase(directory, format, base), knownDamage),
  );
  const windows = recoveryWindowsOf(files.bases, files.segments, progress);
  const reachedSlot = progress?.slot ?? 0;
  const clusterId = await readClusterId(directory, format);
  return { ...files, clusterId, reachedSlot, logWindows: windows, windows };
}

/** The cluster that the archive belongs to, by the identity file or else by the newest file that shows it. Empty if none does. */
export async function readClusterId(
  directory: ArchiveDirectory,
  format: BackupFormat | null,
): Promise<ClusterId> {
  const identity = await directory.identity();
  if (identity !== null) return identity.clusterId;
  const { bases, segments } = await directory.list();
  const originOf = async (segment: SegmentName): Promise<ClusterId | undefined> => {
    for await (const item of readSegment(directory, segment))
      if (item.type === 'origin') return item.clusterId;
    return undefined;
  };
  const readers = [
    ...segments.map((segment) => () => originOf(segment)),
    ...bases.map(
      ({ name }) =>
        async () =>
          (await format?.readHeader(directory.read(name)))?.clusterId,
    ),
  ];
  for (const read of readers.reverse()) {
    const clusterId = await read().catch(() => undefined);
    if (clusterId !== undefined) return clusterId;
  }
  return '';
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

/** Describes the listed files from their first or last bytes. `knownDamage` is as in readArchive(). */
export async function readFiles(
  directory: ArchiveDirectory,
  listing: Listing,
  describeBase: (base: BaseBackupName) => Promise<BaseBackup>,
  knownDamage?: readonly DamagedFile[],
): Promise<ArchiveFiles> {
  const damagedFiles: DamagedFile[] = [];
  const readUsable = async <N extends { name: string }, T>(
    files: readonly N[],
    read: (file: N) => Promise<T>,
  ): Promise<T[]> => {
    const usable: T[] = [];
    for (const file of files) {
      const known = knownDamage?.find(({ name }) => name === file.name);
      try {
        if (known === undefined) usable.push(await read(file));
        else damagedFiles.push({ name: known.name, reason: known.reason });
      } catch (error) {
        const isUnreadable = knownDamage !== undefined && !isMissing(error);
        if (!(error instanceof ArchiveError || isUnreadable)) throw error;
        damagedFiles.push({ name: file.name, reason: fsErrorReason(error) });
      }
    }
    return usable;
  };
  const bases = await readUsable(listing.bases, describeBase);
  const segments = await readUsable(listing.segments, (segment) => readSegmentSummary(directory, segment));
  const bytes = [...bases, ...segments].reduce((sum, each) => sum + each.bytes, 0);
  return { bases, segments, damagedFiles, bytes };
}

export async function readToEnd(items: AsyncIterable<unknown>): Promise<void> {
  for await (const _ of items);
}

/**
 * Reads the header of a base backup.
 * @throws ArchiveError damaged, newer-format
 */
export async function readBase(
  directory: ArchiveDirectory,
  format: BackupFormat,
  base: BaseBackupName,
): Promise<BaseBackup> {
  const { clusterId: _, ...header } = await format.readHeader(directory.read(base.name));
  checkBaseSlot(header, base);
  return { ...header, name: base.name, bytes: await directory.size(base.name) };
}

export function checkBaseSlot(header: BackupHeader, { slot }: BaseBackupName): void {
  if (header.slot !== slot)
    throw new ArchiveError('damaged', 'the backup is damaged: its header belongs to another backup');
}

/** Describes a segment from its last block, which summarizes the file. */
async function readSegmentSummary(
  directory: ArchiveDirectory,
  segment: SegmentName,
): Promise<ArchiveSegment> {
  const { latestMs, completeMs, revision } = await endOfSegment(directory, segment);
  return { ...segment, latestMs, completeMs, revision, bytes: await directory.size(segment.name) };
}
