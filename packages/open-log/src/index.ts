/** `kvd/log`: a replicated log inside the application's process, which runs the application's own state machine. */
export {
  type ApplyContext,
  type CallOptions,
  type EntriesOptions,
  type LeaderTask,
  type LogEntry,
  type Machine,
  type MachineStatus,
  type MemberStatus,
  Rejection,
  type RestoreContext,
  type SnapshotChunks,
  type StatePosition,
  type SubmitOptions,
  type Timer,
} from '@kvd/machine';
export { KvdError } from '@kvd/protocol/base';
export type { Log, LogEvents } from './log.js';
export { openLog } from './open-log.js';
export type { OpenLogOptions, Pem } from './options.js';
