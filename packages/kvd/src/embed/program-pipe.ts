/**
 * Lets the program of a replica connect to it, and nobody else: by a Unix socket in a folder that only this user can
 * enter. There may be any number of connections.
 */
import { mkdirSync, rmSync, utimes } from 'node:fs';
import { createServer, type Server } from 'node:http';
import { tmpdir } from 'node:os';
import { listen, messageOf } from '../basics.js';
import type { UpgradeHandler } from '../http/http-server.js';
import path from 'node:path';

/** macOS has room for 103 bytes in the address of a socket, and Linux for 107. */
const PATH_BYTES_MAX = 100;
/**
 * How often the folder is touched. Programs that clean up temporary folders spare those that were changed
 * recently.
 */
const TOUCH_MS = 6 * 3_600_000;

export class ProgramPipe {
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
   * `incarnation` names the folder, so that the next start removes what a killed process has left. It is in one of
   * `folders`, the first with room for it.
   */
  static async open(
    incarnation: string,
    onClient: UpgradeHandler,
    folders: readonly string[],
  ): Promise<ProgramPipe> {
    const server = createServer((_request, response) => response.writeHead(404).end());
    server.on('upgrade', onClient);
    const reasons: string[] = [];
    for (const parent of [tmpdir(), '/tmp', ...folders]) {
      const folder = path.resolve(parent, `.kvd-${incarnation.slice(0, 16)}`);
      const pipe = path.join(folder, 'pipe');
      try {
        if (Buffer.byteLength(pipe) > PATH_BYTES_MAX) throw new Error(`${pipe} is too long for a socket`);
        rmSync(folder, { recursive: true, force: true });
        // This fails if another program made the folder first. So the folder is ours.
        mkdirSync(folder, { mode: 0o700 });
        await listen(server, { path: pipe });
        return new ProgramPipe(server, pipe, folder);
      } catch (error) {
        reasons.push(messageOf(error));
      }
    }
    throw new Error(`there is no place for the pipe to the program: ${reasons.join('; ')}`);
  }

  /** Takes no more connections. Those that are open stay. Only the first call counts: the next start uses the folder. */
  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    clearInterval(this.#toucher);
    this.#server.close();
    rmSync(this.#folder, { recursive: true, force: true });
  }
}
