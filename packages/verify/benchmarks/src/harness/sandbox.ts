/**
 * Owns the temporary directory, the child processes and the ports of a benchmark run. It kills the processes and
 * removes the directory whether the run finishes, fails or is interrupted. It provides no security isolation.
 */
import { type ChildProcess, execFile, fork } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { freePorts, killAndWait, spawnWithLog } from '@kvd/processes';

const LOG_FILE = 'output.log';
const LOG_TAIL_CHARS = 600;

export interface CommandLine {
  readonly command: string;
  readonly args: readonly string[];
  /** Further variables for a server. */
  readonly env?: Readonly<Record<string, string>>;
}

export class Sandbox {
  readonly root = mkdtempSync(path.join(tmpdir(), 'kvd-bench-'));
  isClosed = false;
  private readonly children = new Set<ChildProcess>();

  constructor() {
    // The exit event also fires after an uncaught error, when `close()` is never called.
    process.once('exit', this.killAndRemove);
  }

  /** Creates a directory below the root, and returns its path. */
  makeDirectory(name: string): string {
    const directory = path.join(this.root, name);
    mkdirSync(directory, { recursive: true });
    return directory;
  }

  remove(directory: string): void {
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
  }

  /**
   * Starts a server, with its output in a file in `directory`. It does not inherit our environment, so that variables
   * such as ETCD_… and KVD_… cannot change its settings.
   */
  spawnServer({ command, args, env: given }: CommandLine, directory: string): ChildProcess {
    const env = { PATH: process.env['PATH'], HOME: directory, ...given };
    const logFile = path.join(directory, LOG_FILE);
    return this.track(spawnWithLog(command, args, logFile, { cwd: directory, env }));
  }

  /** The last output of the server in `directory`. */
  logTail(directory: string): string {
    return readFileSync(path.join(directory, LOG_FILE), 'utf8').slice(-LOG_TAIL_CHARS);
  }

  /** Runs a module of this package in a child process with an IPC channel. */
  fork(module: URL, args: readonly string[]): ChildProcess {
    return this.track(
      fork(module, args, { stdio: ['ignore', 'ignore', 'inherit', 'ipc'], serialization: 'advanced' }),
    );
  }

  /** Runs a program to its end, and returns its stdout followed by its stderr. */
  run(command: string, args: readonly (string | number)[], timeoutMs = 60_000): Promise<string> {
    return new Promise((resolve, reject) => {
      const options = { timeout: timeoutMs, killSignal: 'SIGKILL', maxBuffer: 16 << 20 } as const;
      const child = execFile(command, args.map(String), options, (error, stdout, stderr) => {
        if (error) reject(new Error(`${path.basename(command)}: ${stderr.trim() || error.message}`));
        else resolve(stdout + stderr);
      });
      this.track(child);
    });
  }

  async freePort(): Promise<number> {
    const [port] = await freePorts(1);
    return port as number;
  }

  /** Kills all processes, and then removes the files that they wrote. */
  async close(): Promise<void> {
    this.isClosed = true;
    await Promise.all([...this.children].map((child) => killAndWait(child)));
    this.killAndRemove();
  }

  private track(child: ChildProcess): ChildProcess {
    this.children.add(child);
    // The run was interrupted, and the sandbox closed, just before this child started. Do not leave it running.
    if (this.isClosed) child.kill('SIGKILL');
    child.once('exit', () => this.children.delete(child));
    child.once('error', () => this.children.delete(child));
    return child;
  }

  private readonly killAndRemove = (): void => {
    process.off('exit', this.killAndRemove);
    this.isClosed = true;
    for (const child of this.children) child.kill('SIGKILL');
    this.remove(this.root);
  };
}
