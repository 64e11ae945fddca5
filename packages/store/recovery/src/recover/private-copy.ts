/**
 * Copies a replica's data directory to a scratch directory, for a disaster recovery to work on. LevelDB writes when it
 * opens a database, so recovery never opens the original. Instead it takes the lock that a replica would hold, and
 * copies the files.
 *
 * To take the lock, it opens a separate database whose LOCK is a symbolic link to the original's. LevelDB then locks
 * the original file without changing its content or timestamp.
 */
import {
  closeSync,
  existsSync,
  fstatSync,
  mkdirSync,
  openSync,
  readdirSync,
  rmSync,
  statSync,
  symlinkSync,
  writeSync,
} from 'node:fs';
import { basename, join, resolve } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { messageOf } from '@kvd/store-protocol';
import { asStoreError, isUnreadable, LevelStore, readFully } from '@kvd/storage';
import { LOST_AND_FOUND, probeDisk } from '@kvd/data-directory';
import { RecoverError } from './recover-error.js';

/** Options of a database that is only used as a lock. */
const LOCK_OPTIONS = { createIfMissing: true, writeBufferBytes: 65_536, cacheBytes: 0, compression: false };
/** The subdirectories whose LevelDB locks are taken. */
const PARTS = ['log', 'state'] as const;
const CHUNK_BYTES = 1024 * 1024;
const PAGE_BYTES = 4096;
/** One of these must exist in the data directory of a replica. */
const DATA_DIRECTORY_MARKERS = ['identity.json', 'acknowledged', ...PARTS];
/**
 * Not copied: large files that recovery does not need (reserved disk space, quarantined or dropped data, LevelDB's
 * diagnostic logs), lost+found, and LOCK, because closing that file after reading it would release our lock (POSIX).
 */
const EXCLUDED = new Set(['reserve', 'set-aside', 'state-dropped', 'LOCK', 'LOG', 'LOG.old', LOST_AND_FOUND]);

/**
 * Copies `directory` to `target`, which must not exist. `onRead` is called with each path before it is read.
 * @throws RecoverError no-directory, locked, io; StoreError away: the disk cannot read anything
 */
export async function copyPrivately(
  directory: string,
  target: string,
  onRead: (path: string) => void = () => undefined,
): Promise<void> {
  const original = resolve(directory);
  checkDataDirectory(directory);
  mkdirSync(target, { recursive: true });
  const locks: LevelStore[] = [];
  try {
    for (const part of PARTS) {
      const lock = join(original, part, 'LOCK');
      // Without the file, no process has the database open. Trying to lock it would create the file.
      if (existsSync(lock)) locks.push(await holdLock(directory, lock, `${target}-${part}-lock`));
    }
    // Unreadable regions become zeros in the copy, provided the disk can read elsewhere: probeDisk() throws if the
    // whole disk is unresponsive. `false` tells it not to test writing, because the original is never written.
    const onUnreadable = (): void => probeDisk(original, false);
    for (const name of readdirSync(original))
      await copyReadable(join(original, name), join(target, name), { onRead, onUnreadable });
  } catch (error) {
    if (error instanceof RecoverError || asStoreError(error).kind === 'away') throw error;
    throw new RecoverError('io', `${directory} cannot be copied: ${messageOf(error)}`);
  } finally {
    for (const lock of locks) await new Promise<void>((done) => lock.close(() => done()));
  }
}

interface CopyCallbacks {
  readonly onRead: (path: string) => void;
  /** Called for an unreadable region. */
  readonly onUnreadable: () => void;
}

/** Copies files, directories, and the targets of links. */
async function copyReadable(from: string, to: string, callbacks: CopyCallbacks): Promise<void> {
  if (EXCLUDED.has(basename(from))) return;
  callbacks.onRead(from);
  const info = statSync(from);
  if (info.isDirectory()) {
    mkdirSync(to);
    for (const name of readdirSync(from)) await copyReadable(join(from, name), join(to, name), callbacks);
  } else if (info.isFile()) await copyFile(from, to, callbacks);
}

async function copyFile(from: string, to: string, callbacks: CopyCallbacks): Promise<void> {
  const source = openSync(from, 'r');
  const target = openSync(to, 'wx');
  const chunk = Buffer.allocUnsafeSlow(CHUNK_BYTES);
  try {
    // A short read marks the end of the file.
    for (let position = 0, length = chunk.length; length === chunk.length; position += length) {
      length = readSalvaging(source, chunk, position, callbacks);
      writeSync(target, chunk, 0, length);
      // Yield to the event loop, so that timers can fire.
      await setImmediate();
    }
  } finally {
    closeSync(source);
    closeSync(target);
  }
}

/** Like readFully(). If part of the range is unreadable, reads page by page and fills unreadable pages with zeros. */
function readSalvaging(
  file: number,
  chunk: Buffer,
  position: number,
  { onUnreadable }: CopyCallbacks,
): number {
  try {
    return readFully(file, chunk, position);
  } catch (error) {
    if (!isUnreadable(error)) throw error;
  }
  onUnreadable();
  const length = Math.min(chunk.length, fstatSync(file).size - position);
  for (let start = 0; start < length; start += PAGE_BYTES) {
    const page = chunk.subarray(start, Math.min(start + PAGE_BYTES, length));
    try {
      readFully(file, page, position + start);
    } catch (error) {
      if (!isUnreadable(error)) throw error;
      page.fill(0);
    }
  }
  return length;
}

async function holdLock(directory: string, lock: string, lockDirectory: string): Promise<LevelStore> {
  // An earlier attempt may have left one behind.
  rmSync(lockDirectory, { recursive: true, force: true });
  mkdirSync(lockDirectory);
  symlinkSync(lock, join(lockDirectory, 'LOCK'));
  try {
    return await LevelStore.open(lockDirectory, LOCK_OPTIONS);
  } catch (error) {
    const { kind, message } = asStoreError(error);
    if (kind === 'locked') throw new RecoverError('locked', `${directory} is in use by another process`);
    throw new RecoverError('io', `${directory} cannot be locked: ${message}`);
  }
}

/** @throws RecoverError no-directory */
export function checkDataDirectory(directory: string): void {
  if (!DATA_DIRECTORY_MARKERS.some((name) => existsSync(join(directory, name))))
    throw new RecoverError('no-directory', `${directory} is not the data directory of a replica`);
}
