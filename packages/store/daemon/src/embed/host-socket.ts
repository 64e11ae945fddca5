/**
 * An application (the host program) can embed a replica, which then runs as its child process. This file is the Unix
 * socket on which that replica accepts the host's client connections, any number of them. The socket's directory is
 * accessible only to the current user, which keeps other users out.
 */
import { createHash } from 'node:crypto';
import { mkdirSync, realpathSync, rmSync, utimes } from 'node:fs';
import { createServer, type Server } from 'node:http';
import { tmpdir } from 'node:os';
import { messageOf } from '@kvd/store-protocol';
import { listen } from '@kvd/host';
import type { UpgradeHandler } from '../http/http-server.js';
import path from 'node:path';

/** A socket path is limited to 103 bytes on macOS and 107 on Linux. */
const PATH_BYTES_MAX = 100;
/** How often the directory is touched. Cleaners of temporary directories skip recently modified ones. */
const TOUCH_MS = 6 * 3_600_000;

export class HostSocket {
  readonly #server: Server;
  readonly path: string;
  readonly #directory: string;
  readonly #touchTimer: NodeJS.Timeout;
  #isClosed = false;

  private constructor(server: Server, socketPath: string, directory: string) {
    this.#server = server;
    this.path = socketPath;
    this.#directory = directory;
    this.#touchTimer = setInterval(() => {
      const now = new Date();
      for (const each of [directory, socketPath]) utimes(each, now, now, () => undefined);
    }, TOUCH_MS);
    this.#touchTimer.unref();
  }

  /**
   * Creates the socket's directory in the first usable parent: a temporary directory, or else the data directory. Its name
   * is the same after a restart, which removes what a killed process left behind. It depends on the path of the data
   * directory, because a copy of that has the same `incarnation`, and must not take over the original's clients.
   * @param onClient receives each WebSocket upgrade request
   */
  static async open(
    incarnation: string,
    onClient: UpgradeHandler,
    dataDirectory: string,
  ): Promise<HostSocket> {
    const server = createServer((_request, response) => response.writeHead(404).end());
    server.on('upgrade', onClient);
    const name = createHash('sha256').update(incarnation).update(realpathSync(dataDirectory)).digest('hex');
    const reasons: string[] = [];
    for (const parent of [tmpdir(), '/tmp', dataDirectory]) {
      const directory = path.resolve(parent, `.kvd-${name.slice(0, 16)}`);
      const socketPath = path.join(directory, 'pipe');
      try {
        if (Buffer.byteLength(socketPath) > PATH_BYTES_MAX)
          throw new Error(`${socketPath} is too long for a socket path`);
        rmSync(directory, { recursive: true, force: true });
        // This fails if another process created the directory first, so success means that we own it.
        mkdirSync(directory, { mode: 0o700 });
        await listen(server, { path: socketPath });
        return new HostSocket(server, socketPath, directory);
      } catch (error) {
        reasons.push(messageOf(error));
      }
    }
    throw new Error(`cannot create the socket for the host program: ${reasons.join('; ')}`);
  }

  /** Where a shared replica puts its control socket. It is no longer than `path`. */
  get controlPath(): string {
    return path.join(this.#directory, 'host');
  }

  /**
   * Stops accepting connections; open ones stay open. Only the first call has an effect, because the next process
   * reuses the directory.
   */
  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    clearInterval(this.#touchTimer);
    this.#server.close();
    rmSync(this.#directory, { recursive: true, force: true });
  }
}
