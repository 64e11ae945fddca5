/**
 * Operations on an archive: inspection, retention, verification and point-in-time recovery (PITR). An archive consists
 * of base backups and log segments (`.part` files).
 */
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { ClusterId, Slot } from '@kvd/paxos';
import { reasonOf, type Revision } from '@kvd/protocol';
import type { SnapshotReader } from '@kvd/replica';
import { ArchiveError, asPromise, BackupError } from '@kvd/storage';
import { ambiguousTimeMessage, type ClockStamp } from '@kvd/state';
import { BackupDecoder } from '../backup/backup-decoder.js';
import { type BackupProgress, checkBackup, inheritedSettingsOf } from '../backup/backup-source.js';
import { seedDirectories, type SeededCluster, type SeedMember } from '../seed/seed-directories.js';
import { DEFAULT_REVISION_STEP, SLOT_STEP } from '../seed/seed-state.js';
import { ArchiveDirectory, type BaseBackupName, isMissing, type SegmentName } from './archive-directory.js';
import { slotsAt } from './log-times.js';
import { endOfSegment, readSegment } from './segments.js';
import { replayArchive, type ArchiveReplayResult } from './replay.js';
import {
  type BaseBackup,
  highest,
  type RecoveryTarget,
  type ArchiveSegment,
  type RecoveryWindow,
  recoveryWindowsOf,
  type RestorePlan,
  planRestore,
} from './timeline.js';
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
async function retryIfFileRemoved<T>(read: () => Promise<T>): Promise<T> {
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
    throw new BackupError('damaged', 'the backup is damaged: its header is missing, or of another one');
  const { wallMs, version, head } = header;
  return { name, slot, wallMs, version, revision: head.revision, bytes: await folder.size(name) };
}

async function readEnd(folder: ArchiveDirectory, part: SegmentName): Promise<ArchiveSegment> {
  const { latestMs, completeMs, revision } = await endOfSegment(folder, part);
  return { ...part, latestMs, completeMs, revision, bytes: await folder.size(part.name) };
}

interface ReplayOptions {
  /** Scratch directory in which the state is built. Default: the system's temporary directory. */
  readonly scratch?: string | undefined;
  readonly onProgress?: BackupProgress;
}

/** The recovery target. With neither field set, it is the latest point in the archive. */
interface RequestedTarget {
  /** Restore the state as it was right after this revision. */
  readonly revision?: Revision | undefined;
  /** Restore all changes made up to this time. */
  readonly atMs?: number | undefined;
}

/** A state that was restored from an archive. */
interface RestoredState extends Omit<ArchiveReplayResult, 'changed'> {
  readonly clusterId: ClusterId;
  /** The end of the archive. The old cluster has used all slots and revisions up to this point. */
  readonly newest: { readonly slot: Slot; readonly revision: Revision };
  /** When the state's revision was created. Null if that was before the base backup that was used. */
  readonly changedMs: number | null;
  /** Closes the state and removes it. */
  close(): Promise<void>;
}

/** @throws ArchiveError, BackupError, StoreError */
export async function bringBack(
  path: string,
  { revision, atMs }: RequestedTarget,
  options: ReplayOptions = {},
): Promise<RestoredState> {
  const folder = new ArchiveDirectory(path);
  if (atMs === undefined) return restoreToTarget(folder, await readArchive(folder), { revision }, options);
  const { report, at } = await retryIfFileRemoved(async () => {
    const report = await readArchive(folder);
    return { report, at: await slotsAt(folder, report.stretches, atMs) };
  });
  const choices = new Map<Revision, number | null>();
  let restored: RestoredState | undefined;
  for (const slot of at.slots) {
    await restored?.close();
    restored = await restoreToTarget(folder, report, { slot }, options, at.timeOf);
    choices.set(restored.state.revision, restored.changedMs);
  }
  if (restored !== undefined && choices.size === 1 && !at.mayBeOlder) return restored;
  await restored?.close();
  const named = [...choices].map(([revision, madeMs]) => ({ revision, madeMs }));
  throw new ArchiveError('ambiguous', ambiguousTimeMessage(atMs, named));
}

async function restoreToTarget(
  folder: ArchiveDirectory,
  { stretches, clusterId }: ArchiveReport,
  target: RecoveryTarget,
  { scratch = tmpdir(), onProgress }: ReplayOptions,
  timeOf = ({ wallMs }: ClockStamp): number => wallMs,
): Promise<RestoredState> {
  const restorePlan = planRestore(stretches, target);
  const scratchPath = mkdtempSync(join(scratch, 'kvd-archive-'));
  const drop = (): void => rmSync(scratchPath, { recursive: true, force: true });
  try {
    const { changed, ...replayed } = await replayFrom(folder, restorePlan, target, scratchPath, onProgress);
    const close = async (): Promise<void> => {
      await asPromise<void>((done) => replayed.state.close(done));
      drop();
    };
    const newest = {
      slot: highest(stretches, 'lastSlot'),
      revision: highest(stretches, 'revision'),
    };
    const changedMs = changed === undefined ? null : timeOf(changed);
    return { ...replayed, clusterId, newest, changedMs, close };
  } catch (error) {
    drop();
    throw error;
  }
}

/** If a base backup is damaged, falls back to the previous one, which yields the same state with more of the log. */
async function replayFrom(
  folder: ArchiveDirectory,
  { base: wanted, stretch }: RestorePlan,
  target: RecoveryTarget,
  scratchPath: string,
  onProgress: BackupProgress | undefined,
): Promise<ArchiveReplayResult> {
  const bases = stretch.bases.filter(({ slot }) => slot <= wanted.slot).reverse();
  for (const [i, base] of bases.entries()) {
    try {
      return await replayArchive(folder, { base, stretch }, target, join(scratchPath, String(i)), onProgress);
    } catch (error) {
      if (!(error instanceof BackupError) || i === bases.length - 1) throw error;
    }
  }
  throw new ArchiveError('out-of-range', 'the archive has no base yet');
}

/**
 * Creates a new cluster from the restored state, as `restoreBackup` does from a backup.
 * @param revisionStep default: the same step as for a backup, counted from the end of the archive
 * @throws BackupError, StoreError
 */
export async function seedFromRestoredState(
  { state, newest }: RestoredState,
  directory: string,
  members: readonly SeedMember[],
  revisionStep = DEFAULT_REVISION_STEP + Math.max(0, newest.revision - state.revision),
): Promise<SeededCluster> {
  const terms = inheritedSettingsOf(state.configurations, 'archive');
  const snapshot = await asPromise<SnapshotReader>((done) => state.openFlushed('present', done));
  return seedDirectories(directory, {
    clusterId: randomBytes(16).toString('hex'),
    members,
    slot: Math.max(state.appliedThrough, newest.slot) + SLOT_STEP,
    snapshot,
    revisionStep,
    ...terms,
  });
}
