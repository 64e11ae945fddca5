/**
 * Point-in-time recovery (PITR): restores the state as of a revision or a time, and creates a new cluster from it.
 *
 * The source is an archive: a directory of base backups (full copies of the state) and of the log that follows them.
 * The state is built in a scratch directory, by installing a base backup and replaying the log up to the target. A
 * recovery window is a stretch of archived log without gaps, together with its base backups.
 */
import {
  ArchiveDirectory,
  ArchiveError,
  type BaseBackup,
  isMissing,
  maxOf,
  retryIfFileRemoved,
} from '@kvd/archive';
import { newClusterId } from '@kvd/data-directory';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { ClusterId, Slot } from '@kvd/paxos';
import type { Erasure, ExportedErasure, Revision } from '@kvd/store-protocol';
import type { SnapshotReader } from '@kvd/log-core';
import { asPromise } from '@kvd/storage';
import { isRedacted } from './redaction/redacted-files.js';
import {
  inRestoreOrder,
  planRestore,
  type RecoveryTarget,
  refuseDamagedBases,
  lostEndError,
  type RestorePlan,
} from './restore-plan.js';
import { BackupError } from '../errors.js';
import { ambiguousTimeMessage, type ClockStamp } from '@kvd/state';
import { type BackupProgress, inheritedSettingsOf } from '../backup/backup-source.js';
import {
  bootstrapCluster,
  type BootstrappedCluster,
  type BootstrapMember,
} from '../bootstrap/bootstrap-cluster.js';
import { SLOT_STEP } from '../bootstrap/convert-snapshot.js';
import { chooseRevisionStep } from '../bootstrap/counters.js';
import { restorePointOf } from '../erasure/reapply-erasures.js';
import { ifDamaged, isDamage } from './damage.js';
import { loadPurgeRecord } from './archive-purger.js';
import { readErasureList } from './redaction/redactor.js';
import { restoreEffects } from './redaction/restore-effects.js';
import { slotsAt } from './time-lookup.js';
import { replayArchive, ReplayStoppedError, type ArchiveReplayResult } from './replay.js';
import { type StoreArchiveReport, readStoreArchive } from './archive.js';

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

/** A state that was restored from an archive. The erasures of `unpurgedErasures()` must be applied to it before use. */
interface RestoredState extends Omit<ArchiveReplayResult, 'revisionStamp'> {
  readonly clusterId: ClusterId;
  /** The end of the archive. The old cluster has used all slots and revisions up to this point. */
  readonly newest: { readonly slot: Slot; readonly revision: Revision; readonly timeMs: number };
  /** When the state's revision was created. Null if that was before the base backup that was used. */
  readonly changedMs: number | null;
  /** No key of the state was written after this time. */
  readonly wallMs: number;
  /** True if the point precedes a purge. The state then has no sessions and no idempotency keys. */
  readonly isRedacted: boolean;
  /** Closes the state and removes it. */
  close(): Promise<void>;
}

/** @throws ArchiveError, BackupError, StoreError */
export async function restoreFromArchive(
  path: string,
  { revision, atMs }: RequestedTarget,
  options: ReplayOptions = {},
): Promise<RestoredState> {
  const directory = new ArchiveDirectory(path);
  if (atMs === undefined) return restoreToTarget(directory, { revision }, options);
  const lookup = await retryIfFileRemoved(async () =>
    slotsAt(directory, (await readStoreArchive(directory)).windows, atMs),
  );
  // If a leader's clock was wrong, several slots may match the time. Restore each candidate. The time is unambiguous
  // only if all of them yield the same revision, and no other candidate lies outside the archive (`mayBeOlder`).
  const changeTimeByRevision = new Map<Revision, number | null>();
  let restored: RestoredState | undefined;
  for (const slot of lookup.slots) {
    await restored?.close();
    restored = await restoreToTarget(directory, { slot }, options, lookup.timeOf);
    changeTimeByRevision.set(restored.state.revision, restored.changedMs);
  }
  if (restored !== undefined && changeTimeByRevision.size === 1 && !lookup.mayBeOlder) return restored;
  await restored?.close();
  const candidates = [...changeTimeByRevision].map(([revision, madeMs]) => ({ revision, madeMs }));
  throw new ArchiveError('ambiguous', ambiguousTimeMessage(atMs, candidates));
}

export interface UnpurgedErasures {
  readonly erasures: readonly Erasure[];
  /**
   * Why the outcome of an erase command is unknown, so that `erasures` may be incomplete. Its kind is `out-of-range` if the
   * log ends before that command. Null if all outcomes are known.
   */
  readonly obstacle: ArchiveError | BackupError | null;
}

