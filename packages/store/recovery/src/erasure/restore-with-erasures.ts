/**
 * Restores a backup without the values that have been erased since it was taken. Unlike a plain restore, which streams
 * the backup into the new directories, it first installs the backup in a scratch directory and erases the values there.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import type { Erasure } from '@kvd/store-protocol';
import type { SnapshotReader } from '@kvd/log-core';
import { DEFAULT_STATE_OPTIONS, type KvState } from '@kvd/state';
import { asPromise, closeStore } from '@kvd/storage';
import {
  type BackupBytes,
  inheritedSettingsOf,
  installBackup,
  type RestoreBackupOptions,
  type RestoreBackupResult,
} from '../backup/backup-source.js';
import { bootstrapCluster, checkIsEmpty } from '../bootstrap/bootstrap-cluster.js';
import { SLOT_STEP } from '../bootstrap/convert-snapshot.js';
import { chooseRevisionStep } from '../bootstrap/counters.js';
import { createState } from '../recover/open-copy.js';
import { type ReappliedErasures, reapplyErasures, restorePointOf } from './reapply-erasures.js';

interface ErasingRestoreOptions extends RestoreBackupOptions {
  readonly erasures: readonly Erasure[];
  /** The directory in which the scratch directory is created. It needs space for one copy of the state. */
  readonly scratch: string;
}

/** @throws BackupError, StoreError as for restoreBackup; nothing is left behind in that case */
export async function restoreBackupWithErasures(
  directory: string,
  source: BackupBytes,
  { clusterId, members, revisionStep, onProgress, erasures, scratch }: ErasingRestoreOptions,
): Promise<RestoreBackupResult & { readonly reapplied: ReappliedErasures }> {
  checkIsEmpty(directory);
  const scratchPath = mkdtempSync(join(scratch, 'kvd-restore-'));
  let state: KvState | undefined;
  try {
    const restored = await createState(scratchPath, { ...DEFAULT_STATE_OPTIONS, keepsHistory: false });
    state = restored;
    const backup = await installBackup(restored, source, onProgress);
    const point = restorePointOf(restored, backup.header.wallMs);
    const reapplied = await reapplyErasures(restored, point, erasures);
    const cluster = await bootstrapCluster(directory, {
      clusterId,
      members,
      revisionStep:
        revisionStep ??
        (await chooseRevisionStep({
          revision: restored.revision,
          slot: restored.appliedThrough,
          timeMs: backup.header.wallMs,
        })),
      slot: restored.appliedThrough + SLOT_STEP,
      ...inheritedSettingsOf(restored.configurations, 'backup'),
      snapshot: await asPromise<SnapshotReader>((done) => restored.openFlushed('present', done)),
    });
    return { backup, cluster, reapplied };
  } finally {
    if (state !== undefined) await closeStore(state);
    rmSync(scratchPath, { recursive: true, force: true });
  }
}
