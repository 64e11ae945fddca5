/**
 * A local kvd cluster for the tests of applications: one child process per replica, each with a temporary data
 * directory. Tests can kill, pause and partition replicas. For partitions, replicas connect to each other through TCP
 * proxies that can be cut.
 *
 * The calls of `checkNoOptions()` reject an options object that is passed to a method that takes none.
 */
import { connect, type ConnectOptions, type KvdClient } from '@kvd/client';
import { ephemeralPorts, getJson, HOST, LinkProxy, OPEN } from '@kvd/processes';
import { checkNoOptions, checkOptionNames, unsupportedPlatformReason } from '@kvd/store-protocol';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { inspect } from 'node:util';
import { performance, requireRealTimers, sleep } from '@kvd/socket';
import { ManualClock } from './manual-clock.js';
import { EXIT_PORT_IN_USE, ReplicaProcess } from './replica-process.js';

/** Options of startCluster(). */
export interface ClusterOptions {
  /** Number of replicas, 1 to 9. Default: 1. */
  readonly replicas?: number;
  /**
   * Additional command-line flags for every kvd process. Like embedded replicas, these processes ignore your `KVD_*`
   * variables and the preloads in `NODE_OPTIONS`, and take options of Node.js from `KVD_NODE_OPTIONS`.
   */
  readonly flags?: readonly string[];
  /** How long to wait for the cluster to become ready, in ms. Default: 30,000. */
  readonly timeoutMs?: number;
  /**
   * The port of the first replica, for a program that expects a fixed address. The others use the following ports. If
   * one is in use, startCluster() rejects. Default: free ports.
   */
  readonly port?: number;
  /**
   * If true, the cluster's wall clock stands still, except during `advance()`. It starts at the real time, is the same
   * on all replicas, and keeps its time when they restart. Only test clusters have this option. Default: false.
   *
   * These follow the manual clock:
   *
   * - `delayMs`, `startMs`, backoff and schedules
   * - `job.sleep()`, and the timeout of `job.waitFor()`
   * - the retention of jobs (`keepMs`, `keepFailedMs`)
   * - keys with `ttlMs` or `expiresMs`, also in mirrors
   * - `kv.now()`, and the times in jobs and in the history
   * - `attemptTimeoutMs`, and the rate limits of queues
   *
   * These stay in real time:
   *
   * - leases, and thus workers, locks and elections
   * - the rate limits and the lifetime of tokens
   * - the retention of history and journals
   * - the timeouts of requests, and `Date.now()` and timers in your program
   * - the `wallMs` of a replicated object, after it was opened
   *
   * The window of a queue's rate limit also passes in real time, and so does `attemptTimeoutMs` for a JavaScript
   * worker. They end by whichever clock gets there first.
   */
  readonly manualClock?: boolean;
}

/** Options of cluster.advance(). */
export interface AdvanceOptions {
  /**
   * How long to wait for a running handler to finish or suspend before the clock moves on without it, in real ms, at
   * most 600,000. Lower it if the test blocks a handler on purpose. Default: 2,000.
   */
  readonly handlerWaitMs?: number;
}

/** The JSON body of a replica's HTTP response, such as that of /v1/status. */
type Status = Readonly<Record<string, unknown>>;

/** The connections that replica `from` opens to replica `to` go through `proxy`. */
interface ProxiedLink {
  readonly from: number;
  readonly to: number;
  readonly proxy: LinkProxy;
}

const REPLICAS_MAX = 9;
const TIMEOUT_MS = 30_000;
const PORT_MAX = 65_535;
const HANDLER_WAIT_MS = 2_000;
const HANDLER_WAIT_MS_MAX = 600_000;
const POLL_MS = 10;
/** The maximum number of start attempts: another process may take a port after it was found free. */
const START_ATTEMPTS_MAX = 5;
/** A short election timeout: a single replica need not wait for any other before it becomes leader. */
const SINGLE_REPLICA_FLAGS = ['--election-timeout-ms', '40'];

