/**
 * Starts a local cluster of the system that a benchmark measures (kvd, etcd, ZooKeeper, …), with one child process per
 * member on 127.0.0.1, and reads the members' CPU time and memory from /proc (Linux only). A `System` says how to start
 * and probe a member. The `Sandbox` owns the processes, ports and temporary files.
 */
import type { ChildProcess } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { hasExited, killAndWait, stopGracefully } from '@kvd/processes';
import { messageOf } from '@kvd/store-protocol';
import type { Sandbox } from './sandbox.js';
import type { Member, System } from './system.js';
import { waitFor } from './wait.js';

const START_POLL_MS = 100;
/** Shorter than `START_POLL_MS`, because the duration of a restart is measured and reported. */
const RESTART_POLL_MS = 5;
/** A member with millions of keys can take over a minute to start. */
const START_TIMEOUT_MS = 300_000;
const STOP_TIMEOUT_MS = 20_000;
/** The index of `utime` among the fields of /proc/PID/stat that follow the name. `stime`, `cutime` and `cstime` follow. */
const UTIME_FIELD = 11;
const US_PER_CLOCK_TICK = 10_000;

let clusterCount = 0;

/** Starts a cluster, runs `action` once it has a leader, and then kills it and removes its files. */
export async function withCluster<T>(
  sandbox: Sandbox,
  system: System,
  action: (cluster: Cluster) => Promise<T>,
): Promise<T> {
  const name = `${system.name}-${++clusterCount}`;
  const members = await allocateMembers(sandbox, name, system.size);
  const cluster = new Cluster(sandbox, system, sandbox.makeDirectory(name), members);
  try {
    await cluster.start(members);
    return await action(cluster);
  } finally {
    await cluster.stop();
  }
}

/** Chooses the ports of each member, and creates its directory below `name`. */
export async function allocateMembers(sandbox: Sandbox, name: string, size: number): Promise<Member[]> {
  const members: Member[] = [];
  for (let id = 1; id <= size; id++) {
    const ports = {
      client: await sandbox.freePort(),
      peer: await sandbox.freePort(),
      extra: await sandbox.freePort(),
    };
    const directory = sandbox.makeDirectory(`${name}/${id}`);
    members.push({ id, directory, ports, address: `127.0.0.1:${ports.client}` });
  }
  return members;
}

export class Cluster {
  private readonly processes = new Map<Member, ChildProcess>();

  constructor(
    readonly sandbox: Sandbox,
    readonly system: System,
    readonly directory: string,
    readonly members: readonly Member[],
  ) {}

  get endpoints(): string[] {
    return this.members.map(({ address }) => address);
  }

  /** Starts these members, and waits until all members serve requests and there is a leader. */
  async start(members: readonly Member[]): Promise<void> {
    for (const member of members) this.spawn(member);
    // Wait for all members concurrently. If one crashes, the error then names that member, and not another member that
    // timed out waiting for it.
    await Promise.all(this.members.map((member) => this.waitUntilReady(member, START_POLL_MS)));
    await this.leader();
  }

  /** Waits until one of `candidates` is the leader. */
  leader(candidates = this.members): Promise<Member> {
    return waitFor(`${this.system.name} to have a leader`, () => this.system.findLeader(candidates));
  }

  processOf(member: Member): ChildProcess {
    const child = this.processes.get(member);
    if (child === undefined) throw new Error(`${this.system.name} ${member.id} was never started`);
    return child;
  }

  /** Stops a member gracefully and starts it again. Returns the ms from its start until it serves requests. */
  async restart(member: Member): Promise<number> {
    await stopGracefully(this.processOf(member), STOP_TIMEOUT_MS);
    const startMs = performance.now();
    this.spawn(member);
    await this.waitUntilReady(member, RESTART_POLL_MS);
    return performance.now() - startMs;
  }

  /** @param field VmRSS is all resident memory. RssAnon excludes mapped files, such as LevelDB's tables. */
  memoryMiB(member: Member, field: 'VmRSS' | 'RssAnon' = 'VmRSS'): number {
    const kiB = new RegExp(`${field}:\\s+(\\d+)`).exec(this.readProcFile(member, 'status'))?.[1];
    return Math.round(Number(kiB) / 1024);
  }

  /** Returns a function that reports the CPU time in µs, user and system, that a member has used since this call. */
  startCpuTimer(): (member: Member) => number {
    const before = new Map(this.members.map((member) => [member, this.cpuUs(member)]));
    return (member) => this.cpuUs(member) - (before.get(member) ?? 0);
  }

  /** The bytes that all members have caused to be written to disk since they started. */
  writtenBytes(): number {
    const bytesOf = (member: Member): number =>
      Number(/^write_bytes: (\d+)/m.exec(this.readProcFile(member, 'io'))?.[1]);
    return this.members.reduce((sum, member) => sum + bytesOf(member), 0);
  }

  async stop(): Promise<void> {
    await Promise.all([...this.processes.values()].map((child) => killAndWait(child)));
    this.sandbox.remove(this.directory);
  }

  private spawn(member: Member): void {
    const commandLine = this.system.configure(member, this.members);
    this.processes.set(member, this.sandbox.spawnServer(commandLine, member.directory));
  }

  private async waitUntilReady(member: Member, intervalMs: number): Promise<void> {
    const child = this.processOf(member);
    const name = `${this.system.name} ${member.id}`;
    const probe = async (): Promise<boolean> => hasExited(child) || this.system.isReady(member);
    try {
      await waitFor(`${name} to be ready`, probe, { intervalMs, timeoutMs: START_TIMEOUT_MS });
      if (hasExited(child)) throw new Error(`${name} exited with ${child.exitCode ?? child.signalCode}`);
    } catch (error) {
      throw new Error(`${messageOf(error)}; last output: ${this.sandbox.logTail(member.directory)}`);
    }
  }

  /** The CPU time since the member's start, including that of its finished child processes. */
  cpuUs(member: Member): number {
    const stat = this.readProcFile(member, 'stat');
    // The process name is in parentheses and may contain spaces, so split only what follows it.
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    const ticks = fields.slice(UTIME_FIELD, UTIME_FIELD + 4).reduce((sum, field) => sum + Number(field), 0);
    return ticks * US_PER_CLOCK_TICK;
  }

  private readProcFile(member: Member, name: string): string {
    return readFileSync(`/proc/${this.processOf(member).pid}/${name}`, 'utf8');
  }
}
