/** One kvd process of a test cluster. It exits with the test process, however that ends. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';

const PROGRAM = fileURLToPath(new URL('../../../bin/kvd', import.meta.url));
/** What kvd exits with when its port is taken. */
export const EXIT_PORT_IN_USE = 5;
const LOG_BYTES = 4_096;

export class ReplicaProcess {
  #child: ChildProcess | null = null;
  #log = '';
  #isListening = false;

  constructor(
    readonly id: number,
    readonly port: number,
    private readonly flags: readonly string[],
  ) {}

  get isRunning(): boolean {
    return this.#child !== null && this.#child.exitCode === null && this.#child.signalCode === null;
  }

  /** False until the replica accepts connections. Polling it earlier would slow down its startup. */
  get isListening(): boolean {
    return this.#isListening;
  }

  get exitCode(): number | null {
    return this.#child?.exitCode ?? null;
  }

  /** The last LOG_BYTES characters that the process has written to stderr. */
  get log(): string {
    return this.#log;
  }

  start(): void {
    if (this.isRunning) throw new Error(`replica ${this.id} is already running`);
    const args = [PROGRAM, '--id', String(this.id), '--ephemeral', '--log-level', 'warn', ...this.flags];
    const child = spawn(process.execPath, args, { stdio: 'pipe' });
    this.#child = child;
    this.#isListening = false;
    // A replica prints only one line to stdout, which says that it is ready.
    child.stdout.on('data', () => {
      this.#isListening = true;
    });
    child.stderr.on('data', (text: Buffer) => {
      this.#log = (this.#log + text.toString()).slice(-LOG_BYTES);
    });
    // The child process must not keep the test runner alive.
    child.unref();
    // The pipes are sockets in Node.js. In Bun, not all of them have unref().
    for (const stream of [child.stdin, child.stdout, child.stderr]) (stream as { unref?(): void }).unref?.();
  }

  signal(name: 'SIGSTOP' | 'SIGCONT'): void {
    if (!this.isRunning) throw new Error(`replica ${this.id} is not running`);
    this.#child?.kill(name);
  }

  async kill(name: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    const child = this.#child;
    if (child === null || !this.isRunning) return;
    const exited = once(child, 'exit');
    child.ref();
    child.kill(name);
    // A paused process receives SIGTERM only when it is resumed.
    if (name === 'SIGTERM') child.kill('SIGCONT');
    await exited;
  }
}
