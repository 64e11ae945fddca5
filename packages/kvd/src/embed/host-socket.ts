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
  readonly #folder: string;
  readonly #toucher: NodeJS.Timeout;
  #isClosed = false;

  private constructor(server: Server, pipe: string, folder: string) {
    this.#server = server;
    this.path = pipe;
    this.#folder = folder;
    this.#toucher = setInterval(() => {
      const now = new Date();
      for (const each of [folder, pipe]) utimes(each, now, now, () => undefined);
    }, TOUCH_MS);
    this.#toucher.unref();
  }

  /**
   * The socket directory is named after `incarnation`, so that the next start removes what a killed process left
   * behind. It is created in the first usable parent: a temporary directory, or else one of `folders`.
   */
  static async open(
    incarnation: string,
    onClient: UpgradeHandler,
    folders: readonly string[],
  ): Promise<HostSocket> {
    const server = createServer((_request, response) => response.writeHead(404).end());
    server.on('upgrade', onClient);
    const reasons: string[] = [];
    for (const parent of [tmpdir(), '/tmp', ...folders]) {
      const folder = path.resolve(parent, `.kvd-${incarnation.slice(0, 16)}`);
      const pipe = path.join(folder, 'pipe');
      try {
        if (Buffer.byteLength(pipe) > PATH_BYTES_MAX)
          throw new Error(`${pipe} is too long for a socket path`);
        rmSync(folder, { recursive: true, force: true });
        // This fails if another process created the directory first, so success means that we own it.
        mkdirSync(folder, { mode: 0o700 });
        await listen(server, { path: pipe });
        return new HostSocket(server, pipe, folder);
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
    clearInterval(this.#toucher);
    this.#server.close();
    rmSync(this.#folder, { recursive: true, force: true });
  }
}
