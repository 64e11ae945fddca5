/**
 * Runs a cluster of real daemons in the test's own process, with real ports and data directories. They share the loaded
 * and compiled code, so they take a fraction of the CPU time of kvd processes. A test that kills a replica or reads its
 * log needs a process (cluster.ts).
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { connect, type KvdClient } from '@kvd/client';
import { createLog, type Daemon, parseCommandLine, startDaemon } from '@kvd/daemon';
import { type Discovery, freePorts, LinkProxy, OPEN, replicaFlags } from '@kvd/processes';
import type { Test } from 'tap';
import { configureHeapGrowth } from '../../packages/store/daemon/src/process/process-setup.js';
import { until } from './kvd-process.js';

const VERSION = '1.2.3';
/** Slower than the defaults: an idle cluster takes less CPU time, and a busy machine causes fewer elections. */
const TIMING = ['--election-timeout-ms', '1000', '--heartbeat-ms', '250', '--tick-ms', '125'];

export interface DaemonClusterOptions {
  /** Number of initial members; others may join later. */
  readonly replicas: number;
  /** Additional flags for one replica, by id. */
  readonly flagsOf?: (id: number) => readonly string[];
}

export class DaemonCluster {
  readonly #daemons = new Map<number, Daemon>();
  readonly #directory = mkdtempSync(path.join(tmpdir(), 'kvd-cluster-'));

  constructor(
    private readonly ports: number[],
    private readonly options: DaemonClusterOptions,
  ) {}

  get ids(): number[] {
    return this.ports.map((_, index) => index + 1);
  }

  address(id: number): string {
    return `127.0.0.1:${this.ports[id - 1]}`;
  }

  /** The command line of a replica, with which a kvd process can take the place of a stopped daemon. */
  argumentsOf(id: number): string[] {
    const { replicas, flagsOf } = this.options;
    const founders = this.ids.slice(0, replicas);
    const members = founders.map((peer) => ({ id: peer, address: this.address(peer) }));
    const discovery: Discovery = founders.includes(id)
      ? { type: 'bootstrap', members }
      : { type: 'join', address: this.address(id), others: members.map(({ address }) => address) };
    const data = path.join(this.#directory, `replica-${id}`);
    return [...replicaFlags(id, data, discovery), ...TIMING, ...(flagsOf?.(id) ?? [])];
  }

  /** Starts a stopped replica without waiting until it is ready. */
  async start(id: number): Promise<void> {
    // In a daemon that is started directly, `--ephemeral` only saves writing the reserve file.
    const parsed = await parseCommandLine([...this.argumentsOf(id), '--ephemeral'], {}, VERSION);
    if (parsed.type !== 'run') throw new Error('nothing to run');
    const log = await createLog('silent', {});
    this.#daemons.set(id, await startDaemon(parsed.options, { log, version: VERSION }));
  }

  /** Starts a stopped replica and waits until it is ready. */
  async restart(id: number): Promise<void> {
    await this.start(id);
    await this.waitReady([id]);
  }

  /** Starts one more replica, which waits to be made a member. Returns its id. */
  async join(): Promise<number> {
    const id = this.ports.push(...(await freePorts(1)));
    await this.start(id);
    return id;
  }

  /** Shuts a replica down, as kvd does on SIGTERM. */
  async stop(id: number): Promise<void> {
    await this.#daemons.get(id)?.stop();
    this.#daemons.delete(id);
  }

  /** A client with a long timeout: on a busy machine a single sync may take seconds. */
  connect(): Promise<KvdClient> {
    return connect({ endpoints: this.ids.map((id) => this.address(id)), timeoutMs: 60_000 });
  }

  /** Waits for a leader that all running daemons agree on. */
  async leader(): Promise<number> {
    let leader = 0;
    await until(() => {
      const leaders = [...this.#daemons.values()].map((daemon) => daemon.status().leader);
      leader = leaders[0] ?? 0;
      return leader > 0 && leaders.every((each) => each === leader);
    }, 'a leader');
    return leader;
  }

  waitReady(ids: readonly number[] = this.ids): Promise<void> {
    const statuses = () => ids.map((id) => this.#daemons.get(id)?.status());
    return until(
      () => statuses().every((status) => status?.ready === true && status.role !== 'founding'),
      `replicas ${ids.join()} to be ready`,
      () => JSON.stringify(statuses()),
    );
  }

  /** Stops all replicas and removes their data. */
  async close(): Promise<void> {
    await Promise.all(this.ids.map((id) => this.stop(id)));
    rmSync(this.#directory, { recursive: true, force: true });
  }
}

/** Starts a cluster that ends with the test, and waits until it is ready. */
export async function startDaemonCluster(t: Test, options: DaemonClusterOptions): Promise<DaemonCluster> {
  return startOn(t, await freePorts(options.replicas), options);
}

export interface PausableLinks {
  /** Holds all traffic between the replicas. The connections stay open, so to each replica the others look frozen. */
  pause(): void;
  resume(): void;
}

/** Like startDaemonCluster(), but the initial members reach each other through proxies. */
export async function startPausableCluster(
  t: Test,
  { replicas, flagsOf }: DaemonClusterOptions,
): Promise<DaemonCluster & { readonly links: PausableLinks }> {
  const ports = await freePorts(replicas);
  const proxies = await Promise.all(ports.map((port) => LinkProxy.open(port, Math.random, 'all')));
  t.teardown(() => proxies.forEach((proxy) => proxy.close()));
  const overrides = proxies.map(({ address }, index) => `${index + 1}=${address}`);
  const cluster = await startOn(t, ports, {
    replicas,
    flagsOf: (id) => ['--dial', overrides.filter((_, i) => i + 1 !== id).join(), ...(flagsOf?.(id) ?? [])],
  });
  const links: PausableLinks = {
    pause: () => proxies.forEach((proxy) => proxy.set({ type: 'held' })),
    resume: () => proxies.forEach((proxy) => proxy.set(OPEN)),
  };
  return Object.assign(cluster, { links });
}

async function startOn(t: Test, ports: number[], options: DaemonClusterOptions): Promise<DaemonCluster> {
  configureHeapGrowth();
  const cluster = new DaemonCluster(ports, options);
  t.teardown(() => cluster.close());
  const starts = cluster.ids.map((id) => cluster.start(id));
  // If one start fails, the teardown must still find the other daemons, or they would keep the process alive.
  await Promise.allSettled(starts);
  await Promise.all(starts);
  await cluster.waitReady();
  return cluster;
}
