/**
 * A data directory of kvd on the file system.
 *
 * The directory has three LevelDB databases: log/ (the Paxos log), state/ (the key-value records that result from
 * applying the log) and values/ (the large values of those records). "The state" means the last two together.
 */
import { existsSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type { ReplicaId } from '@kvd/paxos';
import { LevelStore, type LevelStoreOptions, type OrderedStore, syncDirectory } from '@kvd/storage';
import { StateStore } from '@kvd/state';
import {
  type DiskWaitOptions,
  type StorePart,
  type VerificationResult,
  LogFileDisk,
  LOG_STORE_OPTIONS,
  openWhenResponsive,
} from '@kvd/log-directory';
import { verifyInChild } from './verify/state-checks.js';
import { type OpenDirectoryOptions, type OpenedDirectory, openOnDisk } from './kv-directory.js';
import type { StateDisk } from './directory-state.js';

const MIB = 1024 * 1024;
/** Files of a LevelDB that hold data. */
const LEVELDB_DATA_FILE = /\.(ldb|sst|log)$|^MANIFEST-/;

/**
 * Maximum number of obsolete values in values/: those that no record refers to any more (state-store.ts). Until they
 * are deleted, their keys are kept on disk and in memory. They are deleted in bulk, because each deletion creates a
 * LevelDB table that overlaps other tables.
 */
const OBSOLETE_VALUES_MAX = 4096;
/**
 * Space in values/ is reclaimed when deleted values take up more than this plus half the size of the live values.
 */
const DEAD_BYTES_MAX = 64 * MIB;

const STORE_OPTIONS: Record<StorePart | 'values', Omit<LevelStoreOptions, 'createIfMissing'>> = {
  log: LOG_STORE_OPTIONS,
  // A larger write buffer means fewer compactions. At 100,000 keys of 100 B it saves a sixth of the cost of a
  // put.
  state: { writeBufferBytes: 32 * MIB, cacheBytes: 16 * MIB, compression: true },
  // Nothing is overwritten here, so a larger write buffer would save nothing.
  values: { writeBufferBytes: 8 * MIB, cacheBytes: 8 * MIB, compression: true, tableBytes: 8 * MIB },
};

/**
 * Write buffer sizes of the state, staggered by replica. All replicas write the same data, so with equal buffers they
 * would all compact at the same time, and no majority would be fast.
 */
const STATE_WRITE_BUFFER_BYTES = [32 * MIB, 26 * MIB, 39 * MIB, 29 * MIB, 35 * MIB] as const;

/**
 * Opens the data directory of a replica, or formats a new one. Waits for an unresponsive disk. Only one process may
 * have it open. `close()` on the result releases it.
 * @throws DirectoryError it cannot be used by this replica; nothing in it was changed
 * @throws StoreError the disk failed
 */
export async function openDirectory(path: string, options: OpenDirectoryOptions): Promise<OpenedDirectory> {
  const disk = new FileDisk(resolve(path), options.replicaId, options.diskWait);
  return openWhenResponsive(disk, { service: 'kvd', replicaId: options.replicaId }, () =>
    openOnDisk(disk, options),
  );
}

export class FileDisk extends LogFileDisk implements StateDisk {
  /** `name` is the path of the directory. `replicaId` only selects one of STATE_WRITE_BUFFER_BYTES. */
  constructor(
    name: string,
    private readonly replicaId: ReplicaId = 0,
    diskWait: DiskWaitOptions = {},
  ) {
    super(name, diskWait);
  }

  dropState(): void {
    const state = this.path('state');
    const dropped = this.path('state-dropped');
    // An attempt to open a missing state leaves behind a directory without data.
    const hasData = existsSync(state) && readdirSync(state).some((name) => LEVELDB_DATA_FILE.test(name));
    if (hasData) {
      rmSync(dropped, { recursive: true, force: true });
      renameSync(state, dropped);
    }
    // A crash between the two moves may have left values/ behind, so it is moved in either case.
    const values = join(dropped, 'values');
    if (existsSync(dropped) && this.exists('values') && !existsSync(values)) {
      renameSync(this.path('values'), values);
      syncDirectory(dropped);
    }
    this.remove(['state', 'values']);
  }

  openState(createIfMissing: boolean): Promise<OrderedStore> {
    return openStateStore(this.name, { createIfMissing, mayCreate: true }, this.replicaId);
  }

  override verify(parts: readonly StorePart[]): Promise<VerificationResult> {
    return verifyInChild(this.name, parts, this.diskWait);
  }
}

/**
 * Opens both databases of a state, state/ and values/. `createIfMissing` allows creating state/. `mayCreate` allows
 * creating values/, which directories from early releases lack (identity-file.ts). The startup verification passes
 * false for both, because it must not create anything.
 * @throws StoreError
 */
export function openStateStore(
  directory: string,
  { createIfMissing, mayCreate }: { readonly createIfMissing: boolean; readonly mayCreate: boolean },
  replicaId: ReplicaId = 0,
): Promise<StateStore> {
  const open = async (part: 'state' | 'values', create: boolean): Promise<LevelStore> => {
    const options = { ...levelDbOptions(part, replicaId), createIfMissing: create };
    const store = await LevelStore.open(join(directory, part), options);
    if (create) for (const path of [join(directory, part), directory]) syncDirectory(path);
    return store;
  };
  return StateStore.open({
    mayCreate,
    // Generate each page of a large batch in a separate event loop turn.
    paced: true,
    outdatedMax: OBSOLETE_VALUES_MAX,
    deadBytesMax: DEAD_BYTES_MAX,
    hasValues: () => existsSync(join(directory, 'values', 'CURRENT')),
    openRecords: () => open('state', createIfMissing),
    openValues: (create) => open('values', create),
  });
}

/** The options of a LevelDB. The verification uses the same ones as the replica. */
export function levelDbOptions(part: StorePart | 'values', replicaId: ReplicaId = 0): LevelStoreOptions {
  const options = { ...STORE_OPTIONS[part], createIfMissing: false };
  if (part !== 'state') return options;
  const sizes = STATE_WRITE_BUFFER_BYTES;
  return { ...options, writeBufferBytes: sizes[replicaId % sizes.length] ?? options.writeBufferBytes };
}
