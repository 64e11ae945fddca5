/** The contract between the log and an application's state machine. */
import { recognizeAcrossCopies } from '@kvd/protocol/base';

/** What the log says about a command. It is the same on every replica, and in every replay. */
export interface ApplyContext {
  /** Counts commands from 1 without gaps, including those that `apply()` rejects. */
  readonly index: number;
  /** The leader's time when it proposed the command, in ms since 1970. It never decreases. */
  readonly timeMs: number;
  /** The version of `apply()` whose rules this command follows. */
  readonly version: number;
}

/** The position of a snapshot in the log. */
export interface RestoreContext {
  /** The index of the last command that the snapshot includes. */
  readonly index: number;
  /** The version that was in effect at that index. */
  readonly version: number;
}

/** The bytes of a snapshot, in chunks of any size. */
export type SnapshotChunks = Iterable<Uint8Array> | AsyncIterable<Uint8Array>;

/**
 * An application's state machine. Its initial state, at index 0, must be the same on every replica: import existing data
 * through commands. Unless it has `durableIndex()`, it must be in that state when the log is opened.
 */
export interface Machine<Command = unknown, Result = unknown> {
  /**
   * Executes a command. It must be synchronous, and depend only on the state and its arguments.
   *
   * To refuse the command, throw a {@link Rejection} before changing anything. Any other exception stops this replica.
   * The command stays in the log, and is applied again at the next start.
   */
  apply(command: Command, context: ApplyContext): Result;
  /**
   * Captures the state at the call. The chunks are read later, while `apply()` goes on, and must not reflect later
   * commands. Note that the body of a generator function does not run at the call.
   */
  snapshot(): SnapshotChunks;
  /**
   * Replaces the whole state. It receives the bytes of a snapshot, perhaps in other chunks, after their checksums were
   * verified. Until it has finished, the log calls no other method, and runs no read.
   */
  restore(chunks: AsyncIterable<Uint8Array>, context: RestoreContext): void | Promise<void>;
  /**
   * The newest version of `apply()` that this program has. It takes effect at one index, once every member has it and
   * has stored a snapshot of all earlier commands. Commands wait while those snapshots are written. Default: 1.
   */
  readonly version?: number;
  /**
   * The oldest version whose rules this program still has. The replica stops instead of applying a command of an older
   * one, as would happen if the rules were dropped before the next version had taken effect. Default: 1.
   */
  readonly oldestVersion?: number;
  /**
   * For a machine with storage of its own: the index of the last command that it has on disk, or 0. Store the index
   * atomically with the command's changes. It is called once, when the log is opened, and only later commands are applied.
   *
   * A machine that is behind the log's latest snapshot is restored from it, as is one whose `restore()` was interrupted.
   * One that is ahead of the log is refused, and left unchanged.
   */
  durableIndex?(): number | Promise<number>;
}

/** Thrown by `apply()` to refuse a command. `submit()` then fails with KVD_REJECTED and the same message. */
export class Rejection extends Error {
  static {
    recognizeAcrossCopies(this, 'Rejection');
  }

  override readonly name = 'Rejection';
}
