/** `kvd/log`: a replicated log inside the application's process, which runs the application's own state machine. */
export {
  type AddMemberOptions,
  type ApplyContext,
  type ChangedCommand,
  type CommandContext,
  type CommandEffects,
  type CommandEvents,
  type EventsOptions,
  type BackupOptions,
  type CallOptions,
  type EntriesOptions,
  type LeaderTask,
  type LogEntry,
  type UncertainLogEntry,
  type LogInspection,
  type Machine,
  type MachineStatus,
  type MemberStatus,
  readRecords,
  type Migrations,
  type ReadContext,
  Rejection,
  type Replay,
  type ReplayedEntry,
  type RestoreContext,
  type SnapshotChunks,
  type StatePosition,
  type SubmitOptions,
  type Timer,
  writeRecords,
} from '@kvd/machine';
export { KvdError } from '@kvd/protocol';
export type { Caller, CheckContext, ClientsOptions, QueryContext } from './clients/options.js';
export { inspectLog, storedEntries } from './inspection/inspect-log.js';
export type { InspectLogOptions, ReplayLogOptions, StoredEntriesOptions } from './inspection/options.js';
export { replayLog } from './inspection/replay-log.js';
export type { Log, LogEvents } from './log.js';
export { openLog } from './open-log.js';
export type { OpenLogOptions, Pem } from './options.js';
export type { RecoverLogOptions, RestoredLog, RestoreLogOptions } from './recovery/options.js';
export { recoverLog } from './recovery/recover-log.js';
export { restoreLog } from './recovery/restore-log.js';
