/** The results of inspectLog() and replayLog(). */
import type { Readable } from 'node:stream';
import type { LogEntry, MemberStatus } from '../api.js';

/** What a closed replica's directory, or a backup, contains. Of a damaged source, it describes what is still readable. */
export interface LogInspection {
  /** Empty if the cluster was never bootstrapped, or nothing readable names it. */
  readonly clusterId: string;
  /** The replica id. Null for a backup, and if nothing readable names it. */
  readonly id: number | null;
  /** The version of `apply()` that is in effect at `index`. */
  readonly version: number;
  /** The members of the cluster at `index`. */
  readonly members: readonly Pick<MemberStatus, 'id' | 'address' | 'role'>[];
  /** The index of the last command in the snapshot, or 0. */
  readonly snapshotIndex: number;
  /** The oldest command that the directory has. If there is none, as in a backup, it is `committedIndex + 1`. */
  readonly firstIndex: number;
  /** The last command that the source proves to be committed. `storedEntries()` and `replayLog()` end there. */
  readonly committedIndex: number;
  /** What `recoverLog()` or `restoreLog()` would return. It includes the commands that the replica has only accepted, although a recovery may give those higher indexes. */
  readonly index: number;
  /**
   * The ballot of the last leader whose commands a recovery would keep. Among the survivors of one cluster, recover the one with
   * the highest `counter`, then the highest `replicaId`, and only then the highest `index`.
   */
  readonly ballot: { readonly counter: number; readonly replicaId: number };
  /** False if `recoverLog()` or `restoreLog()` would refuse the source. Not all damage is a reason. */
  readonly recoverable: boolean;
  /** Describes each damaged part. Empty if the source is intact. */
  readonly damage: readonly string[];
}

/** What a command has done. */
export interface CommandEffects<Event = unknown> {
  /** A copy of what `apply()` has returned, or the Rejection that it has thrown. Undefined also for a result that no command could hold. */
  readonly result: unknown;
  /** Copies of its events. A rejected command has none. */
  readonly events: readonly Event[];
}

/** What the `onApplied` of a replay gets. */
export interface ReplayedEntry<Command = unknown, Event = unknown>
  extends LogEntry<Command>,
    CommandEffects<Event> {}

/** A command that has other effects because an earlier one was skipped. */
export interface ChangedCommand<Command = unknown, Event = unknown> {
  /** Its index. */
  readonly index: number;
  /** A copy of the command. */
  readonly command: Command;
  /** What its caller was told. Null if the replay cannot tell: the result cannot be copied, or the machine has failed to repeat the original commands. */
  readonly before: CommandEffects<Event> | null;
  /** What it has done in this replay. */
  readonly after: CommandEffects<Event>;
}

/** The result of {@link replayLog}. */
export interface Replay<Command = unknown, Event = unknown> {
  /** The index of the last command of the replay. */
  readonly index: number;
  /** The indexes of the commands that had been accepted, and that the machine has rejected in this replay. Their callers were told otherwise. */
  readonly rejected: readonly number[];
  /** With `skip`, each later command whose result or events differ from the original ones, including those in `rejected`. */
  readonly changed: readonly ChangedCommand<Command, Event>[];
  /**
   * Returns a backup of the machine for `restoreLog()`, with the version and the ids of commands at `index`. It calls the machine's
   * `snapshot()`, so do not change the machine before. Do not give it to `replayLog()` together with the directory: it may end inside a batch.
   *
   * @throws KvdError KVD_MACHINE_FAILED: `snapshot()` has failed. KVD_STORAGE: the cluster had not begun to accept commands.
   */
  backup(): Promise<Readable>;
}
