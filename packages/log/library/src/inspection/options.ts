/** Declares and documents the options of inspectLog(), storedEntries() and replayLog(). */
import type { Machine, ReplayedEntry } from '@kvd/machine';

/** The options of {@link inspectLog}. It takes one of `data`, `archive` and `backup`. */
export interface InspectLogOptions {
  /** The data directory of a replica, which must be closed. */
  readonly data?: string | undefined;
  /** The directory of `kvctl archive run`, which may be running. */
  readonly archive?: string | undefined;
  /** The bytes of `log.backup()`, such as `fs.createReadStream(file)`. A Node.js stream is destroyed if the call fails. */
  readonly backup?: AsyncIterable<Uint8Array> | Iterable<Uint8Array> | undefined;
  /** An existing directory for temporary files: a copy of the log's index, and in a replay, of the backup. Default: `os.tmpdir()`. */
  readonly scratch?: string | undefined;
}

/** The options of {@link storedEntries}. It takes either `data` or `archive`. */
export interface StoredEntriesOptions<UnknownOutcomes extends boolean = false> {
  /** The data directory of a replica, which must be closed. */
  readonly data?: string | undefined;
  /** The directory of `kvctl archive run`, which may be running. */
  readonly archive?: string | undefined;
  /** The index of the first command. Default: the oldest command that the source has. */
  readonly from?: number | undefined;
  /**
   * With true, an entry has no `rejected` if the source has no outcome on which the replicas have agreed. By default, the iteration
   * fails there with KVD_OUTCOME_UNKNOWN, and the error has the entry's `index`.
   */
  readonly unknownOutcomes?: UnknownOutcomes | undefined;
  /** An existing directory for a temporary copy of the log's index. Default: `os.tmpdir()`. */
  readonly scratch?: string | undefined;
}

/** The options of {@link replayLog}. It takes `data` or `archive`, a `backup`, or both. */
export interface ReplayLogOptions<Command = unknown, Result = unknown, Event = unknown>
  extends InspectLogOptions {
  /** A machine in its initial state. If it has `durableIndex()`, that must be 0. */
  readonly machine: Machine<Command, Result, Event>;
  /** Stops after this command. Default: the last committed one. */
  readonly toIndex?: number | undefined;
  /** In place of `toIndex`, stops after the last command whose `timeMs` is at most this. The source must reach that time. */
  readonly toTimeMs?: number | undefined;
  /**
   * The indexes of commands to undo. The replay starts before the first of them, and leaves out these and the commands that had been
   * rejected. All others keep their `index`, `timeMs` and `version`. A retry of a skipped command's id gives KVD_REJECTED.
   *
   * The log does not store results. So to find `changed`, the machine first applies the original commands, and is then restored.
   */
  readonly skip?: readonly number[] | undefined;
  /** Called after each command that `apply()` has received, also a rejected one, with its `result` and its `events`, but not for the original commands of `skip`. The replay waits for a promise that it returns. */
  readonly onApplied?: ((entry: ReplayedEntry<Command, Event>) => unknown) | undefined;
}
