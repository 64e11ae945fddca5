/** @kvd/store: the data directory of a replica, with its log and its key-value state. */
export * from './rescue/index.js';
export { MemoryContent, MemoryStore, type Schedule, scheduleMicrotask } from './database/memory-store.js';
export { DURABILITY } from './durability.js';
export * from './running/index.js';
export {
  ArchiveError,
  BackupError,
  DirectoryError,
  type DirectoryErrorKind,
  StoreError,
  type StoreErrorKind,
} from './errors.js';
export { isUnreadable } from './read-retry.js';

export { asPromise } from './as-promise.js';

export { asBuffer } from './bytes/bytes.js';
