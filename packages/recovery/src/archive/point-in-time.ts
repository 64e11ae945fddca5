/** Point-in-time recovery (PITR): restores the state as of a revision or a time, and creates a new cluster from it. */
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { ClusterId, Slot } from '@kvd/paxos';
import type { Revision } from '@kvd/protocol';
import type { SnapshotReader } from '@kvd/replica';
import { ArchiveError, asPromise, BackupError } from '@kvd/storage';
import { ambiguousTimeMessage, type ClockStamp } from '@kvd/state';
import { type BackupProgress, inheritedSettingsOf } from '../backup/backup-source.js';
import { seedDirectories, type SeededCluster, type SeedMember } from '../bootstrap/bootstrap-cluster.js';
import { DEFAULT_REVISION_STEP, SLOT_STEP } from '../bootstrap/convert-snapshot.js';
import { ArchiveDirectory } from './archive-directory.js';
import { slotsAt } from './time-lookup.js';
import { replayArchive, type ArchiveReplayResult } from './replay.js';
import { highest, type RecoveryTarget, type RestorePlan, planRestore } from './recovery-windows.js';
import { type ArchiveReport, readArchive, retryIfFileRemoved } from './archive.js';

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
  throw new ArchiveError('out-of-range', 'the archive has no base backup yet');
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
