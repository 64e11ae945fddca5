/** Entry point for backups, archives and disaster recovery. Other packages may use only these exports. */
export {
  type ArchiveReport,
  bringBack,
  checkArchive,
  keepUpArchive,
  readArchive,
  readBase,
  seedBroughtBack,
} from './archive/archive.js';
export {
  ArchiveFolder,
  baseName,
  lockArchive,
  type NewFile,
  type PartName,
  type Progress,
} from './archive/folder.js';
export {
  encodeLogItem,
  LOG_MAGIC,
  LogDecoder,
  type LogItem,
  type ReadItem,
} from './archive/log-format.js';
export { blocksOf, PartBuilder } from './archive/parts.js';
export type { Base, Stretch } from './archive/timeline.js';
export { BackupDecoder, type CheckedBackup } from './backup/backup-decoder.js';
export {
  type BackupProgress,
  checkBackup,
  entriesOfBackup,
  restoreBackup,
} from './backup/backup-source.js';
export { BackupWriter } from './backup/backup-writer.js';
export type { DescribedCommand, DescribedValue } from './recover/described.js';
export type { Verdict } from './recover/judge.js';
export type { PlannedDirectory, PlannedSlot, RecoveryPlan, SlotRange } from './recover/plan.js';
export { RecoverError, type RecoverErrorKind } from './recover/recover-error.js';
export { type NewCluster, openRecovery, type Recovery, type RecoveryOptions } from './recover/recovery.js';
export type { SkippedCommand, SkipRequest } from './recover/skipped-commands.js';
export {
  seedDirectories,
  type SeededCluster,
  type SeedMember,
  type SeedRequest,
} from './seed/seed-directories.js';
export { DEFAULT_REVISION_STEP, SLOT_STEP } from './seed/seed-state.js';
