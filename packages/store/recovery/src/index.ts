/** @kvd/recovery: backups, log archives for point-in-time recovery, and disaster recovery after quorum loss. */
export {
  ArchiveDirectory,
  type ArchiveProgress,
  baseName,
  PendingArchiveFile,
  type SegmentName,
} from './archive/archive-directory.js';
export { lockArchive } from './archive/archive-lock.js';
export {
  type ArchiveReport,
  checkArchive,
  maintainArchive,
  readArchive,
  readBase,
} from './archive/archive.js';
export { ArchivePurger } from './archive/archive-purger.js';
export {
  EMPTY_PURGE_RECORD,
  isPurgeOutstanding,
  readPurgeRecord,
} from './archive/purge-record.js';
export { retentionStepMs } from './archive/maintenance.js';
export {
  restoreFromArchive,
  bootstrapFromRestoredState,
  type UnpurgedErasures,
  unpurgedErasures,
} from './archive/point-in-time.js';
export {
  type DecodedLogItem,
  encodeLogItem,
  LOG_MAGIC,
  LogDecoder,
  type LogItem,
} from './archive/log-format.js';
export { readSegmentBlocks, SegmentBuilder } from './archive/segments.js';
export { type BaseBackup, isLogWorthABase, type RecoveryWindow } from './archive/recovery-windows.js';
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
export { DEFAULT_REVISION_STEP, SLOT_STEP } from './bootstrap/convert-snapshot.js';
export { entriesOfState } from './backup/state-entries.js';
export { ArchiveError, BackupError } from './errors.js';
