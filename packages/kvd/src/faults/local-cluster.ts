/**
 * Controls the local development cluster, managed by `kvctl cluster`, that this replica belongs to: its processes can
 * be killed, started, paused, wiped and partitioned. kvctl does the work, in a separate process that is started on
 * demand.
 */
import { type ChildProcessByStdio, spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import type { Readable, Writable } from 'node:stream';
import { fileURLToPath } from 'node:url';
import { KvdError } from '@kvd/protocol';
import type { Fields } from '../log/fields.js';
import type { Clock, Timer } from '../time/clock.js';

const KVCTL = fileURLToPath(new URL('../../../../bin/kvctl', import.meta.url));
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
    if (this.#control?.hasExited !== false) this.#control = new ControlProcess(this.#directory);
    return this.#control.request(command);
  }

  /** Runs another command of kvctl. */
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
    createInterface(this.#child.stdout).on('line', (line) => this.#onResponse(line));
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
