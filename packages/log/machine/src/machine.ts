/** The contract between the log and an application's state machine. */
export { Rejection } from '@kvd/protocol/machine';

/** What the log says about a command. It is the same on every replica, and in every replay. */
export interface CommandContext {
  /**
   * Counts commands from 1, including those that `apply()` rejects. The only gaps follow a restore or a recovery, after which
   * indexes have 16 digits. They are always safe integers, so store them in 64 bits.
   */
  readonly index: number;
  /**
   * When the leader proposed the command, in ms since 1970, by the clock on which most replicas agree. It never decreases.
   * After the clocks were set back, it runs a tenth slower until they have caught up.
   */
  readonly timeMs: number;
  /** The version of `apply()` whose rules this command follows. */
  readonly version: number;
}

/** The second argument of `apply()`. */
export interface ApplyContext<Event = unknown> extends CommandContext {
  /**
   * Adds an event to this command, for the consumers of `events()`. It may be any value that a command may hold, of up to 16 MiB, and
   * is encoded at the call. The events of one command may have 256 MiB. A rejected command has none, whatever it has emitted.
   *
   * It throws if the value cannot be encoded, or if `apply()` has returned. A machine with storage of its own calls it before it commits.
   */
  readonly emit: (event: Event) => void;
}

/** The position of a state in the log. */
export interface StatePosition {
  /** The index of the last command that the state includes. */
  readonly index: number;
  /** The version that is in effect for the state. */
  readonly version: number;
}

/** The position of a snapshot in the log. */
export type RestoreContext = StatePosition;

/**
 * A machine's migrations, by version. The function for N takes the state from the shape of version N - 1 to that of N. Its `this` is
 * the machine, and its argument has N and the index of the last command. To type `this`, declare `migrations: Migrations<Ledger>`.
 */
// oxlint-disable-next-line typescript/no-explicit-any -- The interface Machine cannot name the class that implements it.
export type Migrations<M = any> = Readonly<Record<number, (this: M, position: StatePosition) => void>>;

/** Something that is due at a certain time. */
export interface Timer<Command = unknown> {
  /** The time, in ms since 1970. Derive it from the `timeMs` of a command. */
  readonly atMs: number;
  /** What the leader submits then. */
  readonly command: Command;
}

/** The bytes of a snapshot, in chunks of any size. */
export type SnapshotChunks = Iterable<Uint8Array> | AsyncIterable<Uint8Array>;

/**
 * An application's state machine. It must be in its initial state, that of index 0, when a directory is first opened. A cluster has one
 * initial state, which most of its initial members have, and every other replica is restored from a peer. Later starts restore it from a snapshot, unless
 * it has `durableIndex()`. One machine serves one open log.
 */
export interface Machine<Command = unknown, Result = unknown, Event = unknown> {
  /**
   * Executes a command. It must be synchronous, and depend only on the state and its arguments.
   *
   * To refuse the command, throw a {@link Rejection} before changing anything. Any other exception stops this replica.
   * The command stays in the log, and is applied again at the next start.
   */
  apply(command: Command, context: ApplyContext<Event>): Result;
  /**
   * Lets many commands share one transaction of a database. It must be synchronous, and call `run` exactly once. That calls
   * `apply()` for one or more commands, and returns the index of the last. Which commands share a call differs between
   * replicas, so no result may depend on it.
   *
   * No result is delivered, no read runs and no other method is called before it has returned. If it throws, or `apply()` does,
   * the replica stops, and `durableIndex()` decides at the next start which commands are applied again. So roll the
   * transaction back then.
   */
  aroundApply?(run: () => number): void;
  /**
   * Captures the state at the call. The chunks are read later, while `apply()` goes on, and must not reflect later
   * commands. A generator function is refused, because its body does not run at the call. For a state in memory, return
   * the result of `writeRecords()`. The first snapshot is that of index 0. The next is taken only when the log has stopped
   * reading this one. A leader whose last call has blocked for a third of the election timeout first transfers leadership.
   *
   * `position` is what `restore()` will be told. Write a format that every program of that version can read. If this fails,
   * the replica goes on, reports the error in `status()`, and tries again after 5 s, and then half as often each time, down to
   * once in 5 minutes.
   */
  snapshot(position: StatePosition): SnapshotChunks;
  /**
   * Replaces the whole state. It receives the bytes of a snapshot, perhaps in other chunks, after their checksums were
   * verified. Until it has finished, the log calls no other method, and runs no read. The replica stops if it finishes before
   * it has read all bytes, or if `hash()` then differs from what it was for the snapshot.
   */
  restore(chunks: AsyncIterable<Uint8Array>, context: RestoreContext): void | Promise<void>;
  /**
   * The newest version of `apply()` that this program has. It takes effect at one index, once every member has it and
   * has stored a snapshot of all earlier commands. Commands wait while those snapshots are written. Default: 1.
   */
  readonly version?: number;
  /**
   * The oldest version whose rules this program still has. The replica stops instead of applying a command of an older
   * one, as would happen if the rules were dropped before the next version had taken effect. It is required if `version` is
   * above 1.
   */
  readonly oldestVersion?: number;
  /**
   * A function for each version that changes the shape of the state. Each runs once on each state, in ascending order, before any
   * command or read of its version. That also holds if a deployment skips versions, and for the initial state of a new cluster, which
   * counts as version 1. They must be synchronous and deterministic, and an exception stops this replica.
   *
   * Keep a function while any snapshot, backup or archive precedes it. A replica stops if it has to repeat one that is missing.
   */
  readonly migrations?: Migrations;
  /**
   * Returns the earliest timer, from the state alone, or undefined. The leader calls it after each batch of commands, so it
   * should be cheap. Once the log's time has reached `atMs`, the leader submits the command, which is applied like any
   * other, with `timeMs >= atMs`. By then nothing may be due any more, because of another command or a failover.
   *
   * Applying the command must change the timer. The same `atMs` and command are otherwise repeated with a growing delay,
   * of up to 5 s. An exception stops this replica.
   */
  nextTimer?(): Timer | undefined;
  /**
   * Returns a value that is equal for equal states, also after `restore()`. While commands arrive, replicas call it about
   * once a second at the same index, and compare the results. One that differs from the majority stops serving, and is
   * restored from a peer. If no result has a majority, all stop with KVD_STATE_DIVERGED. A snapshot stores the result too,
   * which is compared after `restore()`.
   *
   * Any deployment may add or remove this method. To change what it returns takes a new `version`. With undefined, this
   * replica takes no part in that comparison. An exception has the same effect, and causes a process warning.
   */
  hash?(position: StatePosition): string | number | bigint | Uint8Array | undefined;
  /**
   * For a machine with storage of its own: the index of the last command that it has on disk, or 0. Store the index
   * atomically with the command's changes. It is called once, when the log is opened, and only later commands are applied.
   *
   * A machine that is behind the log's latest snapshot is restored from it, as is one whose `restore()` was interrupted,
   * and one whose index precedes a command that it has accepted, which also causes a process warning.
   * One that is ahead of the log is refused, and left unchanged.
   */
  durableIndex?(): number | Promise<number>;
}
