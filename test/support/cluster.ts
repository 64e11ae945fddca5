/**
 * Runs real clusters for tests: kvd processes started from bin/kvd on free ports, with their data in a
 * temporary directory. A test can kill, pause, stop, wipe and restart each replica. Waits are for an event,
 * never for a fixed time. All processes end with the test process.
 *
 *     const cluster = await startCluster({ replicas: 3 });
 *     t.teardown(() => cluster.close());
 *     await cluster.kill(await cluster.leader());
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, renameSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import type { Test } from 'tap';
import { connect, type KvdClient } from '@kvd/client';
import { type Discovery, freePorts, getJson, hasExited, ProcessCluster } from '@kvd/processes';
import type { MembersReport } from '@kvd/store-protocol';
import type { ReplicaStatus } from '@kvd/store-service';

export const root = fileURLToPath(new URL('../..', import.meta.url));
export const kvdBin = path.join(root, 'bin', 'kvd');
export const kvctlBin = path.join(root, 'bin', 'kvctl');

const WAIT_MS = 60_000;
const POLL_MS = 20;

/** Returns a directory for `kvctl cluster`. When the test ends, the cluster is stopped and the directory is removed. */
export function localClusterDirectory(t: Test): string {
  const directory = path.join(t.testdirName, 'cluster');
  // Registered before testdir(), because otherwise tap would first remove the directory, which records the processes to
  // stop.
  t.teardown(() => runProgram(kvctlBin, ['cluster', 'down', '--dir', directory]));
  t.testdir();
  return directory;
}

export interface ClusterOptions {
  /** Number of initial members; others may join later. */
  readonly replicas: number;
  /** Ids of the initial members that are witnesses. */
  readonly witnesses?: readonly number[];
  /** Additional flags for every kvd. */
  readonly flags?: readonly string[];
  /** Additional flags for one replica, by id. */
  readonly flagsOf?: (id: number) => readonly string[];
  readonly env?: NodeJS.ProcessEnv;
  /** Path of the program that runs a replica, called at each start; default bin/kvd. */
  readonly programOf?: (id: number) => string;
  /** Resolve as soon as the processes are spawned, before they are ready. */
  readonly noWait?: boolean;
}

/** How a process exited. */
export interface Ended {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
}

export class TestCluster extends ProcessCluster {
  /** Stops load generators that a failed test has left running. */
  isClosed = false;
  private readonly joinFlags = new Map<number, readonly string[]>();
  private isFounderJoining = false;

  constructor(
    private readonly ports: number[],
    private readonly options: ClusterOptions,
  ) {
    const { replicas: initialMembers, witnesses = [] } = options;
    super(mkdtempSync(path.join(tmpdir(), 'kvd-cluster-')), { initialMembers, witnesses });
  }

  get ids(): number[] {
    return this.ports.map((_, index) => index + 1);
  }

  /** HOST:PORT of every replica, in the order of their ids. */
  get endpoints(): string[] {
    return this.ids.map((id) => this.address(id));
  }

  address(id: number): string {
    return `127.0.0.1:${this.ports[id - 1]}`;
  }

  protected get joinTargets(): readonly number[] {
    return this.running;
  }

  pid(id: number): number {
    const pid = this.children.get(id)?.pid;
    if (pid === undefined) throw new Error(`replica ${id} does not run`);
    return pid;
  }

  /**
   * Starts one more replica, which asks to join and waits to be made a member. Does not wait until it is
   * ready.
   */
  async join(flags: readonly string[] = []): Promise<number> {
    this.ports.push(...(await freePorts(1)));
    const id = this.ports.length;
    this.joinFlags.set(id, flags);
    await this.start(id);
    return id;
  }

  /** Restarts a sole founder with --join, which it needs before it adds a member. */
  async prepareToGrow(): Promise<void> {
    await this.stop(1);
    this.isFounderJoining = true;
    await this.restart(1);
  }

  protected override discoveryOf(id: number): Discovery {
    if (id !== 1 || !this.isFounderJoining) return super.discoveryOf(id);
    return { type: 'join', address: this.address(id), others: this.ids.map((each) => this.address(each)) };
  }

