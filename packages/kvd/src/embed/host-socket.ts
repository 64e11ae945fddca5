/**
 * The Unix socket through which the host program connects to its embedded replica. It is in a directory that only the
 * current user can access, which keeps others out. There may be any number of connections.
 */
import { mkdirSync, rmSync, utimes } from 'node:fs';
import { createServer, type Server } from 'node:http';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { UpgradeHandler } from '../http/http-server.js';
import { messageOf } from '../log/error-message.js';
import { listen } from '../network/listen.js';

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
   * The socket directory is named after `incarnation`, so that the next start removes what a killed process left
   * behind. It is created in the first usable parent: a temporary directory, or else one of `fallbackParents`.
   */
  static async open(
    incarnation: string,
    onClient: UpgradeHandler,
    fallbackParents: readonly string[],
  ): Promise<HostSocket> {
    const server = createServer((_request, response) => response.writeHead(404).end());
    server.on('upgrade', onClient);
    const reasons: string[] = [];
    for (const parent of [tmpdir(), '/tmp', ...fallbackParents]) {
      const directory = path.resolve(parent, `.kvd-${incarnation.slice(0, 16)}`);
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
