/** @kvd/recovery: backups, log archives for point-in-time recovery, and disaster recovery after quorum loss. */
export { loadPurgeRecord } from './archive/archive-purger.js';
export {
  checkStoreArchive,
  readStoreArchive,
  STORE_BACKUPS,
  type StoreArchiveReport,
} from './archive/archive.js';
export { ArchivePurger } from './archive/archive-purger.js';
export {
  EMPTY_PURGE_RECORD,
  isPurgeOutstanding,
  readPurgeRecord,
} from './archive/purge-record.js';
export { type ArchivedStore, openArchivedStore, type PurgeMetrics } from './archive/purge-scheduler.js';
export {
  restoreFromArchive,
  bootstrapFromRestoredState,
  type UnpurgedErasures,
  unpurgedErasures,
} from './archive/point-in-time.js';
export { BackupDecoder, type CheckedBackup } from './backup/backup-decoder.js';
export {
  type BackupProgress,
  checkBackup,
  entriesOfBackup,
  erasuresOfBackup,
  restoreBackup,
} from './backup/backup-source.js';
export { BackupWriter } from './backup/backup-writer.js';
export { erasedKeyFilter, missingErasures, type RestorePoint } from './erasure/missing-erasures.js';
export {
  type ReappliedErasures,
  reapplyErasures,
  restorePointOf,
  restorePointOfBackup,
} from './erasure/reapply-erasures.js';
export { restoreBackupWithErasures } from './erasure/restore-with-erasures.js';
export type { DescribedCommand, DescribedValue } from './recover/describe-commands.js';
export type { SlotStatus } from '@kvd/log-core';
export type { PlannedDirectory, PlannedSlot, RecoveryPlan, SlotRange } from './recover/plan.js';
export { checkDataDirectory } from './recover/private-copy.js';
export { RecoverError, type RecoverErrorKind } from './recover/recover-error.js';
export { type NewCluster, openRecovery, type Recovery, type RecoveryOptions } from './recover/recovery.js';
export type { SkippedCommand, SkipRequest } from './recover/skipped-commands.js';
export {
  bootstrapCluster,
  type BootstrappedCluster,
  type BootstrapMember,
  type BootstrapRequest,
} from './bootstrap/bootstrap-cluster.js';
export { SLOT_STEP } from './bootstrap/convert-snapshot.js';
export { entriesOfState } from './backup/state-entries.js';
export { BackupError } from './errors.js';
