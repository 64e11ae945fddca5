/**
 * Gives one replica at a time the use of a data directory, from before it is formatted or verified until it is closed.
 *
 * LevelDB's own locks are not enough. They are POSIX record locks, which a process loses as soon as it closes any
 * descriptor of the file, so an application releases them just by copying its directory.
 *
 * Rule: a replica holds flock(2) on the directory itself.
 * Why safe: that lock belongs to one open file description, so no other descriptor can release it. It also excludes
 *   other threads, and other containers on the same volume. The kernel releases it however the process ends, and it
 *   leaves no file that could be copied or go stale.
 *
 * Node.js has no flock(). On macOS, open() takes the lock. On Linux, the program flock(1) takes it on an inherited
 * descriptor and exits, and the lock stays with this process.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, constants, fstatSync, openSync } from 'node:fs';
import { createServer } from 'node:net';
import { messageOf } from '@kvd/protocol';
import { DirectoryError, StoreError } from '@kvd/storage';

export interface DirectoryLock {
  /** May be called again. */
  release(): void;
}

/** Readers share a lock, which excludes a replica. */
export type LockMode = 'exclusive' | 'shared';

/** O_EXLOCK and O_SHLOCK of macOS and the BSDs, which Node.js does not name. */
const OPEN_FLAGS = { exclusive: 0x20, shared: 0x10 } as const;
/** Where util-linux, BusyBox and NixOS have flock(1). All processes of a machine must agree, whatever their PATH is. */
const FLOCK_PATH = '/usr/bin:/bin:/run/current-system/sw/bin';
/** The size of `sun_path`. Some versions of Node.js pad a shorter name, and others do not. */
const SOCKET_NAME_BYTES = 108;

/** Writes nothing. @throws DirectoryError locked; StoreError away: no process can be started now */
export async function lockDirectory(directory: string, mode: LockMode = 'exclusive'): Promise<DirectoryLock> {
  const descriptor = process.platform === 'linux' ? openSync(directory, 'r') : openLocked(directory, mode);
  const releases = [(): void => closeSync(descriptor)];
  const release = (): void => {
    for (const each of releases.splice(0)) each();
  };
  try {
    if (process.platform === 'linux' && !(await flock(directory, descriptor, mode)))
      releases.unshift(await bindAbstractSocket(directory, descriptor));
    return { release };
  } catch (error) {
    release();
    throw error;
  }
}

function openLocked(directory: string, mode: LockMode): number {
  try {
    return openSync(directory, constants.O_RDONLY | constants.O_NONBLOCK | OPEN_FLAGS[mode]);
  } catch (error) {
    if (codeOf(error) === 'ENOTSUP') return openSync(directory, 'r');
    throw codeOf(error) === 'EAGAIN' ? inUse(directory) : error;
  }
}

/** Returns false if the program is not installed, or the file system has no such locks. */
async function flock(directory: string, descriptor: number, mode: LockMode): Promise<boolean> {
  let complaint = '';
  let exitCode: unknown;
  try {
    const child = spawn('flock', [mode === 'shared' ? '-s' : '-x', '-n', '3'], {
      env: { PATH: FLOCK_PATH },
      stdio: ['ignore', 'ignore', 'pipe', descriptor],
    });
    child.stderr?.on('data', (chunk: Buffer) => (complaint += chunk.toString()));
    [exitCode] = await once(child, 'close');
  } catch (error) {
    if (['ENOENT', 'EACCES', 'EPERM'].includes(codeOf(error))) return false;
    throw new StoreError('away', `cannot start flock to lock the directory: ${messageOf(error)}`);
  }
  if (exitCode === null) throw new StoreError('away', 'flock was killed while it locked the directory');
  // BusyBox has this exit code for its errors too, but is silent only about a conflict.
  if (exitCode === 1 && complaint === '') throw inUse(directory);
  return exitCode === 0;
}

/**
 * The substitute for flock(2), as in a distroless image. It has the same properties, but only within one network
 * namespace, and is never shared. While `descriptor` is open, no other directory can get the inode that the name is made of.
 */
async function bindAbstractSocket(directory: string, descriptor: number): Promise<() => void> {
  const { dev, ino } = fstatSync(descriptor, { bigint: true });
  const path = `\0kvd-directory-${dev}-${ino}`.padEnd(SOCKET_NAME_BYTES, '.');
  const server = createServer((socket) => socket.destroy()).unref();
  try {
    // Without `exclusive`, workers of node:cluster would share the socket.
    await once(server.listen({ path, exclusive: true }), 'listening');
  } catch (error) {
    throw codeOf(error) === 'EADDRINUSE' ? inUse(directory) : error;
  }
  server.on('error', () => undefined);
  return () => void server.close();
}

function inUse(directory: string): DirectoryError {
  return new DirectoryError(
    'locked',
    `${directory} is in use by another process, or already open in this one`,
  );
}

function codeOf(error: unknown): string {
  return (error as NodeJS.ErrnoException).code ?? '';
}
