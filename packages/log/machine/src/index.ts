/** Runs an application's own state machine on the replicated log, without I/O. README.md says where to begin reading. */
export type * from './api.js';
export { checkReaderOptions, withKnownOutcome } from './calls/entry-reader.js';
export {
  ClientSubmitter,
  type RemoteClient,
  type Respond,
  type SessionRequest,
} from './clients/client-submitter.js';
export { Outbox } from './events/outbox.js';
export { ClosedReplica } from './inspection/closed-replica.js';
export { inspectBackup, inspectReplica, inspectSource } from './inspection/inspect.js';
export { replay } from './inspection/replay.js';
export type { ReplayTarget } from './inspection/replay-plan.js';
export type * from './inspection/results.js';
export type { Hole, SlotSource, SourceSlot } from './inspection/source.js';
export { readSourceEntries } from './inspection/source-entries.js';
export { readStoredEntries } from './inspection/stored-entries.js';
export { StoredSnapshot } from './inspection/stored-snapshot.js';
export * from './machine.js';
export { MachineReplica } from './machine-replica.js';
export type * from './ports.js';
export { readRecords, writeRecords } from './records.js';
export { BACKUP_MAGIC, readBackup } from './recovery/backup-format.js';
export {
  createFromBackup,
  createFromSurvivor,
  type NewCluster,
  type NewReplica,
} from './recovery/new-cluster.js';
export {
  checkMachine,
  digestOfHash,
  encodeTimer,
  MachineDriver,
  runInTransaction,
  synchronous,
} from './driver/machine-driver.js';
export { MigrationTable } from './driver/migrations.js';
export { ClientSessions } from './deduplication/client-sessions.js';
export { isMirrorFile } from './command-index/index-files.js';
export { MachineState } from './state/machine-state.js';
export { headIn, machineBytesIn } from './snapshots/snapshot-file.js';
export { decodeValue, encodeValue } from '@kvd/protocol/machine';
export { entryCodec, machinePeerCodec } from './wire.js';
export { untilAborted } from './waiting.js';
