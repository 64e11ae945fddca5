/** One kvd process of a test cluster. It exits with the test process, however that ends. */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { hasExited, killAndWait, replicaEnvironment } from '@kvd/processes';
import type { ManualClockRequest, ManualClockResponse } from '@kvd/store-protocol';

const PROGRAM = fileURLToPath(new URL('../../../../bin/kvd', import.meta.url));
const MANUAL_CLOCK_PROGRAM = fileURLToPath(new URL('../../../../bin/kvd-manual-clock', import.meta.url));
/** What kvd exits with when its port is taken. */
export const EXIT_PORT_IN_USE = 5;
const LOG_BYTES = 4_096;

interface SentRequest {
  readonly request: ManualClockRequest;
  readonly resolve: (response: ManualClockResponse) => void;
}

export class ReplicaProcess {
  #child: ChildProcessWithoutNullStreams | null = null;
  #log = '';
  #isListening = false;
  #isPaused = false;
  /** The latest request to the manual clock. A new process receives it first, and so learns the time. */
  #latest: SentRequest | null = null;
  #onUnresponsive = (): void => undefined;

  constructor(
    readonly id: number,
    readonly port: number,
    private readonly flags: readonly string[],
    private readonly hasManualClock: boolean,
  ) {}

  get isRunning(): boolean {
    return this.#child !== null && !hasExited(this.#child);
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
    const program = this.hasManualClock ? [MANUAL_CLOCK_PROGRAM] : [PROGRAM, '--ephemeral'];
    const args = [...program, '--id', String(this.id), '--log-level', 'warn', ...this.flags];
    const child = spawn(process.execPath, args, {
      env: replicaEnvironment(),
      stdio: this.hasManualClock ? ['pipe', 'pipe', 'pipe', 'ipc'] : 'pipe',
    }) as ChildProcessWithoutNullStreams;
    this.#isPaused = false;
    this.#child = child;
    this.#isListening = false;
    // A replica prints only one line to stdout, which says that it is ready.
    child.stdout.on('data', () => {
      this.#isListening = true;
    });
    child.stderr.on('data', (text: Buffer) => {
      this.#log = (this.#log + text.toString()).slice(-LOG_BYTES);
    });
    child.on('message', (response: ManualClockResponse) => {
      if (this.#latest?.request.id === response.id) this.#latest.resolve(response);
    });
    child.once('exit', () => this.#onUnresponsive());
    if (this.#latest !== null) this.#send(this.#latest.request);
    // The child process must not keep the test runner alive.
    child.unref();
    child.channel?.unref?.();
    // The pipes are sockets in Node.js. In Bun, not all of them have unref().
    for (const stream of [child.stdin, child.stdout, child.stderr]) (stream as { unref?(): void }).unref?.();
  }

  /** Sends a request to the replica's manual clock, in place of any earlier one. It may never be answered. */
  request(request: ManualClockRequest): Promise<ManualClockResponse> {
    return new Promise((resolve) => {
      this.#latest = { request, resolve };
      this.#send(request);
    });
  }

  /** Resolves when the process is paused or has exited. Only the promise of the latest call does. */
  whenUnresponsive(): Promise<void> {
    if (!this.isRunning || this.#isPaused) return Promise.resolve();
    return new Promise((resolve) => (this.#onUnresponsive = resolve));
  }

  #send(request: ManualClockRequest): void {
    // A send fails only if the process has exited.
    if (this.#child?.connected) this.#child.send(request, () => undefined);
  }

  signal(name: 'SIGSTOP' | 'SIGCONT'): void {
    if (!this.isRunning) throw new Error(`replica ${this.id} is not running`);
    this.#child?.kill(name);
    this.#isPaused = name === 'SIGSTOP';
    if (this.#isPaused) this.#onUnresponsive();
  }

  async kill(): Promise<void> {
    if (this.#child === null || !this.isRunning) return;
    this.#child.ref();
    await killAndWait(this.#child);
  }
}
