/**
 * The kvd processes of a local cluster, with their data and logs in one directory. They are killed when this process exits.
 * Tests and drills each add how they inject faults and wait for conditions.
 */
import type { ChildProcess } from 'node:child_process';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { hasExited, readLogTail, spawnWithLog } from './child-process.js';
import { type Discovery, replicaFlags } from './replica-flags.js';

export interface ClusterLayout {
  /** The replicas from 1 to this id bootstrap the cluster. Later ones join it. */
  readonly initialMembers: number;
  /** The ids of the initial members that are witnesses. */
  readonly witnesses?: readonly number[];
}

export interface ReplicaLaunch {
  /** The path of kvd. */
  readonly program: string;
  /** They follow those of replicaFlags(). */
  readonly flags: readonly string[];
  readonly env: NodeJS.ProcessEnv;
}

export abstract class ProcessCluster {
  /** The latest process of each replica. */
  protected readonly children = new Map<number, ChildProcess>();

  constructor(
    readonly dir: string,
    private readonly layout: ClusterLayout,
  ) {
    // The processes must end before another listener removes their directory.
    process.prependOnceListener('exit', this.killAll);
  }

  abstract get ids(): readonly number[];

  /** HOST:PORT of a replica. */
  abstract address(id: number): string;

  /** The replicas that a new one asks to let it join. */
  protected abstract get joinTargets(): readonly number[];

  dataDir(id: number): string {
    return path.join(this.dir, `replica-${id}`);
  }

  /** Everything that a replica has written to stdout and stderr, restarts included. */
  log(id: number): string {
    return readFileSync(this.logFile(id), 'utf8');
  }

  isRunning(id: number): boolean {
    const child = this.children.get(id);
    return child?.pid !== undefined && !hasExited(child);
  }

  get running(): number[] {
    return this.ids.filter((id) => this.isRunning(id));
  }

  /** Starts a stopped replica without waiting until it is ready. */
  protected launch(id: number, { program, flags, env }: ReplicaLaunch): ChildProcess {
    if (this.isRunning(id)) throw new Error(`replica ${id} is already running`);
    const args = [program, ...replicaFlags(id, this.dataDir(id), this.discoveryOf(id)), ...flags];
    const child = spawnWithLog(process.execPath, args, this.logFile(id), { env });
    this.children.set(id, child);
    return child;
  }

  protected child(id: number): ChildProcess {
    const child = this.children.get(id);
    if (child === undefined) throw new Error(`replica ${id} was never started`);
    return child;
  }

  protected lastLogLines(id: number, lines: number): string {
    return readLogTail(this.logFile(id), lines);
  }

  /** Call this once all processes have ended. */
  protected removeExitListener(): void {
    process.removeListener('exit', this.killAll);
  }

  protected discoveryOf(id: number): Discovery {
    const { initialMembers, witnesses = [] } = this.layout;
    if (id > initialMembers) {
      const others = this.joinTargets.filter((other) => other !== id).map((other) => this.address(other));
      return { type: 'join', address: this.address(id), others };
    }
    const members = Array.from({ length: initialMembers }, (_, index) => ({
      id: index + 1,
      address: this.address(index + 1),
      isWitness: witnesses.includes(index + 1),
    }));
    return { type: 'bootstrap', members };
  }

  private readonly killAll = (): void => {
    for (const child of this.children.values()) child.kill('SIGKILL');
  };

  private logFile(id: number): string {
    return path.join(this.dir, `replica-${id}.log`);
  }
}
