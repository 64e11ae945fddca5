/** Entry point to the storage code that replicas run. `rescue` and other packages may use only these exports. */
export { describeLoggedCommand } from './apply/apply-errors.js';
export { type Decoded, decodeSlot, type PlainCommand } from './apply/batches.js';
export { IdempotencyTable } from './apply/idempotency.js';
export { JournalTable, numberIn } from './apply/journals.js';
export { LeaseTable } from './apply/leases.js';
export { compacted } from './apply/model.js';
export { RightsTable } from './apply/rights.js';
export type { DirectoryDisk } from './directory/directory-disk.js';
export type { DirectoryRequest, OpenedDirectory } from './directory/directory.js';
export {
  FileDisk,
  levelOptions,
  makeDirectory,
  openDirectory,
  openStateStore,
} from './directory/file-disk.js';
export {
  decodeIdentity,
  type DirectoryIdentity,
  encodeIdentity,
  FORMAT_OF_LEVEL_0,
  FORMAT_VERSION,
} from './directory/identity-file.js';
export {
  createMemoryLog,
  createMemoryState,
  MemoryDisk,
  type MemoryProcessPorts,
  openMemoryDirectory,
} from './directory/memory-disk.js';
export type { Repair } from './directory/repairs.js';
export { decodeRevisions } from './history/history-records.js';
export type { KeysHash, KeysHashQuery } from './history/keys-hash.js';
export { type WalFile, DiskWalFile, writesIn } from './log/wal-file.js';
export { formatLogOps, freshLog, type LoadedLog, loadLog } from './log/log-loader.js';
export {
  CONFIGURATIONS_KEY,
  entryKey,
  type StoredLogHead,
  HEAD_KEY,
  IDENTITY_KEY,
  unsealConfigurations,
  unsealEntry,
  unsealHead,
  unsealIdentity,
} from './log/log-records.js';
export { type DurableMark, OrderedLogStore } from './log/log-store.js';
export { DiskSideFile, formatSide } from './log/side-file.js';
export { PLAIN_SCAN } from './state/key-range.js';
export { WRITE_AHEAD_LEVEL, WriteAheadLog } from './log/write-ahead-log.js';
export {
  checkRecord,
  entryOf,
  inlineRecord,
  type KvRecord,
  leaseOf,
  modRevisionOf,
  readLease,
} from './state/kv-record.js';
export { DEFAULT_STATE_OPTIONS, type KvStateOptions } from './state/kv-state-options.js';
export { KvState } from './state/kv-state.js';
export { applyOffline, BackgroundFlush, flushOffline } from './state/offline.js';
export { decodeChunk, encodeItem, type SnapshotItem, type StateSnapshot } from './state/snapshot.js';
export {
  formatStateOps,
  freshState,
  type LoadedState,
  loadState,
  StateRecords,
} from './state/state-loader.js';
export {
  emptyHead,
  FLUSHES_END,
  flushKey,
  GENERATION_MAX,
  generationOf,
  generationRanges,
  isPresent,
  isRecordKey,
  KIND_IDEMPOTENCY,
  KIND_JOURNAL,
  KIND_KEY,
  KIND_LEASE,
  KIND_REVISION,
  KIND_RIGHTS,
  leaderFields,
  NOT_MEASURED,
  PREFIX_BYTES,
  presentRange,
  sealFlush,
  sealStateHead,
  STATE_HEAD_KEY,
  type StateHead,
  stateHeadCodec,
  stateKey,
  unsealFlush,
  unsealStateHead,
  userKey,
} from './state/state-records.js';
export { completed } from './state/out-of-line-values.js';
export { WitnessState } from './state/witness-state.js';
export type { ClockStamp } from './time/time-index.js';
export { searchByTime, timeText, ambiguousTimeMessage } from './time/time-search.js';
export { type DiskWaitListener, type DiskWaitOptions, runReaderProcess } from './verify/reader-process.js';
export { probeDisk } from './verify/probe-disk.js';
export { type CheckOutcome, Verification } from './verify/verification.js';
export { checkTablesInChild, waitUntilDiskResponds, verifyInChild } from './verify/verify-child.js';
