/**
 * startReplica() and the `Replica` handle that it returns. They let an application (the "host program") embed a kvd
 * replica. The replica runs in a child process, which the handle restarts after a crash. Clients from
 * `replica.connect()` reach the child through a Unix socket.
 */
import path from 'node:path';
import { type CloseOptions, type ConnectOptions, connectByPipe, type KvdClient } from '@kvd/client';
import type { EmbeddedOptions } from '@kvd/daemon';
import {
  checkNoOptions,
  closeTimeoutOf,
  KvdError,
  fsErrorReason,
  TIMEOUT_MS_MAX,
  unsupportedPlatformReason,
} from '@kvd/store-protocol';
import { clearTimeout, performance, requireRealTimers, setTimeout } from '@kvd/socket';
import { LogOutput } from './log-output.js';
import type { ReplicaOptions } from './options.js';
import { ReplicaProcess } from './replica-process.js';
import type { ReadyMessage, ReplicaRun } from './replica-run.js';
import type { ReplicaReport } from './report.js';
import { SharedReplica } from './shared-replica.js';

/** After more crashes than this within CRASH_WINDOW_MS, restarting evidently does not help, and is given up. */
const CRASHES_MAX = 5;
const CRASH_WINDOW_MS = 60_000;

type StartRun = (options: EmbeddedOptions) => ReplicaRun;

/** Options of replica.connect(): those of connect(), except the ones that locate the cluster. */
export type ProgramClientOptions = Omit<ConnectOptions, 'endpoints' | 'tls'>;

/**
 * Starts an embedded replica. Resolves once it accepts requests; a majority need not be available yet. The replica
 * keeps the program running until it is stopped. It exits when the program does, however the program ends. With
 * `shared`, it exits with the last program that uses it.
 *
 * **Startup time.** The call has no timeout, and can take longer than usual for these reasons:
 *
 * - The replica verifies all of its data at every start, so the time grows with the size of the data directory.
 * - If another process has locked the directory, the replica waits up to 6 s, because the previous instance may still
 *   be shutting down.
 * - If a new replica cannot reach the cluster in `join`, it keeps trying, because that cluster may be starting too.
 * - If the disk does not respond, the replica waits, because a network volume may be attached late.
 *
 * The last two waits have no time limit. For each, your process emits one `KvdWarning` with the reason.
 *
 * **Environment.** The replica's process inherits your environment, except for what is meant for your program: the
 * `KVD_*` variables, and the preloads (`--require`, `--import`, loaders) and debugger options in `NODE_OPTIONS`. The
 * hooks of Yarn's Plug'n'Play are kept. To give the replica options of Node.js, set `KVD_NODE_OPTIONS`. The replicas of
 * `kvctl cluster up` follow the same rules, except that they inherit all `KVD_*` variables other than `KVD_TLS_*`.
 *
 * @throws KvdError KVD_BAD_REQUEST: an option is unknown or invalid, or the platform is Windows. KVD_STORAGE: the data
 *   directory is in use or unusable. KVD_UNAVAILABLE: the port is in use, or the replica was removed from its cluster.
 */
export async function startReplica(options: ReplicaOptions): Promise<Replica> {
  const unsupported = unsupportedPlatformReason(process.platform);
  if (unsupported !== null) throw new KvdError('KVD_BAD_REQUEST', unsupported);
  if (typeof options !== 'object' || options === null)
    throw new KvdError(
      'KVD_BAD_REQUEST',
      'startReplica() requires an options object with { data }, the path of the data directory',
    );
  requireRealTimers();
  const { log: target, shared = false, ...kvdOptions } = options;
  if (typeof shared !== 'boolean') throw new KvdError('KVD_BAD_REQUEST', 'shared must be true or false');
  if (shared && typeof target === 'function')
    throw new KvdError(
      'KVD_BAD_REQUEST',
      'with shared, log must be the path of a file, because the replica may outlive this process',
    );
  const hostOptions = cloneOptions(kvdOptions);
  const log = openLog(target);
  try {
    const cwd = process.cwd();
    refuseBuildOutput(hostOptions, cwd);
    const start: StartRun = (each) =>
      shared ? new SharedReplica(each, cwd, log) : new ReplicaProcess(each, cwd, log);
    const firstProcess = start(hostOptions);
    return new RunningReplica(hostOptions, start, log, firstProcess, await firstProcess.ready);
  } catch (error) {
    log.close();
    throw error;
  }
}

