/** @kvd/state: the deterministic state machine, and how its state is stored, read and snapshotted. */
export { describeLoggedCommand } from './apply/apply-errors.js';
export { type DecodedCommand, decodeSlot, type PlainCommand, plainCommandOf } from './apply/batches.js';
export { CommandDispatcher } from './apply/command-dispatcher.js';
export { RevisionCommitter } from './apply/revision-committer.js';
export { SlotApplier } from './apply/slot-applier.js';
export { KvCommands } from './kv/apply-kv.js';
export { LeaseCommands } from './lease/apply-lease.js';
export { JobDispatcher } from './queue/job-dispatcher.js';
export { JobEvents } from './queue/job-events.js';
export { LostAttempts } from './queue/lost-attempts.js';
export { QueueTimerCommands } from './queue/apply-queue-timers.js';
export type { QueueStatistics } from './queue/queue-statistics.js';
export { applyOffline, BackgroundFlush, flushOffline } from './apply/offline.js';
export { compactedError, StateModel } from './apply/state-model.js';
export { EffectRecorder, isRecordedInEffects } from './effects/effect-recorder.js';
export { placeholderOf } from './effects/placeholder.js';
export { PermissionChecker } from './auth/permission-checker.js';
export { QuotaAccounts } from './auth/quota-accounts.js';
export { AuthTable } from './auth/auth-table.js';
export { ErasureCommands } from './erasure/apply-erasure.js';
export { eraseOffline, type RepeatedErasure, vacuumOffline, storedKeysIn } from './erasure/erase-offline.js';
export { ErasureIndex } from './erasure/erasure-index.js';
export { ErasureTable } from './erasure/erasure-table.js';
export { decodeRevisions } from './history/history-records.js';
export type { ClockStamp } from './history/time-index.js';
export { ambiguousTimeMessage, searchByTime, timeText } from './history/time-search.js';
export { JournalTable, sequenceNumberIn, RESTORE_STEP } from './journal/journal-table.js';
export { DEFAULT_STATE_OPTIONS, type KvStateOptions } from './kv-state-options.js';
export { KvState } from './kv-state.js';
export { DELETE_RANGE_KEYS_MAX } from './kv/delete-ranges.js';
export { PLAIN_SCAN } from './kv/key-range.js';
export type { KeysHash, KeysHashQuery } from './kv/keys-hash.js';
export {
  checkRecord,
  entryOf,
  inlineRecord,
  type KvRecord,
  leaseOf,
  modRevisionOf,
} from './kv/kv-record.js';
export { KeySpace } from './kv/key-space.js';
export { readLease } from './lease/lease-name.js';
export { LeaseTable } from './lease/lease-table.js';
export { withLoadedValue } from './persistence/out-of-line-values.js';
export {
  initialStateOps,
  freshState,
  type LoadedState,
  loadState,
  checkStateLoads,
  scrubState,
  StateRecords,
} from './persistence/state-loader.js';
export {
  ALL_VALUES,
  emptyHead,
  FLUSHES_END,
  flushKey,
  GENERATION_MAX,
  generationOf,
  generationPrefix,
  generationRanges,
  isCurrentRecord,
  isRecordKey,
  KIND_ERASURE,
  KIND_IDEMPOTENCY,
  KIND_EXPIRY_SUMMARY,
  KIND_JOURNAL,
  KIND_KEY,
  KIND_LEASE,
  KIND_REVISION,
  KIND_AUTH,
  KIND_VERSION,
  kvKey,
  LAST_VALUE_KEY,
  leaderFields,
  NO_HISTORY_METRICS,
  PREFIX_BYTES,
  currentRecordsRanges,
  encodeFlushRecord,
  encodeStateHeadRecord,
  STATE_HEAD_KEY,
  type StateHead,
  stateHeadCodec,
  stateKey,
  decodeFlushRecord,
  decodeStateHeadRecord,
  userKey,
} from './persistence/state-records.js';
export { purgeState } from './persistence/purge-state.js';
export { StateStore } from './persistence/state-store.js';
export { WriteBack } from './persistence/write-back.js';
export { ExactlyOnce } from './session/exactly-once.js';
export { SessionTable } from './session/session-table.js';
export { salvageResults } from './result-store/salvage-results.js';
export { MemoryIdempotencyTable } from './session/memory-idempotency-table.js';
export { IdempotencyTable } from './session/idempotency-table.js';
export { decodeChunk, encodeItem, type SnapshotItem, StateSnapshot } from './snapshot/snapshot.js';
export { createMemoryState } from './memory-state.js';
export { expiryIndexRecordOf } from './expiry/expiry-index.js';
export { ExpiryTable } from './expiry/expiry-table.js';
export { expiresMsOf } from './kv/kv-record.js';
export { WaitOperations } from './queue/wait-operations.js';
export { JobClocks } from './queue/job-clocks.js';
export { WaitResolver } from './queue/wait-resolver.js';
export type { BusyWorker } from './queue/upcoming-work.js';