/**
 * Returns the erasures that a restore must apply, so that no recovery point has an erased key: those that the archive has
 * not purged yet, and those for which a purge has left placeholders. Those that are only in the log are found by
 * replaying it.
 * @param afterSlot the slot of the restored state, which includes the erasures of all earlier slots
 * @throws ArchiveError, BackupError, StoreError
 */
export async function unpurgedErasures(
  path: string,
  afterSlot: Slot,
  options: ReplayOptions = {},
): Promise<UnpurgedErasures> {
  const directory = new ArchiveDirectory(path);
  // The bases are read first, because a base's erasures are recorded before it gets its name.
  const { clusterId, bases } = await readStoreArchive(directory);
  const record = await loadPurgeRecord(directory);
  const { eraseSlot } = record;
  // The list is read last, because a purge adds an erasure to it before it removes that erasure from the record.
  const unpurged = [...record.unpurged, ...(await readErasureList(directory))];
  // A restore to a revision may stop in the middle of `afterSlot`.
  const needsReplay = eraseSlot > 0 && eraseSlot >= afterSlot;
  const replayed = needsReplay
    ? await erasuresInLog(directory, eraseSlot, options)
    : { erasures: [], obstacle: null };
  return {
    erasures: [...replayed.erasures, ...unpurged].map(
      (erasure): ExportedErasure => ({ ...erasure, cluster: clusterId }),
    ),
    obstacle: maxOf(bases, 'slot') >= eraseSlot ? null : replayed.obstacle,
  };
}

/** Replays the log through `eraseSlot`, or as far as it is usable. Only a replay shows whether a command succeeded. */
async function erasuresInLog(
  directory: ArchiveDirectory,
  eraseSlot: Slot,
  options: ReplayOptions,
): Promise<UnpurgedErasures> {
  const replayThrough = async (slot: Slot): Promise<UnpurgedErasures> => {
    const restored = await restoreToTarget(directory, { slot }, options);
    const { appliedThrough } = restored.state;
    const { erasures } = restorePointOf(restored.state, null);
    await restored.close();
    if (appliedThrough >= slot) return { erasures, obstacle: null };
    return {
      erasures,
      obstacle: new ArchiveError('out-of-range', `the log breaks off after slot ${appliedThrough}`),
    };
  };
  try {
    return await replayThrough(eraseSlot);
  } catch (obstacle) {
    if (!isDamage(obstacle)) throw obstacle;
    const usable =
      obstacle instanceof ReplayStoppedError
        ? await replayThrough(obstacle.usableThrough).catch(ifDamaged(null))
        : null;
    return { erasures: usable?.erasures ?? [], obstacle };
  }
}

/**
 * Builds the state as of one revision or slot in a new scratch directory. `timeOf` converts the timestamps of a log
 * entry to a wall-clock time, and may correct for a leader whose clock was wrong.
 */
async function restoreToTarget(
  directory: ArchiveDirectory,
  target: RecoveryTarget,
  { scratch = tmpdir(), onProgress }: ReplayOptions,
  timeOf = ({ wallMs }: ClockStamp): number => wallMs,
): Promise<RestoredState> {
  const scratchPath = mkdtempSync(join(scratch, 'kvd-archive-'));
  const removeScratch = (): void => rmSync(scratchPath, { recursive: true, force: true });
  try {
    const { report, base, result } = await replayToTarget(directory, target, scratchPath, onProgress);
    const { windows, clusterId } = report;
    const { revisionStamp, ...replayed } = result;
    const close = async (): Promise<void> => {
      await asPromise<void>((done) => replayed.state.close(done));
      removeScratch();
    };
    const lostEnd = lostEndError(report, target, replayed.state.revision);
    if (lostEnd !== null) {
      await close();
      throw lostEnd;
    }
    const newest = {
      slot: maxOf(windows, 'lastSlot'),
      revision: maxOf(windows, 'revision'),
      // Not the time up to which the archive is complete, which advances with the clock while the cluster is idle.
      timeMs: maxOf(report.segments, 'latestMs') || maxOf(report.bases, 'wallMs'),
    };
    const changedMs = revisionStamp === undefined ? null : timeOf(revisionStamp);
    return {
      ...replayed,
      clusterId,
      newest,
      changedMs,
      wallMs: changedMs ?? base.wallMs,
      isRedacted: isRedacted(base),
      close,
    };
  } catch (error) {
    removeScratch();
    throw error;
  }
}