/**
 * Starts a cluster on this machine, and resolves when it is ready. Its processes and data are removed on stop(), and
 * when this process exits or is killed.
 *
 *     await using cluster = await startCluster({ replicas: 3 });
 *     const kv = await cluster.connect();
 *     await cluster.kill(await cluster.leader());
 *
 * @throws Error A replica exited, or the cluster was not ready in time. The message includes the replicas' logs.
 *
 * @throws RangeError `replicas` is not an integer from 1 to 9, or `port` is not a valid port
 *
 * @throws TypeError `manualClock` is not a boolean
 */
export async function startCluster(options: ClusterOptions = {}): Promise<TestCluster> {
  checkOptionNames('startCluster', options, ['replicas', 'flags', 'timeoutMs', 'port', 'manualClock']);
  requireRealTimers();
  const unsupported = unsupportedPlatformReason(process.platform);
  if (unsupported !== null) throw new Error(unsupported);
  const { replicas = 1, flags = [], timeoutMs = TIMEOUT_MS, port, manualClock = false } = options;
  if (!Number.isInteger(replicas) || replicas < 1 || replicas > REPLICAS_MAX)
    throw new RangeError(`replicas: ${replicas} is not a number from 1 to ${REPLICAS_MAX}`);
  if (port !== undefined) checkInteger('port', port, 1, PORT_MAX - replicas + 1);
  if (typeof manualClock !== 'boolean') throw new TypeError('manualClock must be true or false');
  for (let attempt = 1; ; attempt++) {
    const ports =
      port === undefined
        ? await ephemeralPorts(replicas)
        : Array.from({ length: replicas }, (_, index) => port + index);
    const cluster = await TestCluster.create(ports, flags, manualClock);
    try {
      await cluster.start(timeoutMs);
      return cluster;
    } catch (error) {
      const isPortInUse = cluster.exitCodes.includes(EXIT_PORT_IN_USE);
      await cluster.stop();
      if (!isPortInUse || port !== undefined || attempt === START_ATTEMPTS_MAX) throw error;
    }
  }
}

/**
 * A cluster for tests, as startCluster() returns it. Each replica is a process with a temporary data directory. The
 * replicas have the ids 1, 2, 3 and so on, and a method that is given another id throws a RangeError.
 */
export class TestCluster {
  readonly #replicas: readonly ReplicaProcess[];
  /** One proxy for each direction between each two replicas. */
  readonly #links: readonly ProxiedLink[];
  /** The data directory of each replica. If the test process is killed, each replica removes its own. */
  readonly #directories: readonly string[];
  /** Null if the cluster uses the real clock. */
  readonly #clock: ManualClock | null;

  private constructor(
    replicas: readonly ReplicaProcess[],
    links: readonly ProxiedLink[],
    directories: readonly string[],
    hasManualClock: boolean,
  ) {
    this.#clock = hasManualClock ? new ManualClock(replicas) : null;
    this.#replicas = replicas;
    this.#links = links;
    this.#directories = directories;
  }

  /** @internal For startCluster(). */
  static async create(
    ports: readonly number[],
    flags: readonly string[],
    hasManualClock: boolean,
  ): Promise<TestCluster> {
    const directories = await Promise.all(ports.map(() => mkdtemp(path.join(tmpdir(), 'kvd-test-'))));
    const ids = ports.map((_, index) => index + 1);
    const links: ProxiedLink[] = [];
    for (const from of ids)
      for (const [index, port] of ports.entries())
        if (index + 1 !== from)
          links.push({ from, to: index + 1, proxy: await LinkProxy.open(port, Math.random, 'all') });
    const peers = ports.map((port, index) => `${index + 1}=${HOST}:${port}`).join(',');
    const replicas = ports.map((port, index) => {
      const id = index + 1;
      // --dial makes this replica reach each peer through a proxy, not at the peer's address in --peers.
      const dial = links.filter(({ from }) => from === id).map(({ to, proxy }) => `${to}=${proxy.address}`);
      const replicaFlags = dial.length === 0 ? SINGLE_REPLICA_FLAGS : ['--dial', dial.join(',')];
      const data = directories[index] ?? '';
      return new ReplicaProcess(
        id,
        port,
        ['--peers', peers, '--data', data, ...replicaFlags, ...flags],
        hasManualClock,
      );
    });
    return new TestCluster(replicas, links, directories, hasManualClock);
  }

