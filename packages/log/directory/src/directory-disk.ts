/**
 * The disk operations that directory.ts needs to open a replica's data directory. file-disk.ts implements them on the
 * file system, memory-disk.ts in memory for the simulator.
 *
 * A data directory holds the Paxos log and the state (the data that results from applying the log). A damaged
 * state is dropped and rebuilt. A damaged log is quarantined: moved aside, together with the state.
 */
import type { Incarnation } from '@kvd/paxos';
import type { CompactableStore, AckFile, WalFiles } from '@kvd/storage';

export type StorePart = 'log' | 'state';

/**
 * The parts of a data directory:
 *
 *     log                the database of the log, and the segments of its write-ahead log (WAL)
 *     state, values      the databases of the state (state-store.ts)
 *     snapshots          in place of those two, the snapshots of an application's state machine (kvd/log)
 *     acknowledged       the ack file: the number of the last acknowledged log write (ack-file.ts)
 *     identity.json      the replica that the directory belongs to (identity-file.ts)
 *     formatting         exists while the directory is being formatted
 *     state-condemned    why the next startup must drop the state
 *     state-copied       exists while the state is a copy of a peer's, on which no majority has agreed
 *     state-contested    exists while states differ, and no majority has decided
 *     contents-contested exists while only hashes of the contents can decide that
 *     state-overruled    exists while the state is known to be wrong, until a peer's snapshot has replaced it
 *     log-diverged       exists while the log has slots that are not the cluster's
 *     scrubbed           how far an unfinished pass of the scrubber has come
 *     log-condemned      why the next startup must quarantine everything
 *     removed            records that the replica was removed from the cluster
 *     set-aside          the quarantine for damaged parts
 *     state-dropped      the most recently dropped state
 *     repairs            what was quarantined or dropped, and when (repairs.ts)
 *     purged             the last erasure whose values are in no file any more (directory-purger.ts)
 */
export type DataDirectoryPart =
  | StorePart
  | 'values'
  | 'snapshots'
  | 'acknowledged'
  | 'identity.json'
  | 'set-aside'
  | 'formatting'
  | 'state-condemned'
  | 'state-copied'
  | 'state-contested'
  | 'contents-contested'
  | 'state-overruled'
  | 'log-diverged'
  | 'scrubbed'
  | 'log-condemned'
  | 'removed'
  | 'state-dropped'
  | 'repairs'
  | 'purged';

/** What the verification found. Null means that there is no damage. */
export interface VerificationResult {
  readonly logDamage: string | null;
  readonly stateDamage: string | null;
}

export interface DirectoryDisk {
  /** The directory's name in error messages: its path, on a real disk. */
  readonly name: string;
  exists(part: DataDirectoryPart): boolean;
  /** Names of subdirectories that no replica created. */
  unknownSubdirectories(): readonly string[];
  /**
   * Returns null if the file does not exist.
   * @throws StoreError damaged: the file exists and cannot be read
   */
  readText(part: DataDirectoryPart): string | null;
  /** Writes the text atomically, and syncs it. */
  writeText(part: DataDirectoryPart, text: string): void;
  /** Deletes the parts, and syncs the directory. */
  remove(parts: readonly DataDirectoryPart[]): void;
  /** Moves `parts` and a copy of identity.json to a new subdirectory `set-aside/N-label`, and returns its path. */
  quarantine(parts: readonly DataDirectoryPart[], label: string, reason: string): string;
  /** The directories in set-aside/, and state-dropped/ if it exists, relative to the data directory. */
  quarantinedDirectories(): readonly string[];
  /** @throws StoreError */
  openLog(createIfMissing: boolean): Promise<CompactableStore>;
  /** Creates the ack file with this content, and syncs it. */
  createAckFile(bytes: Buffer): void;
  /** @throws StoreError damaged */
  openAckFile(): AckFile;
  walFiles(): WalFiles;
  /**
   * Checks the parts for damage, without a time limit. Their databases must be closed. As a side effect, the WAL of an
   * intact log is replayed into the log's database.
   * @throws DirectoryError locked; StoreError
   */
  verify(parts: readonly StorePart[]): Promise<VerificationResult>;
  /**
   * Checks that the disk is responsive. Call it before marking anything as corrupt.
   * @throws StoreError away: the disk is unreachable, so nothing is known about the data
   */
  assertResponsive(): Promise<void>;
  /** Generates the unique id of a newly formatted directory, by which other replicas notice that a disk was lost. */
  newIncarnation(): Incarnation;
  /** The clock of the machine. */
  nowMs(): number;
  /** Creates (true) or removes (false) the reserve, a large ballast file that is deleted when the disk is full. */
  setReserve(held: boolean): void;
  hasReserve(): boolean;
}
