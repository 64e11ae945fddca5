/**
 * Elects the process that runs a shared replica. Each host program starts a candidate. The one that gets the lock in
 * the data directory runs the replica and publishes its control socket there; the others point their hosts to it.
 */
import { existsSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { lstat } from 'node:fs/promises';
import { connect } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { makeDirectory, SHARED_DIRECTORY } from '@kvd/data-directory';
import { messageOf } from '@kvd/store-protocol';
import { asStoreError, LevelStore } from '@kvd/storage';
import { StartError } from '@kvd/host';
import { STOP_DEADLINE_MS } from '../process/process-setup.js';
import path from 'node:path';

const POLL_MS = 50;
const LOCK_OPTIONS = { createIfMissing: true, writeBufferBytes: 65_536, cacheBytes: 0, compression: false };
/** A replica that is stopping has closed its socket, but still holds the lock. */
const UNREACHABLE_MS_MAX = STOP_DEADLINE_MS + 5_000;

/** What a running replica tells the other candidates. */
export interface Publication {
  readonly id: number;
  readonly socket: string;
  readonly fingerprint: string;
}

export class SharedDirectory {
  readonly #directory: string;
  /** The file lock of an empty LevelDB, which the operating system releases however the process exits. */
  #lock: LevelStore | null = null;
  #isCreated = false;

  constructor(directory: string) {
    this.#directory = directory;
  }

  /**
   * Returns the running replica, or null if this process is to run it. Waits while another process is starting or
   * stopping the replica.
   * @throws StartError if the directory is unusable, or its replica cannot be reached
   */
  async elect(): Promise<Publication | null> {
    let unreachableSinceMs = performance.now();
    for (;;) {
      this.#lock ??= await this.#tryLock();
      if (this.#lock !== null) {
        rmSync(this.#path('socket.json'), { force: true });
        return null;
      }
      const published = this.#published();
      if (published === null) unreachableSinceMs = performance.now();
      else if (await isReachable(published.socket)) return published;
      else if (performance.now() - unreachableSinceMs > UNREACHABLE_MS_MAX)
        throw new StartError(
          'directory',
          `the shared replica of ${this.#directory} is running, but its socket ${published.socket} cannot be reached. ` +
            'Its processes must run as the same user, and see the same temporary directory. If that was cleaned, restart them all',
        );
      await sleep(POLL_MS);
    }
  }

  publish(publication: Publication): void {
    writeFileSync(
      this.#path('socket.json'),
      JSON.stringify({ ...publication, directory: realpathSync(this.#directory) }),
    );
  }

  /** Leaves nothing behind in a directory that the replica has refused. */
  removeIfCreated(): void {
    if (this.#lock !== null && this.#isCreated) rmSync(this.#path(''), { recursive: true, force: true });
  }

  async #tryLock(): Promise<LevelStore | null> {
    try {
      makeDirectory(this.#directory);
      this.#isCreated ||= !existsSync(this.#path(''));
      makeDirectory(this.#path(''));
      return await LevelStore.open(this.#path('lock'), LOCK_OPTIONS);
    } catch (error) {
      if (asStoreError(error).kind === 'locked') return null;
      throw new StartError('directory', `cannot lock ${this.#path('lock')}: ${messageOf(error)}`);
    }
  }

  #published(): Publication | null {
    try {
      const text = readFileSync(this.#path('socket.json'), 'utf8');
      const published = JSON.parse(text) as Publication & { readonly directory: string };
      // A copy of the directory must not lead to the original's replica.
      return published.directory === realpathSync(this.#directory) ? published : null;
    } catch {
      // It has not been written yet, or not completely.
      return null;
    }
  }

  #path(name: string): string {
    return path.join(this.#directory, SHARED_DIRECTORY, name);
  }
}

async function isReachable(socketPath: string): Promise<boolean> {
  // Another user may have created the socket's directory after it was removed.
  const directory = await lstat(path.dirname(socketPath)).catch(() => undefined);
  if (directory === undefined || directory.uid !== process.geteuid?.()) return false;
  return new Promise((resolve) => {
    const socket = connect(socketPath, () => {
      socket.destroy();
      resolve(true);
    });
    socket.on('error', () => resolve(false));
  });
}
