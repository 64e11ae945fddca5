/** Reads the files of an archive to their ends, for `kvctl archive status` and `check`, and for the archiver's scrubbing. */
import type { ClusterId } from '@kvd/paxos';
import { fsErrorReason } from '@kvd/protocol';
import { ArchiveError } from '../errors.js';
import { type ArchiveDirectory, isMissing, lastSlotOf } from './archive-directory.js';
import { readDamageRecord } from './damage-record.js';
import { type ArchiveReport, type BackupFormat, checkBaseSlot, type DamagedFile } from './read-archive.js';
import { readSegment } from './segments.js';

export interface FileCheck {
  readonly name: string;
  /** Throws if the file is damaged. */
  readonly check: () => Promise<unknown>;
}

/** Reads the archives of one service. */
export interface ArchiveReader<Report extends ArchiveReport = ArchiveReport> {
  readonly backups: BackupFormat;
  /** Describes the archive, with the service's own files, as readArchive() does. @throws ArchiveError */
  readonly read: (directory: ArchiveDirectory, knownDamage?: readonly DamagedFile[]) => Promise<Report>;
  /** The checks of the service's own base backups and segments. */
  readonly ownChecks?: (directory: ArchiveDirectory) => Promise<readonly FileCheck[]>;
}

export interface VerifyOptions {
  /** How much to read, beginning with the newest files. Default: everything. */
  readonly bytesMax?: number;
  readonly onFile?: (done: number, total: number) => void;
}

/** A report whose recovery windows have no damaged file, unless it is among the `unreadFiles`, and unknown to the archiver. */
export type Verified<Report> = Report & { readonly unreadFiles: number };

/** @throws ArchiveError no-archive, newer-format, other-cluster */
export async function verifyArchive<Report extends ArchiveReport>(
  directory: ArchiveDirectory,
  reader: ArchiveReader<Report>,
  { bytesMax = Number.POSITIVE_INFINITY, onFile }: VerifyOptions = {},
): Promise<Verified<Report>> {
  const { clusterId } = await reader.read(directory, []);
  const recorded = (await readDamageRecord(directory)).files;
  const checks = await fileChecksOf(directory, reader, clusterId);
  const damage: DamagedFile[] = [];
  let bytesLeft = bytesMax;
  let unreadFiles = 0;
  for (const [i, check] of checks.entries()) {
    const bytes = await directory.size(check.name).catch(() => 0);
    if (bytes > bytesLeft) {
      unreadFiles += 1;
      damage.push(...recorded.filter(({ name }) => name === check.name));
    } else {
      bytesLeft -= bytes;
      const reason = await damageOf(check);
      if (reason !== null) damage.push({ name: check.name, reason });
    }
    onFile?.(i + 1, checks.length);
  }
  const report = await reader.read(directory, damage);
  const missing = (await directory.missingFiles()).map((name) => ({ name, reason: 'it is missing' }));
  return { ...report, damagedFiles: [...report.damagedFiles, ...missing], unreadFiles };
}

/** A check for each base backup and segment, the newest first. */
export async function fileChecksOf(
  directory: ArchiveDirectory,
  { backups, ownChecks }: ArchiveReader,
  clusterId: ClusterId,
): Promise<FileCheck[]> {
  const { bases, segments } = await directory.list();
  const checks: FileCheck[] = [
    ...((await ownChecks?.(directory)) ?? []),
    ...bases.map((base) => ({
      name: base.name,
      check: async () => checkBaseSlot(await backups.verify(directory.read(base.name)), base),
    })),
    ...segments.map((segment) => ({
      name: segment.name,
      check: async () => {
        for await (const item of readSegment(directory, segment))
          if (item.type === 'origin' && item.clusterId !== clusterId)
            throw new ArchiveError('damaged', `it belongs to cluster ${item.clusterId}`);
      },
    })),
  ];
  return checks.sort((a, b) => (lastSlotOf(b.name) ?? 0) - (lastSlotOf(a.name) ?? 0));
}

/** What is wrong with the file, which may also be unreadable. Null if it is intact, or was merged or deleted meanwhile. */
export function damageOf({ check }: FileCheck): Promise<string | null> {
  return check().then(
    () => null,
    (error: unknown) => (isMissing(error) ? null : fsErrorReason(error)),
  );
}
