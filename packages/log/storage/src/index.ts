/** @kvd/storage: the storage engines (LevelDB and in memory), and the Paxos log with its write-ahead log (WAL). */
export { asPromise, closeStore, loadFrom, writeAll } from './as-promise.js';
export {
  type Block,
  BLOCK_HEADER_BYTES,
  type BlockFile,
  blockLengthOf,
  type BlockContent,
  encodeBlockFrame,
  encodeBlocks,
  encodeBlockHeader,
  BlockReader,
  decodeBlock,
} from './bytes/blocks.js';
export {
  asBuffer,
  keyAfter,
  keyBytes,
  keyText,
  lowerBoundIn,
  numberKey,
  readU53,
  U53_BYTES,
  writeKeyText,
  writeU32,
  writeU53,
} from './bytes/bytes.js';
export { crc32Of } from './bytes/crc32.js';
export {
  addRecordToHash,
  Hash64,
  mixA,
  mixB,
  recordHash,
  subtractRecordFromHash,
} from './bytes/content-hash.js';
export { extendedRecord } from './bytes/extended-record.js';
export {
  decodeBody,
  decodeRecord,
  formatKey,
  addChecksum,
  storedCrc,
  addChecksumWithNumber,
  verifyChecksum,
} from './bytes/record-envelope.js';
export {
  withReaders,
  eachPair,
  failureOf,
  nextPairs,
  run,
  runInSerialQueue,
  type Coroutine,
  wait,
} from './coroutines.js';
export { MemoryContent, MemoryStore, type Schedule, scheduleMicrotask } from './database/memory-store.js';
export {
  ALL_KEYS,
  type CompactableStore,
  countPairs,
  forEachPair,
  type KeyCount,
  type KeyRange,
  type OrderedStore,
  type Pair,
  type PurgeScope,
  RANGE_PAGE_BYTES,
  type RangeReader,
  type StoreBatch,
  type StoreOp,
  writePages,
} from './database/ordered-store.js';
export { Reclaimer } from './database/reclaimer.js';
export { SerialQueue } from './database/serial-queue.js';
export { DURABILITY } from './durability.js';
export {
  asStoreError,
  diskErrorMessage,
  isUnreadable,
  damaged,
  DirectoryError,
  type DirectoryErrorKind,
  ErrorOfKind,
  isDamage,
  StoreError,
  type StoreErrorKind,
} from './errors.js';
export { liveTables, liveLevelLogFiles } from './leveldb/level-manifest.js';
export { LevelStore, type LevelStoreOptions } from './leveldb/level-store.js';
export { mustCheckState, markStateChecked } from './leveldb/misordered-versions.js';
export { firstRangeFrom, normalizeRanges } from './leveldb/table-ranges.js';
export { checkTables } from './leveldb/table-check.js';
export {
  checkedEntry,
  initialLogOps,
  emptyLog,
  type LoadedLog,
  loadLog,
  lostTailError,
} from './wal/log-loader.js';
export {
  entriesFrom,
  entryKey,
  type StoredEntry,
  HEAD_KEY,
  type CommitNumber,
  type CommitRecord,
  type StoredLogHead,
  decodeEntryRecord,
  decodeHeadRecord,
  commitsFrom,
  decodeCommitRecord,
  decodeSealedRecord,
  recordsAfter,
  sealedKey,
} from './records/log-records.js';
export { LogDatabase } from './wal/log-database.js';
export { OrderedLogStore } from './log/log-store.js';
export { DiskAckFile, formatAckFile, MemoryAckFile, type AckFile } from './log/ack-file.js';
export { FileReader } from './file-reader.js';
export { contiguousThrough, isInGap, nextSlot } from './records/gaps.js';
export { DISK_WAL_LIMITS, DiskWalFiles, segmentFileName } from './wal/disk-wal-files.js';
export { type SalvagedLog, salvageLog } from './log/salvage-log.js';
export { scanLog } from './log/scan.js';
export { readEntriesSync } from './wal/entry-runs.js';
export { decodeRows, rangeOfRows } from './wal/sealed-index.js';
export { MemoryWalFiles } from './wal/memory-wal-files.js';
export { PartialWalReplay, readFrames, WalReplay } from './wal/replay.js';
export { FIRST_FRAME_OFFSET } from './wal/segment-format.js';
export { SegmentTable } from './wal/segment-table.js';
export type { WalFiles, WalLimits } from './wal/wal-files.js';
export { WriteAheadLog } from './wal/write-ahead-log.js';
export {
  checkReadable,
  readFully,
  readText,
  sleepSync,
  withFile,
  withReadRetries,
} from './read-retry.js';
export { syncDirectory, syncDirectoryAsync, syncFile, syncFileData, writeSynced } from './synced-files.js';
