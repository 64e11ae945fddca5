/**
 * What directory.ts needs of a disk. file-disk.ts implements it on the file system, memory-disk.ts in memory
 * for the simulator.
 */
import type { Incarnation } from '@kvd/paxos';
import type { CompactableStore, OrderedStore } from '../../database/ordered-store.js';
import type { AheadFile } from '../log/ahead-file.js';
import type { SideFile } from '../log/side-file.js';

export type StorePart = 'log' | 'state';

/**
 * The parts of a data directory:
 *
 *     log                the database of the log, and its write-ahead file
 *     state, values      the databases of the state (state-store.ts)
 *     acknowledged       the side file (side-file.ts)
 *     identity.json      whose directory it is (identity-file.ts)
 *     formatting         exists while the directory is being formatted
 *     state-condemned    why the next start must drop the state
 *     log-condemned      why the next start must set everything aside
 *     removed            says that the replica was removed from the cluster
 *     set-aside          parts that were damaged
 *     state-dropped      the state that was dropped last
 *     repairs            what was set aside or dropped, and when (repairs.ts)
 */
export type Part =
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
export interface Verdict {
  readonly logDamage: string | null;
  readonly stateDamage: string | null;
}

export interface DirectoryDisk {
  /** Its name in messages. */
  readonly name: string;
  exists(part: Part): boolean;
  /** Names of folders that no replica made. */
  strangers(): readonly string[];
  /** @throws StoreError damaged: it exists and cannot be read */
  readText(part: Part): string | null;
  /** Writes the whole text or nothing, synced. */
  writeText(part: Part, text: string): void;
  /** Synced. */
  remove(parts: readonly Part[]): void;
  /** Moves state/ and values/ to state-dropped/, in place of an earlier one, if there is a state. */
  dropState(): void;
  /** Moves `parts` into a new folder of set-aside/, with a copy of the identity, and returns its name. */
  setAside(parts: readonly Part[], label: string, reason: string): string;
  /** @throws StoreError */
  openLog(createIfMissing: boolean): Promise<CompactableStore>;
  /** @throws StoreError */
  openState(createIfMissing: boolean): Promise<OrderedStore>;
  /** Synced. */
  createSide(bytes: Buffer): void;
  /** @throws StoreError damaged */
  openSide(): SideFile;
  aheadFile(): AheadFile;
  /**
   * Verifies parts, for as long as it takes. Their databases must be closed. Afterwards that of a whole log has all
   * that its write-ahead file has. @throws DirectoryError locked; StoreError
   */
  verify(parts: readonly StorePart[]): Promise<Verdict>;
  /** To be called before anything is condemned. @throws StoreError away: nothing is known about the data */
  mustAnswer(): Promise<void>;
  newIncarnation(): Incarnation;
  /** The clock of the machine. */
  nowMs(): number;
  /** Creates or removes a large file, whose room is given back when the disk is full. */
  setReserve(held: boolean): void;
  hasReserve(): boolean;
}
