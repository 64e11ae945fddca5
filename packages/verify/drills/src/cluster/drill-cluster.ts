/**
 * Manages the kvd processes of a drill (a fault-injection test) in a scratch directory: starts, kills, pauses and stops
 * them, and reads their status. Detects unexpected exits. The processes are killed when this process exits.
 */
import {
  freePorts,
  HOST,
  killAndWait,
  ProcessCluster,
  replicaEnvironment,
  stopGracefully,
} from '@kvd/processes';
import { MEMORY_SETTINGS } from '@kvd/store-protocol';
import type { ChildProcess } from 'node:child_process';
import { cpSync, mkdirSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { request } from './http.js';
import path from 'node:path';

const KVD = fileURLToPath(new URL('../../../../../bin/kvd', import.meta.url));
const POLL_MS = 25;
const STATUS_TIMEOUT_MS = 1_000;
/** kvd exits within 5 s of SIGTERM. This leaves a margin for a busy machine. */
const STOP_MS = 10_000;
const LOG_TAIL_LINES = 2;

/** From GET /v1/status. */
export interface ReplicaState {
  readonly id: number;
  readonly role: string;
  /** Absent until the cluster is bootstrapped. */
  readonly clusterId?: string | null;
  readonly leader: number | null;
  /** Its most recently promised ballot, such as `3.1` (round 3 of replica 1). */
  readonly ballot: string;
  /** The log slot up to which the replica knows all chosen values. */
  readonly chosenThrough: number;
  readonly appliedThrough: number;
  /** A hash of the replica's data, for comparing replicas. */
  readonly stateHash: string;
  /** The unique id of its data directory. It changes when the disk is lost. */
  readonly incarnation: string;
  readonly ready: boolean;
  /** The Paxos roles that fault injection (chaos) has stopped. */
  readonly down?: readonly string[];
}

export type Condition = () => boolean | Promise<boolean>;

export class DrillCluster extends ProcessCluster {
  /** The replicas that are not removed. */
  ids: readonly number[];
  /** HOST:PORT of each replica, for clients. It is updated in place, so that running clients see a replacement. */
  readonly endpoints: string[];
  /** Descriptions of the processes that exited unexpectedly. */
  readonly unexpectedExits: string[] = [];
  /** The data directories that are not in `dir`. Set them before the first start. */
  readonly dataDirOverrides = new Map<number, string>();
  /** Additional environment variables for the process of a replica. */
  environment?: (id: number) => NodeJS.ProcessEnv;
  /** HOST:PORT of replica N is at index N - 1. */
  private readonly addresses: string[];
  private readonly expectedExits = new Set<ChildProcess>();
  private readonly paused = new Set<number>();

  /** `port` is that of replica 1. The other initial members use the following ports. */
  constructor(dir: string, port: number, initialMembers: number) {
    super(dir, { initialMembers });
    this.ids = Array.from({ length: initialMembers }, (_, index) => index + 1);
    this.addresses = this.ids.map((id) => `${HOST}:${port + id - 1}`);
    this.endpoints = [...this.addresses];
    mkdirSync(dir, { recursive: true });
  }

  address(id: number): string {
    const address = this.addresses[id - 1];
    if (address === undefined) throw new Error(`unknown replica ${id}`);
    return address;
  }

  protected get joinTargets(): readonly number[] {
    return this.ids;
  }

  /** Starts one more replica, which joins the others. Returns its id without waiting for it. */
  async join(): Promise<number> {
    const [port] = await freePorts(1);
    // push() returns the new length, which is the next replica id.
    const id = this.addresses.push(`${HOST}:${port}`);
    this.start(id);
    this.ids = [...this.ids, id];
    return id;
  }

  /** Expects a replica to be removed and to exit. `successor` takes its place in the endpoints. */
  expectRemoval(id: number, successor?: number): void {
    this.expectExit(id);
    this.ids = this.ids.filter((other) => other !== id);
    const at = this.endpoints.indexOf(this.address(id));
    if (at >= 0 && successor !== undefined) this.endpoints[at] = this.address(successor);
  }

  override dataDir(id: number): string {
    return this.dataDirOverrides.get(id) ?? super.dataDir(id);
  }

  /** Copies the data directories of another cluster with the same size and ports. */
  copyTemplate(templateDir: string): void {
    // The reserve file only reserves disk space, and the replica recreates it.
    const filter = (file: string): boolean => path.basename(file) !== 'reserve';
    for (const id of this.ids)
      cpSync(path.join(templateDir, `replica-${id}`), this.dataDir(id), { recursive: true, filter });
  }

  /**
   * Starts a replica without waiting for it. `dial` is the value of kvd's --dial, which routes peer traffic through the
   * link proxies (network.ts).
   */
  start(id: number, dial = ''): void {
    // The log level is fixed because drills inspect the log. MEMORY_SETTINGS tunes malloc.
    const env = {
      ...MEMORY_SETTINGS,
      ...replicaEnvironment(),
      KVD_LOG_LEVEL: 'info',
      ...this.environment?.(id),
    };
    const child = this.launch(id, { program: KVD, flags: dial === '' ? [] : ['--dial', dial], env });
    this.paused.delete(id);
    child.on('error', (error) =>
      this.unexpectedExits.push(`replica ${id} could not be started: ${error.message}`),
    );
    child.on('exit', () => {
      if (!this.expectedExits.has(child))
        this.unexpectedExits.push(
          `replica ${id} exited unexpectedly (${this.exitStatusOf(id)}): ${this.logTail(id)}`,
        );
    });
  }

  /** How the process of a replica ended, as in `SIGKILL` or `exit 0`. */
  exitStatusOf(id: number): string {
    const { signalCode, exitCode } = this.child(id);
    return this.isRunning(id) ? 'still running' : (signalCode ?? `exit ${exitCode}`);
  }

  /** Kills replicas (kill -9). */
  async kill(...ids: readonly number[]): Promise<void> {
    await Promise.all(ids.map((id) => killAndWait(this.expectExit(id))));
  }

  /** Stops a replica with SIGTERM. Kills it when it has not ended within 10 s. */
  async stop(id: number): Promise<void> {
    await stopGracefully(this.expectExit(id), STOP_MS);
  }

  /** Freezes a replica (SIGSTOP). */
  pause(id: number): void {
    this.paused.add(id);
    this.child(id).kill('SIGSTOP');
  }

  resume(id: number): void {
    if (this.paused.delete(id)) this.child(id).kill('SIGCONT');
  }

  /** Returns the states of the replicas that respond within a second. */
  async states(ids: readonly number[] = this.ids): Promise<ReplicaState[]> {
    const responsive = ids.filter((id) => this.isRunning(id) && !this.paused.has(id));
    const replies = await Promise.all(
      responsive.map((id) => request(this.address(id), { path: '/v1/status' }, STATUS_TIMEOUT_MS)),
    );
    return replies.filter(({ status }) => status === 200).map(({ body }) => JSON.parse(body) as ReplicaState);
  }

  /** Returns true if all these replicas respond and satisfy the predicate. */
  async allSatisfy(
    predicate: (state: ReplicaState) => boolean,
    ids: readonly number[] = this.ids,
  ): Promise<boolean> {
    return (await this.states(ids)).filter(predicate).length === ids.length;
  }

  /** The last lines that each replica has written, for a message. */
  logTails(): string {
    return this.ids.map((id) => `replica ${id}: ${this.logTail(id)}`).join('\n');
  }

  /** Polls the predicate. Returns false on timeout, or if a process exits unexpectedly. */
  async waitFor(timeoutMs: number, predicate: Condition): Promise<boolean> {
    const deadlineMs = performance.now() + timeoutMs;
    while (!(await predicate())) {
      if (performance.now() > deadlineMs || this.unexpectedExits.length > 0) return false;
      await sleep(POLL_MS);
    }
    return true;
  }

  /**
   * Like waitFor().
   * @throws Error instead of returning false
   */
  async expect(timeoutMs: number, predicate: Condition, failureMessage: () => string): Promise<void> {
    if (!(await this.waitFor(timeoutMs, predicate)))
      throw new Error(this.unexpectedExits[0] ?? failureMessage());
  }

  async close(): Promise<void> {
    await this.kill(...this.children.keys());
    this.removeExitListener();
  }

  private expectExit(id: number): ChildProcess {
    const child = this.child(id);
    this.expectedExits.add(child);
    return child;
  }

  private logTail(id: number): string {
    return this.lastLogLines(id, LOG_TAIL_LINES);
  }
}
