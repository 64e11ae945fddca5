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
export { restoreFromArchive, bootstrapFromRestoredState } from './archive/point-in-time.js';
export {
  type DecodedLogItem,
  encodeLogItem,
  LOG_MAGIC,
  LogDecoder,
  type LogItem,
} from './archive/log-format.js';
export { readSegmentBlocks, SegmentBuilder } from './archive/segments.js';
export type { BaseBackup, RecoveryWindow } from './archive/recovery-windows.js';
export { BackupDecoder, type CheckedBackup } from './backup/backup-decoder.js';
export { type BackupProgress, checkBackup, entriesOfBackup, restoreBackup } from './backup/backup-source.js';
export { BackupWriter } from './backup/backup-writer.js';
export type { DescribedCommand, DescribedValue } from './recover/describe-commands.js';
export type { SlotStatus } from './recover/log-analysis.js';
export type { PlannedDirectory, PlannedSlot, RecoveryPlan, SlotRange } from './recover/plan.js';
export { RecoverError, type RecoverErrorKind } from './recover/recover-error.js';
export { type NewCluster, openRecovery, type Recovery, type RecoveryOptions } from './recover/recovery.js';
export { salvageLog } from './recover/salvage-log.js';
export type { SkippedCommand, SkipRequest } from './recover/skipped-commands.js';
export {
  bootstrapCluster,
  type BootstrappedCluster,
  type BootstrapMember,
  type BootstrapRequest,
} from './bootstrap/bootstrap-cluster.js';
export { DEFAULT_REVISION_STEP, SLOT_STEP } from './bootstrap/convert-snapshot.js';
export { ArchiveError, BackupError } from '@kvd/storage';