  /** Gives a stopped replica another port. */
  async move(id: number): Promise<void> {
    if (this.isRunning(id)) throw new Error(`replica ${id} runs`);
    const [port = 0] = await freePorts(1);
    this.ports[id - 1] = port;
  }

  /** Starts a stopped replica without waiting until it is ready. `flags` come after all others. */
  async start(id: number, flags: readonly string[] = []): Promise<void> {
    const { programOf, flags: common = [], flagsOf, env } = this.options;
    this.launch(id, {
      program: programOf?.(id) ?? kvdBin,
      flags: [...(this.joinFlags.get(id) ?? []), ...common, ...(flagsOf?.(id) ?? []), ...flags],
      env: { ...process.env, ...env },
    });
  }

  /** Starts a stopped replica and waits until it is ready. */
  async restart(id: number, flags: readonly string[] = []): Promise<void> {
    await this.start(id, flags);
    await this.waitReady([id]);
  }

  /** Kills a replica with SIGKILL. */
  kill(id: number): Promise<Ended> {
    return this.end(id, 'SIGKILL');
  }

  /** Stops a replica with SIGTERM. */
  stop(id: number): Promise<Ended> {
    return this.end(id, 'SIGTERM');
  }

  pause(id: number): void {
    process.kill(this.pid(id), 'SIGSTOP');
  }

  resume(id: number): void {
    process.kill(this.pid(id), 'SIGCONT');
  }

  /** Waits until the process exits on its own. */
  async ended(id: number): Promise<Ended> {
    const child = this.child(id);
    if (!hasExited(child)) await once(child, 'exit');
    return { code: child.exitCode, signal: child.signalCode };
  }

  /** A client with the tests' long timeout: on a busy machine a single sync may take seconds. */
  connect(endpoints: string | readonly string[] = this.endpoints): Promise<KvdClient> {
    return connect({ endpoints, timeoutMs: WAIT_MS });
  }

  /** Removes the data of a stopped replica. */
  wipe(id: number): void {
    if (this.isRunning(id)) throw new Error(`replica ${id} runs`);
    rmSync(this.dataDir(id), { recursive: true, force: true });
  }

  /** Replaces a cluster of one replica with a new one at the same address, restored from a backup. */
  async restoreFrom(backup: string): Promise<void> {
    await this.stop(1);
    this.wipe(1);
    const data = path.join(this.dir, 'restored');
    const target = ['--data', data, '--peers', `1=${this.address(1)}`];
    const { code, stderr } = await runProgram(kvctlBin, ['snapshot', 'restore', backup, ...target]);
    if (code !== 0) throw new Error(stderr);
    renameSync(path.join(data, 'replica-1'), this.dataDir(1));
    await this.restart(1);
  }

  /** Status of a replica; null if it does not respond. */
  status(id: number): Promise<ReplicaStatus | null> {
    return getJson(this.address(id), '/v1/status');
  }

  /** Status of every replica that responds. */
  async statuses(): Promise<ReplicaStatus[]> {
    const all = await Promise.all(this.ids.map((id) => this.status(id)));
    return all.filter((status) => status !== null);
  }

  /** The members as the leader reports them; null if there is no leader. */
  async members(): Promise<MembersReport | null> {
    for (const id of this.running) {
      const report = await getJson<MembersReport>(this.address(id), '/v1/members');
      if (report !== null) return report;
    }
    return null;
  }

  /** Waits for a leader that a majority of the members agree on. */
  leader(): Promise<number> {
    return this.waitFor('a leader', async () => {
      const statuses = await this.statuses();
      const { id, members = [] } = statuses.find((status) => status.role === 'leader') ?? {};
      const agreed = statuses.filter((status) => status.leader === id).length;
      return id !== undefined && agreed * 2 > members.length ? id : undefined;
    });
  }

  async waitReady(ids: readonly number[] = this.ids): Promise<void> {
    await Promise.all(
      ids.map((id) =>
        this.waitFor(`replica ${id} to be ready`, async () => {
          if (!this.isRunning(id)) throw new Error(`replica ${id} ended:\n${this.logTail(id)}`);
          if ((await getJson(this.address(id), '/readyz')) === null) return undefined;
          // A replica in the role 'founding' has not learned slot 1 yet. Until it has, no initial member may be killed.
          return (await this.status(id))?.role === 'founding' ? undefined : true;
        }),
      ),
    );
  }

