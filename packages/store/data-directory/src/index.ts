/** @kvd/data-directory: a data directory of kvd. It extends @kvd/log-directory with the key-value state. */
export {
  awaitCreationTime,
  type ClusterSettings,
  createLog,
  decodeIdentity,
  type DirectoryIdentity,
  type DiskWaitListener,
  type DiskWaitOptions,
  encodeIdentity,
  firstConfiguration,
  FORMAT_OF_CLUSTER_VERSION_0,
  FORMAT_VERSION,
  inspectSurvivorLog,
  LOST_AND_FOUND,
  makeDirectory,
  markAsUsed,
  newClusterId,
  openSurvivorLog,
  probeDisk,
  type Repair,
  runReaderProcess,
  serviceOf,
  SHARED_DIRECTORY,
  Verification,
  verifyLogPart,
  writeIdentity,
} from '@kvd/log-directory';
export type { OpenedDirectory } from './kv-directory.js';
export { FileDisk, levelDbOptions, openDirectory, openStateStore } from './kv-file-disk.js';
export {
  createMemoryLog,
  MemoryDisk,
  type MemoryProcessPorts,
  openMemoryDirectory,
  openMemoryMachineDirectory,
} from './memory-disk.js';
export { checkTablesInChild, verifyInChild } from './verify/state-checks.js';
