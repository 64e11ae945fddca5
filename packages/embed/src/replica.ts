/** The replica as its program sees it. When its process crashes, it is started again. */
import { type CloseOptions, type ConnectOptions, connectByPipe, type KvdClient } from '@kvd/client';
import type { GivenOptions } from '@kvd/kvd';
import {
  checkNoOptions,
  closeTimeoutOf,
  KvdError,
  reasonOf,
  TIMEOUT_MS_MAX,
  whyNoReplicaOn,
} from '@kvd/protocol';
import { LogOutput } from './log-output.js';
import type { ReplicaOptions } from './options.js';
import { type Ready, ReplicaProcess } from './replica-process.js';
import type { ReplicaReport } from './report.js';

/** More crashes in this time have a cause that another start does not remove. */
const CRASHES_MAX = 5;
const CRASHES_MS = 60_000;

/** Options of replica.connect(): those of connect(), without what says where the cluster is. */
export type ProgramClientOptions = Omit<ConnectOptions, 'endpoints' | 'tls'>;

/**
 * Starts a replica for this program. Resolves once it takes requests; a majority need not be there yet. Stop it, or it
 * keeps the program running. It ends with the program, however that ends.
 *
 * @throws KvdError KVD_BAD_REQUEST: an option is unknown or not valid, or this is Windows. KVD_STORAGE: the directory is
 *   in use, or cannot be used. KVD_UNAVAILABLE: the port is taken, or the replica was removed from its cluster.
 */
export async function startReplica(options: ReplicaOptions): Promise<Replica> {
  const unsupported = whyNoReplicaOn(process.platform);
  if (unsupported !== null) throw new KvdError('KVD_BAD_REQUEST', unsupported);
  if (typeof options !== 'object' || options === null)
    throw new KvdError('KVD_BAD_REQUEST', 'startReplica() needs { data }, the directory of the data');
  const { log: target, ...others } = options;
  const given = copyOf(others);
  const log = openLog(target);
  try {
    const first = new ReplicaProcess(given, process.cwd(), log);
    return new RunningReplica(given, log, first, await first.ready);
  } catch (error) {
    log.close();
    throw error;
  }
}

/** The process gets a copy, which has no functions and the like. */
function copyOf(options: GivenOptions): GivenOptions {
  try {
    return structuredClone(options);
  } catch (error) {
    throw new KvdError('KVD_BAD_REQUEST', `startReplica(): ${reasonOf(error)}`);
  }
}

function openLog(target: ReplicaOptions['log']): LogOutput {
  const isTarget = target === undefined || typeof target === 'string' || typeof target === 'function';
  if (!isTarget) throw new KvdError('KVD_BAD_REQUEST', 'log must be the path of a file, or a function');
  try {
    return new LogOutput(target);
  } catch (error) {
    throw new KvdError('KVD_BAD_REQUEST', `log: ${reasonOf(error)}`);
  }
}

export interface Replica extends AsyncDisposable {
  readonly id: number;
  /** HOST:PORT where others reach it; null: it has no port. */
  readonly address: string | null;
  /** The process that it runs in now. */
  readonly pid: number;
  /** Fires when the replica has ended and is not started again, with the KvdError as its reason. */
  readonly signal: AbortSignal;
  /** A client whose requests go through this replica. Close it when it is no longer needed. */
  connect(options?: ProgramClientOptions): Promise<KvdClient>;
  status(): Promise<ReplicaReport>;
  /**
   * Closes its clients, hands over leadership and ends the replica. After `timeoutMs` its process is killed, which loses
   * nothing that was acknowledged. Without that option, it is killed after 10 s.
   */
  stop(options?: CloseOptions): Promise<void>;
}

class RunningReplica implements Replica {
  readonly id: number;
  readonly address: string | null;
  readonly #options: GivenOptions;
  readonly #cwd = process.cwd();
  readonly #log: LogOutput;
  readonly #failure = new AbortController();
  /** The clients of this replica. Those that were closed and forgotten drop out. */
  #clients: readonly WeakRef<KvdClient>[] = [];
  #process: ReplicaProcess;
  #pipe: string;
  #crashesMs: number[] = [];
  #stopping: Promise<void> | null = null;

  constructor(given: GivenOptions, log: LogOutput, first: ReplicaProcess, ready: Ready) {
    this.id = ready.id;
    this.address = ready.address;
    this.#options = withPort(given, ready.address);
    this.#log = log;
    this.#process = first;
    this.#pipe = ready.pipe;
    void this.#keepRunning();
  }

  get pid(): number {
    return this.#process.pid;
  }

  get signal(): AbortSignal {
    return this.#failure.signal;
  }

  async connect(options: ProgramClientOptions = {}): Promise<KvdClient> {
    const client = await this.#ask(() => connectByPipe(options, () => this.#pipe));
    this.#clients = [...this.#clients.filter((each) => each.deref()), new WeakRef(client)];
    if (this.#hasEnded) await client.close();
    return client;
  }

  async status(): Promise<ReplicaReport> {
    checkNoOptions('status', arguments[0]);
    return (await this.#ask((process) => process.status())) as ReplicaReport;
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

  /** Waits while the replica is started again, and asks once more if it ends meanwhile. */
  async #ask<T>(question: (process: ReplicaProcess) => Promise<T>): Promise<T> {
    for (;;) {
      if (this.signal.aborted) throw this.signal.reason;
      if (this.#stopping !== null) throw new KvdError('KVD_CLOSED', 'the replica was stopped');
      const process = this.#process;
      try {
        await process.ready;
        return await question(process);
      } catch (error) {
        if (process === this.#process && !this.#hasEnded) throw error;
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
   * Starts the replica again after a crash. Why safe: it is as if its machine had restarted. What it has answered is on
   * its disk, and clients send again what got no answer.
   */
  async #keepRunning(): Promise<void> {
    for (;;) {
      const { error, isCrash } = await this.#process.ended;
      if (this.#stopping !== null) return;
      const nowMs = performance.now();
      this.#crashesMs = [...this.#crashesMs.filter((ms) => nowMs - ms < CRASHES_MS), nowMs];
      if (!isCrash || this.#crashesMs.length > CRASHES_MAX) return this.#giveUp(error);
      try {
        this.#process = new ReplicaProcess(this.#options, this.#cwd, this.#log);
      } catch (reason) {
        return this.#giveUp(reason as KvdError);
      }
      // If the process ends first, the loop goes on.
      await this.#process.ready.then(({ pipe }) => (this.#pipe = pipe)).catch(() => undefined);
    }
  }

  #giveUp(error: KvdError): void {
    this.#failure.abort(error);
    this.#log.close();
    void this.#closeClients();
  }
}

/** The next process takes the port that the first one found free. */
function withPort(given: GivenOptions, address: string | null): GivenOptions {
  const port = /:\d+$/.exec(address ?? '')?.[0] ?? '';
  const changed = ['listen', 'advertise'].flatMap((name) => {
    const value = given[name];
    return typeof value === 'string' ? [[name, value.replace(/:0$/, port)]] : [];
  });
  return { ...given, ...Object.fromEntries(changed) };
}
