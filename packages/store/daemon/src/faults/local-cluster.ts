/**
 * Lets the web console kill, start, pause, wipe and partition the replicas of a local development cluster: one that
 * `kvctl cluster` started on this machine, and that this replica belongs to. The routes at /v1/local pass their
 * commands here. A separate kvctl process, started on demand, executes them.
 */
import { type ChildProcessByStdio, spawn } from 'node:child_process';
import type { Readable, Writable } from 'node:stream';
import { fileURLToPath } from 'node:url';
import { forEachLine, KvdError } from '@kvd/store-protocol';
import type { Clock, Timer } from '@kvd/host';
import type { Fields } from '../logging/fields.js';

const KVCTL = fileURLToPath(new URL('../../../../../bin/kvctl', import.meta.url));
/** The idle time after which the kvctl process exits. */
const IDLE_MS = 60_000;

export class LocalCluster {
  readonly #directory: string;
  readonly #clock: Clock;
  #control: ControlProcess | null = null;
  #idleTimer: Timer | null = null;

  constructor(directory: string, clock: Clock) {
    this.#directory = directory;
    this.#clock = clock;
  }

  /**
   * Sends a command to kvctl, which completes it even if this replica exits in the meantime.
   *
   * @throws KvdError if kvctl rejects the command or cannot be run
   */
  request(command: Fields): Promise<Fields> {
    this.#idleTimer?.cancel();
    this.#idleTimer = this.#clock.after(IDLE_MS, () => this.close());
    // Start a kvctl process if there is none, or if it has exited.
    if (this.#control?.hasExited !== false) this.#control = new ControlProcess(this.#directory);
    return this.#control.request(command);
  }

  /** Spawns a separate `kvctl ARGS…` with JSON output, for example to run a failure test. */
  run(...args: readonly string[]): ChildProcessByStdio<null, Readable, Readable> {
    return spawn(process.execPath, [KVCTL, '-o', 'json', ...args], { stdio: ['ignore', 'pipe', 'pipe'] });
  }

  close(): void {
    this.#idleTimer?.cancel();
    this.#control?.close();
    this.#control = null;
  }
}

/** A `kvctl cluster control` process, which reads requests and writes responses as JSON lines. */
class ControlProcess {
  hasExited = false;
  readonly #child: ChildProcessByStdio<Writable, Readable, null>;
  readonly #pending = new Map<number, { resolve(response: Fields): void; reject(error: KvdError): void }>();
  #requests = 0;

  constructor(directory: string) {
    const args = [KVCTL, 'cluster', 'control', '--dir', directory];
    // kvctl may have to outlive this process, even when a signal ends the whole process group.
    this.#child = spawn(process.execPath, args, { detached: true, stdio: ['pipe', 'pipe', 'inherit'] });
    this.#child.on('error', () => this.#onExit());
    this.#child.on('close', () => this.#onExit());
    this.#child.stdin.on('error', () => undefined);
    forEachLine(this.#child.stdout, (line) => this.#onResponse(line));
  }

  request(command: Fields): Promise<Fields> {
    this.#requests += 1;
    const id = this.#requests;
    this.#child.stdin.write(`${JSON.stringify({ ...command, id })}\n`);
    return new Promise((resolve, reject) => void this.#pending.set(id, { resolve, reject }));
  }

  /** Makes kvctl exit once it has finished the pending commands. */
  close(): void {
    this.#child.stdin.end();
    this.#child.unref();
  }

  #onResponse(line: string): void {
    // `refused`: kvctl rejected the command as invalid. `failed`: kvctl could not carry it out.
    const { id, refused, failed, ...response } = JSON.parse(line) as Fields;
    const pending = this.#pending.get(Number(id));
    this.#pending.delete(Number(id));
    if (typeof refused === 'string') pending?.reject(new KvdError('KVD_BAD_REQUEST', refused));
    else if (typeof failed === 'string') pending?.reject(new KvdError('KVD_UNAVAILABLE', failed));
    else pending?.resolve(response);
  }

  #onExit(): void {
    this.hasExited = true;
    const error = new KvdError('KVD_UNAVAILABLE', 'kvctl exited; see the log of this replica');
    for (const pending of this.#pending.values()) pending.reject(error);
    this.#pending.clear();
  }
}
