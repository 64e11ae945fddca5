/**
 * The disk interface that directory.ts depends on. file-disk.ts implements it on the file system, memory-disk.ts in
 * memory for the simulator.
 */
import type { Incarnation } from '@kvd/paxos';
import type { CompactableStore, OrderedStore, AckFile, WalFile } from '@kvd/storage';

export type StorePart = 'log' | 'state';

/**
 * The parts of a data directory:
 *
 *     log                the database of the log, and its write-ahead log (WAL) file
 *     state, values      the databases of the state (state-store.ts)
 *     acknowledged       the ack file: the number of the last acknowledged log write (ack-file.ts)
 *     identity.json      the replica that the directory belongs to (identity-file.ts)
 *     formatting         exists while the directory is being formatted
 *     state-condemned    why the next startup must drop the state
 *     log-condemned      why the next startup must quarantine everything
 *     removed            records that the replica was removed from the cluster
 *     set-aside          the quarantine for damaged parts
 *     state-dropped      the most recently dropped state
 *     repairs            what was quarantined or dropped, and when (repairs.ts)
 */
export type DataDirectoryPart =
  | StorePart
  | 'values'
  | 'acknowledged'
  | 'identity.json'
  | 'set-aside'
  | 'formatting'
  | 'state-condemned'
  | 'log-condemned'
  | 'removed'
  | 'state-dropped'
  | 'repairs';

/** What the verification found. Null means that there is no damage. */
export interface VerificationResult {
  readonly logDamage: string | null;
  readonly stateDamage: string | null;
}

export interface DirectoryDisk {
  /** Its name in messages. */
  readonly name: string;
  exists(part: DataDirectoryPart): boolean;
  /** Names of subdirectories that no replica created. */
  unknownSubdirectories(): readonly string[];
  /** @throws StoreError damaged: it exists and cannot be read */
  readText(part: DataDirectoryPart): string | null;
  /** Writes the text atomically, and syncs it. */
  writeText(part: DataDirectoryPart, text: string): void;
  /** Synced. */
  remove(parts: readonly DataDirectoryPart[]): void;
  /** If there is a state, moves state/ and values/ to state-dropped/, replacing any earlier one. */
  dropState(): void;
  /** Quarantines `parts` in a new subdirectory of set-aside/, with a copy of the identity, and returns its name. */
  quarantine(parts: readonly DataDirectoryPart[], label: string, reason: string): string;
  /** @throws StoreError */
  openLog(createIfMissing: boolean): Promise<CompactableStore>;
  /** @throws StoreError */
  openState(createIfMissing: boolean): Promise<OrderedStore>;
  /** Synced. */
  createAckFile(bytes: Buffer): void;
  /** @throws StoreError damaged */
  openAckFile(): AckFile;
  walFile(): WalFile;
  /**
   * Verifies parts, without a time limit. Their databases must be closed. If the log is intact, its WAL has been
   * replayed into its database afterwards.
   * @throws DirectoryError locked; StoreError
   */
  verify(parts: readonly StorePart[]): Promise<VerificationResult>;
  /**
   * Checks that the disk is responsive. Call it before marking anything as corrupt.
   * @throws StoreError away: the disk is unreachable, so nothing is known about the data
   */
  assertResponsive(): Promise<void>;
  newIncarnation(): Incarnation;
  /** The clock of the machine. */
  nowMs(): number;
  /** Creates or removes the reserve, a large ballast file whose space is released when the disk is full. */
  setReserve(held: boolean): void;
  hasReserve(): boolean;
}