  /** HOST:PORT of each replica, in the order of their ids. */
  get endpoints(): readonly string[] {
    return this.#replicas.map(({ port }) => `${HOST}:${port}`);
  }

  /** The HTTP URL of the first replica. */
  get url(): string {
    return `http://${this.endpoints[0]}`;
  }

  /** @internal For startCluster(). */
  get exitCodes(): readonly (number | null)[] {
    return this.#replicas.map(({ exitCode }) => exitCode);
  }

  /** @internal For startCluster(). */
  async start(timeoutMs: number): Promise<void> {
    for (const replica of this.#replicas) replica.start();
    await this.#until(timeoutMs, 'the cluster to be ready', async () => {
      if (!this.#replicas.every(({ isListening }) => isListening)) return false;
      const readiness = await Promise.all(this.#replicas.map(({ port }) => isReady(port)));
      return readiness.every(Boolean);
    });
  }

  /** Connects a client to this cluster. Close it before the test ends. */
  connect(options: Omit<ConnectOptions, 'endpoints'> = {}): Promise<KvdClient> {
    return connect({ endpoints: this.endpoints, ...options });
  }

  /**
   * Returns the id of the current leader, waiting until there is one.
   *
   * @throws Error No leader was elected within 30 seconds
   */
  async leader(): Promise<number> {
    checkNoOptions('leader', arguments[0]);
    let leader = 0;
    await this.#until(TIMEOUT_MS, 'a leader', async () => {
      const running = this.#replicas.filter(({ isRunning }) => isRunning);
      const statuses = await Promise.all(
        running.map(({ port }) => getJson<Status>(`${HOST}:${port}`, '/v1/status')),
      );
      // A partitioned replica may briefly still consider itself the leader. The others report a higher ballot.
      // A ballot is formatted as ROUND.REPLICA, so parseInt() returns its round.
      const roundOf = (status: Status | null): number => Number.parseInt(String(status?.['ballot']), 10) || 0;
      const highestRound = Math.max(...statuses.map(roundOf));
      const leaderStatus = statuses.find(
        (status) => status?.['role'] === 'leader' && roundOf(status) === highestRound,
      );
      leader = Number(leaderStatus?.['id'] ?? 0);
      return leader !== 0;
    });
    return leader;
  }

  /**
   * Moves the manual clock forward by `ms`, stopping at every time at which something is due: a delay, a backoff, a run
   * of a schedule, the end of a sleep or a wait, the end of a job's retention, or the expiry of a key. At each, it lets
   * the running handlers finish or suspend, so the timers that they set fire within the same call. A schedule
   * therefore makes every one of its runs. The duration of the call depends on the number of stops, not on `ms`.
   * Concurrent calls run one after another.
   *
   * Before the clock moves, the call waits until the workers of this process have registered, and runs the jobs that
   * are already due. A job that has no worker becomes `waiting` when it is due, and the clock moves on.
   *
   *     await cluster.advance(14 * 24 * 60 * 60 * 1000);
   *
   * @throws Error The cluster was started without `manualClock`, or was stopped. Or the work that is due at one time
   *   did not end within 30 seconds plus `handlerWaitMs`, as when there is no leader, or when jobs keep adding jobs
   *   without a delay. The clock then stays at that time.
   *
   * @throws RangeError `ms` or `handlerWaitMs` is negative, too large, or not an integer
   */
  async advance(ms: number, options: AdvanceOptions = {}): Promise<void> {
    checkOptionNames('advance', options, ['handlerWaitMs']);
    const { handlerWaitMs = HANDLER_WAIT_MS } = options;
    if (this.#clock === null)
      throw new Error('advance() requires a manual clock: use startCluster({ manualClock: true })');
    checkInteger('ms', ms, 0, Number.MAX_SAFE_INTEGER);
    checkInteger('handlerWaitMs', handlerWaitMs, 0, HANDLER_WAIT_MS_MAX);
    await this.#clock.advance(ms, handlerWaitMs);
  }

  /** Kills a replica to simulate a crash. Its data is kept. */
  async kill(id: number): Promise<void> {
    checkNoOptions('kill', arguments[1]);
    await this.#replica(id).kill();
  }

  /**
   * Restarts a replica that was killed, and waits until it is ready.
   *
   * @throws Error The replica exited, or was not ready within 30 seconds
   */
  async restart(id: number): Promise<void> {
    checkNoOptions('restart', arguments[1]);
    const replica = this.#replica(id);
    replica.start();
    await this.#until(
      TIMEOUT_MS,
      `replica ${id} to be ready`,
      async () => replica.isListening && (await isReady(replica.port)),
    );
  }

  /** Suspends a replica's process: it stays alive but does not respond. */
  pause(id: number): void {
    checkNoOptions('pause', arguments[1]);
    this.#replica(id).signal('SIGSTOP');
  }

  /** Continues a replica that pause() has suspended. */
  resume(id: number): void {
    checkNoOptions('resume', arguments[1]);
    this.#replica(id).signal('SIGCONT');
  }

  /** Partitions these replicas from the others. Clients can still reach all of them. */
  partition(...ids: readonly number[]): void {
    checkNoOptions('partition', ids.at(-1));
    // Throws if an id is unknown.
    for (const id of ids) this.#replica(id);
    for (const { from, to, proxy } of this.#links)
      proxy.set(ids.includes(from) === ids.includes(to) ? OPEN : { type: 'cut' });
  }

  /** Ends the partition. */
  heal(): void {
    checkNoOptions('heal', arguments[0]);
    for (const { proxy } of this.#links) proxy.set(OPEN);
  }

  /** Stops all replicas and removes their data. */
  async stop(): Promise<void> {
    checkNoOptions('stop', arguments[0]);
    this.#clock?.stop();
    await Promise.all(this.#replicas.map((replica) => replica.kill()));
    for (const { proxy } of this.#links) proxy.close();
    for (const directory of this.#directories) await rm(directory, { recursive: true, force: true });
  }

  /** Calls stop() at the end of a block that declared the cluster with `await using`. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop();
  }

  #replica(id: number): ReplicaProcess {
    const replica = this.#replicas.find((each) => each.id === id);
    if (replica === undefined) throw new RangeError(`there is no replica ${id}`);
    return replica;
  }

  /** Polls `condition`. Throws, with the replicas' logs, on timeout or when a replica has exited with an error. */
  async #until(timeoutMs: number, what: string, condition: () => Promise<boolean>): Promise<void> {
    const deadlineMs = performance.now() + timeoutMs;
    while (!(await condition())) {
      const exited = this.#replicas.find(({ exitCode }) => exitCode !== null && exitCode !== 0);
      if (exited !== undefined || performance.now() > deadlineMs) {
        const logs = this.#replicas.map(({ id, log }) => `replica ${id}:\n${log}`).join('\n');
        throw new Error(`gave up waiting for ${what}\n${logs}`);
      }
      await sleep(POLL_MS);
    }
  }
}

function checkInteger(name: string, value: number, min: number, max: number): void {
  if (!Number.isInteger(value) || value < min || value > max)
    throw new RangeError(`${name}: ${inspect(value)} is not an integer from ${min} to ${max}`);
}

async function isReady(port: number): Promise<boolean> {
  return (await getJson(`${HOST}:${port}`, '/readyz')) !== null;
}