  /** Waits until these replicas have applied the same slots. Resolves with their state hash. */
  waitSameState(ids: readonly number[] = this.ids): Promise<string> {
    return this.waitFor('equal states', async () => {
      const statuses = await Promise.all(ids.map((id) => this.status(id)));
      const highest = Math.max(...statuses.map((status) => status?.chosenThrough ?? 0));
      if (!statuses.every((status) => status?.appliedThrough === highest)) return undefined;
      const hashes = new Set(statuses.map((status) => status?.stateHash ?? ''));
      if (hashes.size > 1)
        throw new Error(`the states differ after slot ${highest}: ${[...hashes].join(', ')}`);
      return [...hashes][0];
    });
  }

  /**
   * Waits until the log of a replica matches. A replica writes its log asynchronously, so a line may appear after the
   * response or the status that it is about.
   */
  async waitLogged(id: number, pattern: RegExp): Promise<void> {
    await this.waitFor(`replica ${id} to log ${pattern}`, () => pattern.test(this.log(id)) || undefined);
  }

  /**
   * Polls `probe` until it returns a value other than undefined, and resolves with that value.
   * @throws Error naming `what` on timeout
   */
  async waitFor<T>(
    what: string,
    probe: () => Promise<T | undefined> | T | undefined,
    timeoutMs = WAIT_MS,
  ): Promise<T> {
    const deadlineMs = performance.now() + timeoutMs;
    for (;;) {
      const found = await probe();
      if (found !== undefined) return found;
      if (performance.now() > deadlineMs)
        throw new Error(`waited ${timeoutMs} ms for ${what}\n${this.tails()}`);
      await sleep(POLL_MS);
    }
  }

  /** Kills all processes and removes their data. */
  async close(): Promise<void> {
    this.isClosed = true;
    await Promise.all(this.running.map((id) => this.kill(id)));
    this.removeExitListener();
    rmSync(this.dir, { recursive: true, force: true });
  }

  private async end(id: number, signal: NodeJS.Signals): Promise<Ended> {
    process.kill(this.pid(id), signal);
    return this.ended(id);
  }

  private logTail(id: number): string {
    return this.lastLogLines(id, 5);
  }

  private tails(): string {
    return this.ids.map((id) => `replica ${id}:\n${this.logTail(id)}`).join('\n');
  }
}

/** Starts a new cluster, and waits until it is ready unless `noWait` is set. */
export async function startCluster(options: ClusterOptions): Promise<TestCluster> {
  const cluster = new TestCluster(await freePorts(options.replicas), options);
  try {
    await Promise.all(cluster.ids.map((id) => cluster.start(id)));
    if (options.noWait !== true) await cluster.waitReady();
  } catch (error) {
    await cluster.close();
    throw error;
  }
  return cluster;
}

export interface RunResult {
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

/** Parses output that has one JSON object per line. */
export function jsonLines({ stdout }: Pick<RunResult, 'stdout'>): Record<string, unknown>[] {
  return stdout
    .split('\n')
    .filter(Boolean)
    .map((line) => JSON.parse(line) as Record<string, unknown>);
}

/** Runs a program of this repository until it exits. */
export async function runProgram(
  file: string,
  args: readonly string[],
  options: { readonly input?: string | Buffer; readonly env?: NodeJS.ProcessEnv } = {},
): Promise<RunResult> {
  const child = spawn(process.execPath, [file, ...args], { env: { ...process.env, ...options.env } });
  const stdout: Buffer[] = [];
  const stderr: Buffer[] = [];
  child.stdout.on('data', (chunk: Buffer) => stdout.push(chunk));
  child.stderr.on('data', (chunk: Buffer) => stderr.push(chunk));
  // The program may exit before it has read its input.
  child.stdin.on('error', () => undefined);
  child.stdin.end(options.input ?? '');
  const [code] = (await once(child, 'close')) as [number | null];
  return { code, stdout: Buffer.concat(stdout).toString(), stderr: Buffer.concat(stderr).toString() };
}