/** A standalone server of Next.js changes into its build output, so that is where a relative path leads. */
function refuseBuildOutput({ data, ephemeral }: EmbeddedOptions, cwd: string): void {
  if (typeof data !== 'string' || ephemeral === true) return;
  const directory = path.resolve(cwd, data);
  if (!directory.split(path.sep).includes('.next')) return;
  throw new KvdError(
    'KVD_BAD_REQUEST',
    `the data directory ${directory} is inside .next, which the next build deletes: move it, and pass its absolute path`,
  );
}

/** The child process receives a copy of the options, so they cannot contain functions or other uncloneable values. */
function cloneOptions(options: EmbeddedOptions): EmbeddedOptions {
  try {
    return structuredClone(options);
  } catch (error) {
    throw new KvdError('KVD_BAD_REQUEST', `startReplica(): ${fsErrorReason(error)}`);
  }
}

function openLog(target: ReplicaOptions['log']): LogOutput {
  const isTarget = target === undefined || typeof target === 'string' || typeof target === 'function';
  if (!isTarget) throw new KvdError('KVD_BAD_REQUEST', 'log must be the path of a file, or a function');
  try {
    return new LogOutput(target);
  } catch (error) {
    throw new KvdError('KVD_BAD_REQUEST', `log: ${fsErrorReason(error)}`);
  }
}

/**
 * An embedded replica, as startReplica() returns it. It runs in a child process, which is restarted after a crash. With
 * `await using`, it is stopped at the end of the block.
 */
export interface Replica extends AsyncDisposable {
  /** The replica's id in its cluster. */
  readonly id: number;
  /** The advertised HOST:PORT, or null if the replica has no port. */
  readonly address: string | null;
  /** The id of the process that currently runs the replica. */
  readonly pid: number;
  /**
   * Aborts when the replica has exited and will not be restarted: its disk has failed, it was removed from the cluster,
   * or it has crashed more than five times within a minute. The abort reason is the KvdError.
   */
  readonly signal: AbortSignal;
  /** Returns a client whose requests go through this replica. Close it when it is no longer needed. */
  connect(options?: ProgramClientOptions): Promise<KvdClient>;
  /** Reads the replica's role, its readiness, and its view of the cluster. */
  status(): Promise<ReplicaReport>;
  /**
   * Closes the replica's clients, transfers leadership and shuts the replica down. After `timeoutMs` (default: 10 s)
   * its process is killed, which loses no acknowledged write. A shared replica keeps running while other programs use it.
   */
  stop(options?: CloseOptions): Promise<void>;
}

class RunningReplica implements Replica {
  readonly id: number;
  readonly #options: EmbeddedOptions;
  readonly #start: StartRun;
  readonly #log: LogOutput;
  readonly #failure = new AbortController();
  /** The clients of this replica, held weakly so that closed, unreferenced ones can be garbage collected. */
  #clients: readonly WeakRef<KvdClient>[] = [];
  #process: ReplicaRun;
  /** A shared replica may have another address after a restart. */
  #ready: ReadyMessage;
  #crashTimesMs: number[] = [];
  #stopping: Promise<void> | null = null;

  constructor(
    hostOptions: EmbeddedOptions,
    start: StartRun,
    log: LogOutput,
    firstProcess: ReplicaRun,
    ready: ReadyMessage,
  ) {
    this.id = ready.id;
    this.#options = withBoundPort(hostOptions, ready.address);
    this.#start = start;
    this.#log = log;
    this.#process = firstProcess;
    this.#ready = ready;
    void this.#supervise();
  }

  get address(): string | null {
    return this.#ready.address;
  }

  get pid(): number {
    return this.#process.pid;
  }

