/** The arguments and results of the calls of `kvd/log`. */
import type { CommandContext } from './machine.js';

/** The options of every call that waits for the cluster. */
export interface CallOptions {
  /** How long to wait, in ms, at most an hour. Default: 5,000 for commands and reads, and 600,000 for changes of members. */
  readonly timeoutMs?: number;
  /** Stops waiting. The call then fails with KVD_CLOSED, or with KVD_OUTCOME_UNKNOWN if it may still take effect. */
  readonly signal?: AbortSignal;
}

/** What `log.read()` tells its reader. */
export interface ReadContext {
  /**
   * The position of the state in the log: `entries({ from: index + 1 })` yields exactly the commands that follow this state. It is the
   * index of the last command, except between a recovery with `skip` and the next command.
   */
  readonly index: number;
  /** The version whose shape the state has. During a deployment, it is lower than the program's own. */
  readonly version: number;
}

/** The options of `log.submit()`. */
export interface SubmitOptions extends CallOptions {
  /**
   * An idempotency key of at most 256 bytes. For at least `idRetentionMs`, a command with the same id gets the outcome of the
   * first, at any replica and across restarts. A different command with that id fails with KVD_IDEMPOTENCY_CONFLICT.
   */
  readonly id?: string;
}

/** The options of `log.entries()`. */
export interface EntriesOptions<UnknownOutcomes extends boolean = false> {
  /** The index of the first command. It may lie in the future. Default: the oldest command that this replica still has. */
  readonly from?: number | undefined;
  /** With false, the iteration ends at the last command that was applied when it began. Default: true, which waits for more. */
  readonly follow?: boolean | undefined;
  /**
   * With true, an entry whose outcome this replica cannot know has no `rejected`. By default, the iteration fails there with
   * KVD_OUTCOME_UNKNOWN, and the error has the entry's `index`.
   */
  readonly unknownOutcomes?: UnknownOutcomes | undefined;
  /** Ends the iteration, which then fails with KVD_CLOSED. */
  readonly signal?: AbortSignal | undefined;
}

/** A command, with the context that `apply()` has received. */
export interface LogEntry<Command = unknown> extends CommandContext {
  /** A copy of the command. */
  readonly command: Command;
  /** The `id` that was given to `submit()`, if any. */
  readonly id?: string | undefined;
  /** True if `apply()` has thrown a Rejection, and false if it has returned. */
  readonly rejected: boolean;
}

/** An entry of a reader that has passed `unknownOutcomes: true`. */
export interface UncertainLogEntry<Command = unknown> extends Omit<LogEntry<Command>, 'rejected'> {
  /** Undefined if the source cannot know, as for a command that a release before 0.10.0 has applied. */
  readonly rejected?: boolean | undefined;
}

/** The options of `log.events()`. */
export interface EventsOptions {
  /** The index of the first command whose events are wanted. It may lie in the future. Default: the oldest command that this replica still has. */
  readonly from?: number | undefined;
  /** With false, the iteration ends with the events of the commands that were applied when it began. Default: true, which waits for more. */
  readonly follow?: boolean | undefined;
  /** Ends the iteration, which then fails with KVD_CLOSED. */
  readonly signal?: AbortSignal | undefined;
}

/** What one command has emitted. */
export interface CommandEvents<Event = unknown> {
  /** The index of the command. */
  readonly index: number;
  /** The `timeMs` that `apply()` has received. */
  readonly timeMs: number;
  /** Copies of its events, in their order. There is at least one. */
  readonly events: readonly Event[];
}

/** The work of `log.whileLeader()`. It should end soon after the signal has fired. */
export type LeaderTask = (signal: AbortSignal) => unknown;

/** The options of `log.backup()`. Its `timeoutMs` is 5,000 by default, and does not include writing the snapshot and comparing it with the other replicas' states. */
export interface BackupOptions extends CallOptions {
  /** Saves what this replica has applied, without asking a quorum. Acknowledged commands may be missing. Default: false. */
  readonly stale?: boolean;
}

/** The options of `log.addMember()`. */
export interface AddMemberOptions extends CallOptions {
  /** Adds a learner, which applies every command and serves calls, but neither votes nor leads. Default: false. */
  readonly learner?: boolean;
}

/** A member of the cluster, as `log.status()` lists it. */
export interface MemberStatus {
  /** The member's replica id. */
  readonly id: number;
  /** HOST:PORT. Empty in a cluster of one without a port. */
  readonly address: string;
  /** A learner receives the log, but does not vote. A witness votes, but runs no state machine. */
  readonly role: 'voter' | 'learner' | 'witness';
  /** True if this replica is connected to the member, or is that member. */
  readonly connected: boolean;
  /** The `version` of the member's machine. Null for a witness, at a witness, and for a member that is not connected. */
  readonly version: number | null;
  /**
   * How many commands the leader has applied and the member has not, by the member's last report. Members report about once
   * per `heartbeatMs`. Null at any replica but the leader, for a witness, and until the member has reported to this leader.
   */
  readonly lagCommands: number | null;
}

/** One replica's view of the cluster. */
export interface MachineStatus {
  /** The id of this replica. */
  readonly id: number;
  /** Empty until the cluster is bootstrapped. */
  readonly clusterId: string;
  /**
   * A replica that is joining, or has lost its disk, is a `learner`. `founding` means that it knows no members yet. One
   * that is closed is `stopped`, and so is one that stays open but cannot vote, as while its disk is full.
   */
  readonly role: 'leader' | 'follower' | 'candidate' | 'learner' | 'witness' | 'founding' | 'stopped';
  /** Why the replica is not ready, or is not an ordinary, up-to-date voter, or which members a new version waits for. It is never empty while `ready` is false. */
  readonly reason: string;
  /** The leader's id, or 0 if none is known. */
  readonly leader: number;
  /** True if the replica knows a leader and has caught up. A rolling restart waits for this. */
  readonly ready: boolean;
  /** The index of the last command that this replica has applied. */
  readonly index: number;
  /** The oldest command that `entries()` can deliver at this replica. If there is none, it is `index + 1`. */
  readonly firstIndex: number;
  /** The index of the last command in this replica's latest snapshot, or 0. */
  readonly snapshotIndex: number;
  /** Why the last snapshot could not be written, or empty. The log grows until a retry succeeds. */
  readonly snapshotError: string;
  /** The version of `apply()` that is in effect. 0 until the first leader has set it. */
  readonly version: number;
  /** How long the cluster remembers the ids of commands, in ms. */
  readonly idRetentionMs: number;
  /** The commands that were submitted here, and have no outcome yet. */
  readonly pendingCommands: number;
  /** The members of the cluster, as far as this replica knows them. */
  readonly members: readonly MemberStatus[];
}
