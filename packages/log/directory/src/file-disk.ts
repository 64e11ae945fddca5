/**
 * Implements a replica's data directory on the file system. directory.ts decides what to do at startup, and `LogFileDisk`
 * carries it out; the methods are documented in directory-disk.ts. All files and directories are synced before anything
 * relies on them.
 */
import { randomBytes } from 'node:crypto';
import {
  chmodSync,
  closeSync,
  existsSync,
  linkSync,
  mkdirSync,
  openSync,
  readdirSync,
  renameSync,
  rmSync,
  statSync,
  writeSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import type { ReplicaId } from '@kvd/paxos';
import {
  asStoreError,
  damaged,
  DirectoryError,
  DiskAckFile,
  DiskWalFiles,
  LevelStore,
  type LevelStoreOptions,
  readText,
  type AckFile,
  StoreError,
  syncDirectory,
  type WalFiles,
  writeSynced,
} from '@kvd/storage';
import type { DiskWaitOptions } from './verify/reader-process.js';
import {
  assertDiskResponds,
  waitUntilDiskResponds,
  verifyWith,
  LOG_VERIFIER,
} from './verify/verify-child.js';
import { refuseOtherOwner } from './directory.js';
import type { Service } from './identity-file.js';
import { lockDirectory } from './directory-lock.js';
import type { DirectoryDisk, DataDirectoryPart, StorePart, VerificationResult } from './directory-disk.js';
import { LOST_AND_FOUND } from './volume-root.js';

const MIB = 1024 * 1024;
/** Permissions of the data directory itself. */
const PRIVATE_MODE = 0o700;
/** Permissions of parent directories that have to be created. */
const DEFAULT_MODE = 0o777;
const STICKY_BIT = 0o1000;
/**
 * The size of the reserve, a ballast file that is deleted when the disk is full. LevelDB needs that space to open,
 * because it first writes its WAL files out as tables.
 */
const RESERVE_BYTES = 80 * MIB;
const RESERVE = 'reserve';

/** Subdirectories that a replica or a file system creates. */
const KNOWN_DIRECTORIES = new Set(['kept-log', 'set-aside', 'state-dropped', LOST_AND_FOUND]);
/** Holds the lock of a replica that several programs share. It is created before the data directory is opened. */
export const SHARED_DIRECTORY = '.shared';
const STORES = new Set(['log', 'state', 'values']);
/** The subdirectories that hold commands, keys or values. */
const DATA_DIRECTORIES = [...STORES, 'snapshots', 'kept-log', 'set-aside', 'state-dropped'];

// Entries are written once and read only by replicas that are catching up, so compression would not pay off. The
// write buffer absorbs the writes that arrive while the state is being compacted, because all databases of a process
// share one LevelDB background thread. Compaction only moves the log's tables from level to level, with a sync for
// each move, so a few large tables are best.
export const LOG_STORE_OPTIONS: LevelStoreOptions = {
  createIfMissing: false,
  writeBufferBytes: 32 * MIB,
  cacheBytes: 4 * MIB,
  compression: false,
  tableBytes: 8 * MIB,
};

interface Closable {
  close(): Promise<void>;
}

/** Retry interval for an unreachable disk. */
const UNREACHABLE_RETRY_MS = 5_000;

/**
 * Creates the directory if necessary, locks it, and runs `open` on it. Waits for an unresponsive disk. The lock is held
 * until the result is closed.
 * @throws DirectoryError, StoreError
 */
export async function openWhenResponsive<Opened extends Closable>(
  disk: LogFileDisk,
  owner: { readonly service: Service; readonly replicaId: ReplicaId },
  open: () => Promise<Opened>,
): Promise<Opened> {
  for (;;) {
    try {
      await waitUntilDiskResponds(disk.name, disk.diskWait);
      makeDirectory(disk.name);
      // That it is the wrong directory says more than that it is in use.
      refuseOtherOwner(disk, owner.service, owner.replicaId);
      const opened = await openWithLock(disk.name, open);
      // Only now is it certain that the directory is this replica's.
      restrictToOwner(disk.name);
      // Null tells the listener that the wait for the disk is over.
      disk.diskWait.onWait?.(null);
      return opened;
    } catch (error) {
      const { kind, message } = asStoreError(error);
      // `away` means that the disk is unreachable. That is retried.
      if (kind !== 'away') {
        if (isFileError(error)) throw new DirectoryError('io', `${disk.name}: ${error.message}`);
        throw error;
      }
      disk.diskWait.onWait?.(message);
      await setTimeout(UNREACHABLE_RETRY_MS, undefined, { signal: disk.diskWait.signal });
    }
  }
}

async function openWithLock<Opened extends Closable>(
  directory: string,
  open: () => Promise<Opened>,
): Promise<Opened> {
  const lock = await lockDirectory(directory);
  try {
    const opened = await open();
    return { ...opened, close: () => opened.close().finally(() => lock.release()) };
  } catch (error) {
    lock.release();
    throw error;
  }
}

export class LogFileDisk implements DirectoryDisk {
  /** `name` is the path of the directory. `hasWalThread` is for a log that shares its process with an application. */
  constructor(
    readonly name: string,
    readonly diskWait: DiskWaitOptions = {},
    private readonly hasWalThread = false,
  ) {}

  /** A part for which stat fails also counts as existing. */
  exists(part: DataDirectoryPart): boolean {
    try {
      return statSync(this.path(part), { throwIfNoEntry: false }) !== undefined;
    } catch {
      return true;
    }
  }

  /** Includes a log or state directory that holds no LevelDB. Ignores files, because operators may keep notes there. */
  unknownSubdirectories(): readonly string[] {
    return readdirSync(this.name, { withFileTypes: true })
      .filter(
        (entry) => entry.isDirectory() && !entry.name.startsWith('.') && !KNOWN_DIRECTORIES.has(entry.name),
      )
      .map(({ name }) => name)
      .filter((name) => !STORES.has(name) || !this.isLevelDb(name));
  }

  private isLevelDb(directory: string): boolean {
    const names = readdirSync(join(this.name, directory));
    return names.length === 0 || names.some((name) => name === 'CURRENT' || name.startsWith('MANIFEST-'));
  }

  readText(part: DataDirectoryPart): string | null {
    return this.exists(part) ? readText(part, this.path(part)) : null;
  }

  writeText(part: DataDirectoryPart, text: string): void {
    const temporary = `${this.path(part)}.new`;
    writeSynced(temporary, Buffer.from(text));
    renameSync(temporary, this.path(part));
    this.sync();
  }

  remove(parts: readonly DataDirectoryPart[]): void {
    for (const part of parts) rmSync(this.path(part), { recursive: true, force: true });
    this.sync();
  }

  quarantine(parts: readonly DataDirectoryPart[], label: string, reason: string): string {
    const quarantineRoot = this.path('set-aside');
    mkdirSync(quarantineRoot, { recursive: true, mode: PRIVATE_MODE });
    const numbers = readdirSync(quarantineRoot).map((name) => Number.parseInt(name, 10) || 0);
    const quarantinePath = join(quarantineRoot, `${Math.max(0, ...numbers) + 1}-${label}`);
    mkdirSync(quarantinePath);
    writeSynced(join(quarantinePath, 'REASON'), Buffer.from(`${reason}\n`));
    syncDirectory(quarantineRoot);
    this.copyIdentity(join(quarantinePath, 'identity.json'));
    for (const part of parts) if (this.exists(part)) renameSync(this.path(part), join(quarantinePath, part));
    syncDirectory(quarantinePath);
    this.sync();
    return quarantinePath;
  }

  quarantinedDirectories(): readonly string[] {
    const dropped = this.exists('state-dropped') ? ['state-dropped'] : [];
    if (!this.exists('set-aside')) return dropped;
    try {
      return [...readdirSync(this.path('set-aside')).map((name) => `set-aside/${name}`), ...dropped];
    } catch {
      return ['set-aside', ...dropped];
    }
  }

  async openLog(createIfMissing: boolean): Promise<LevelStore> {
    const store = await LevelStore.open(this.path('log'), { ...LOG_STORE_OPTIONS, createIfMissing });
    if (createIfMissing) syncDirectory(this.path('log'));
    return store;
  }

  createAckFile(bytes: Buffer): void {
    writeSynced(this.path('acknowledged'), bytes);
    this.sync();
  }

  openAckFile(): AckFile {
    if (!this.exists('acknowledged')) throw damaged('the ack file is missing');
    return new DiskAckFile(this.path('acknowledged'));
  }

  walFiles(): WalFiles {
    return new DiskWalFiles(this.path('log'), this.hasWalThread);
  }

  private sync(): void {
    syncDirectory(this.name);
  }

  verify(parts: readonly StorePart[]): Promise<VerificationResult> {
    return verifyWith(LOG_VERIFIER, this.name, parts, this.diskWait);
  }

  assertResponsive(): Promise<void> {
    return assertDiskResponds(this.name, this.diskWait);
  }

  newIncarnation(): string {
    return randomBytes(16).toString('hex');
  }

  nowMs(): number {
    return Date.now();
  }

  setReserve(held: boolean): void {
    const path = join(this.name, RESERVE);
    if (!held) return rmSync(path, { force: true });
    // A shorter file was created by an earlier version, or its creation was interrupted.
    const { size } = statSync(path, { throwIfNoEntry: false }) ?? { size: 0 };
    if (size < RESERVE_BYTES) fillFile(path, RESERVE_BYTES);
  }

  hasReserve(): boolean {
    return existsSync(join(this.name, RESERVE));
  }

  /** Copies the identity file. An unreadable one is hard-linked instead, if the file system supports links. */
  private copyIdentity(target: string): void {
    try {
      const identity = this.readText('identity.json');
      if (identity !== null) writeSynced(target, Buffer.from(identity));
    } catch (error) {
      if (!(error instanceof StoreError)) throw error;
      try {
        linkSync(this.path('identity.json'), target);
      } catch {
        // Without hard links, an unreadable identity file is not kept.
      }
    }
  }

  protected path(part: DataDirectoryPart): string {
    return join(this.name, part);
  }
}

/**
 * Takes all permissions on a data directory away from other users. The subdirectories are restricted too, because they
 * may be links to other disks, and because the directory itself may be the root of a volume that another user owns.
 */
export function restrictToOwner(directory: string): void {
  for (const path of [directory, ...DATA_DIRECTORIES.map((name) => join(directory, name))]) {
    try {
      const mode = statSync(path, { throwIfNoEntry: false })?.mode ?? 0;
      // The sticky bit marks a directory that is shared with others, such as /tmp.
      const isShared = path === directory && (mode & STICKY_BIT) !== 0;
      if ((mode & 0o077) !== 0 && !isShared) chmodSync(path, mode & 0o7700);
    } catch {
      // It belongs to another user, or the file system has the same permissions for all directories.
    }
  }
}

/**
 * Creates a directory that only its owner can read, and its parents with default permissions. Syncs the parent of each.
 */
export function makeDirectory(path: string, mode = PRIVATE_MODE): void {
  if (existsSync(path)) return;
  makeDirectory(dirname(path), DEFAULT_MODE);
  try {
    mkdirSync(path, { mode });
  } catch (error) {
    if (!isFileError(error) || !('code' in error) || error.code !== 'EEXIST') throw error;
  }
  syncDirectory(dirname(path));
}

/** Fills a file to the given size, or removes it on failure. */
function fillFile(path: string, bytes: number): void {
  const fd = openSync(path, 'w');
  // Random bytes, because zeros would take no space on a compressing file system.
  const noise = randomBytes(MIB);
  try {
    for (let written = 0; written < bytes; written += noise.length) writeSync(fd, noise);
  } catch (error) {
    rmSync(path, { force: true });
    throw error;
  } finally {
    closeSync(fd);
  }
}

/** True for an error of the file system, false for one of kvd. */
function isFileError(error: unknown): error is Error {
  return error instanceof Error && 'syscall' in error;
}