  get signal(): AbortSignal {
    return this.#failure.signal;
  }

  async connect(options: ProgramClientOptions = {}): Promise<KvdClient> {
    // The path is passed as a function, so that the client finds the current socket after a restart.
    const client = await this.#withProcess(() => connectByPipe(options, () => this.#ready.pipe));
    this.#clients = [...this.#clients.filter((each) => each.deref()), new WeakRef(client)];
    // The replica may have ended, and closed its other clients, while this client was connecting.
    if (this.#hasEnded) await client.close();
    return client;
  }

  async status(): Promise<ReplicaReport> {
    // status() takes no options. Reject any that a JavaScript caller passes.
    checkNoOptions('status', arguments[0]);
    return (await this.#withProcess((child) => child.status())) as ReplicaReport;
  }

  async stop(options: CloseOptions = {}): Promise<void> {
    const timeoutMs = closeTimeoutOf('stop', options);
    this.#stopping ??= this.#stop();
    const timer = setTimeout(() => this.#kill(), Math.min(timeoutMs, TIMEOUT_MS_MAX));
    try {
      await this.#stopping;
    } finally {
      clearTimeout(timer);
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  get #hasEnded(): boolean {
    return this.#stopping !== null || this.signal.aborted;
  }

  /** Runs an operation on the current process. Waits during a restart, and retries if the process exits meanwhile. */
  async #withProcess<T>(operation: (child: ReplicaRun) => Promise<T>): Promise<T> {
    for (;;) {
      if (this.signal.aborted) throw this.signal.reason;
      if (this.#stopping !== null) throw new KvdError('KVD_CLOSED', 'the replica was stopped');
      const child = this.#process;
      try {
        await child.ready;
        return await operation(child);
      } catch (error) {
        // If the process was replaced, retry on the new one. If the replica has ended, the next iteration throws.
        if (child === this.#process && !this.#hasEnded) throw error;
      }
    }
  }

  async #stop(): Promise<void> {
    await this.#closeClients();
    if (this.signal.aborted) return;
    await this.#process.stop();
    this.#log.close();
  }

  #kill(): void {
    this.#process.kill();
    void this.#closeClients({ timeoutMs: 0 });
  }

  async #closeClients(options?: CloseOptions): Promise<void> {
    await Promise.all(this.#clients.map(async (client) => client.deref()?.close(options)));
  }

  /**
   * Restarts the replica after a crash.
   *
   * Why safe: this is equivalent to a reboot of its machine. Everything it acknowledged is on its disk, and clients
   *   retry requests that got no response.
   */
  async #supervise(): Promise<void> {
    for (;;) {
      const { error, isCrash } = await this.#process.exited;
      if (this.#stopping !== null) return;
      const nowMs = performance.now();
      this.#crashTimesMs = [...this.#crashTimesMs.filter((ms) => nowMs - ms < CRASH_WINDOW_MS), nowMs];
      if (!isCrash || this.#crashTimesMs.length > CRASHES_MAX) return this.#failPermanently(error);
      try {
        this.#process = this.#start(this.#options);
      } catch (reason) {
        return this.#failPermanently(reason as KvdError);
      }
      // If the process exits before it is ready, the next iteration handles that.
      await this.#process.ready.then((ready) => (this.#ready = ready)).catch(() => undefined);
    }
  }

  #failPermanently(error: KvdError): void {
    this.#failure.abort(error);
    this.#log.close();
    void this.#closeClients();
  }
}

/** Replaces port 0 with the port that the first process bound, so that a restarted process uses the same one. */
function withBoundPort(hostOptions: EmbeddedOptions, address: string | null): EmbeddedOptions {
  const port = /:\d+$/.exec(address ?? '')?.[0] ?? ':0';
  const addressOptions = ['listen', 'advertise'].flatMap((name) => {
    const value = hostOptions[name];
    return typeof value === 'string' ? [[name, value.replace(/:0$/, port)]] : [];
  });
  return { ...hostOptions, ...Object.fromEntries(addressOptions) };
}