/** Plans the restore and carries it out. Starts again if a concurrent purge replaces one of its files. */
async function replayToTarget(
  directory: ArchiveDirectory,
  target: RecoveryTarget,
  scratchPath: string,
  onProgress: BackupProgress | undefined,
): Promise<{
  readonly report: StoreArchiveReport;
  readonly base: BaseBackup;
  readonly result: ArchiveReplayResult;
}> {
  for (;;) {
    const report = await readStoreArchive(directory);
    refuseDamagedBases(report);
    const plan = planRestore(inRestoreOrder(report.logWindows, report.redactedWindows), target);
    // If the files do not show their last revision, the error waits for the replay, which does.
    const lostEnd = lostEndError(report, target, plan.window.revision);
    if (lostEnd !== null && !plan.window.mayHaveLaterRevisions) throw lostEnd;
    const attemptPath = mkdtempSync(join(scratchPath, 'attempt-'));
    try {
      const replay = async (from: RestorePlan, path: string) => ({
        report,
        base: from.base,
        result: await replayFrom(directory, from, target, path, onProgress),
      });
      return await replay(plan, attemptPath).catch((error: unknown) => {
        // The redacted files end where the log begins, so both have that point.
        const { revision = Number.POSITIVE_INFINITY } = target;
        const isAlsoRedacted = report.redactedWindows.some(
          (window) => (window.bases[0]?.revision ?? 0) <= revision && revision <= window.revision,
        );
        const isFileDamaged = error instanceof BackupError || (isDamage(error) && error.kind === 'damaged');
        if (!isFileDamaged || isRedacted(plan.base) || !isAlsoRedacted) throw error;
        return replay(
          planRestore(report.redactedWindows, target),
          mkdtempSync(join(attemptPath, 'redacted-')),
        );
      });
    } catch (error) {
      if (!isMissing(error)) throw error;
      rmSync(attemptPath, { recursive: true, force: true });
    }
  }
}

/**
 * If a base backup is damaged, falls back to the previous one, which yields the same state with more of the log.
 * If that log is damaged, a base backup may have been taken at the target itself.
 */
async function replayFrom(
  directory: ArchiveDirectory,
  { base: plannedBase, window }: RestorePlan,
  target: RecoveryTarget,
  scratchPath: string,
  onProgress: BackupProgress | undefined,
): Promise<ArchiveReplayResult> {
  const earlier = window.bases.filter(({ slot }) => slot <= plannedBase.slot).reverse();
  const atTarget = window.bases.filter(
    ({ revision, slot }) => slot > plannedBase.slot && (revision === target.revision || slot === target.slot),
  );
  let failure: unknown = new ArchiveError('out-of-range', 'the archive has no base backup yet');
  let isLogDamaged = false;
  for (const [i, base] of [...earlier, ...atTarget].entries()) {
    if (isLogDamaged && earlier.includes(base)) continue;
    try {
      const path = join(scratchPath, String(i));
      if (isRedacted(base)) return await restoreEffects(directory, { base, window }, target, path);
      return await replayArchive(directory, { base, window }, target, path, onProgress);
    } catch (error) {
      const isOfLog = error instanceof ArchiveError && error.kind === 'damaged';
      if (!(isOfLog || error instanceof BackupError)) throw error;
      isLogDamaged ||= isOfLog;
      failure = error;
    }
  }
  throw failure;
}

/**
 * Creates a new cluster from the restored state, as `restoreBackup` does from a backup. Its revisions and slots start
 * far above the old cluster's, so that none is used twice.
 * @param revisionStep added to the state's revision. Default: see chooseRevisionStep()
 * @throws BackupError, StoreError
 */
export async function bootstrapFromRestoredState(
  { state, newest }: RestoredState,
  directory: string,
  members: readonly BootstrapMember[],
  revisionStep?: number,
): Promise<BootstrappedCluster> {
  const settings = inheritedSettingsOf(state.configurations, 'archive');
  const former = {
    revision: Math.max(state.revision, newest.revision),
    slot: Math.max(state.appliedThrough, newest.slot),
    timeMs: newest.timeMs,
  };
  const step = revisionStep ?? former.revision - state.revision + (await chooseRevisionStep(former));
  // 'present': only the current records, without the history.
  const snapshot = await asPromise<SnapshotReader>((done) => state.openFlushed('present', done));
  return bootstrapCluster(directory, {
    clusterId: newClusterId(),
    members,
    slot: former.slot + SLOT_STEP,
    snapshot,
    revisionStep: step,
    ...settings,
  });
}
