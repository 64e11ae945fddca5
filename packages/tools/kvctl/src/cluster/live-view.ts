/**
 * Shows the local development cluster while `npm start` runs it. On a terminal the display is a table redrawn in place;
 * otherwise it is one line per event (a replica exits or returns, the leader changes).
 */
import { statusTable } from '../commands/status.js';
import { escaped } from '../io/bytes.js';
import { asTyped, clusterCommand, dataDir } from '../paths.js';
import { leaderOf, type ReplicaReport } from '../replicas.js';
import type { ReplicaProcess } from './local-cluster.js';

/** One poll of the cluster: the state of each process, and the status that each replica reported. */
export interface ClusterSnapshot {
  readonly processes: readonly ReplicaProcess[];
  readonly reports: readonly ReplicaReport[];
}

/** Describes what changed between two polls, one line per change. `dir` is the cluster's directory. No I/O. */
export function describeChanges(before: ClusterSnapshot, now: ClusterSnapshot, dir = dataDir): string[] {
  const lines: string[] = [];
  for (const replica of now.processes) {
    const old = before.processes.find((candidate) => candidate.id === replica.id);
    if (old === undefined || (old.state === replica.state && old.pid === replica.pid)) continue;
    if (replica.state === 'stopped')
      lines.push(
        `replica ${replica.id} exited; start it with: ${clusterCommand(`restart ${replica.id}`, dir)}`,
      );
    else if (replica.state === 'paused') lines.push(`replica ${replica.id} is paused`);
    else if (replica.state === 'cut-off') lines.push(`replica ${replica.id} is partitioned from the others`);
    else lines.push(`replica ${replica.id} is running (pid ${replica.pid})`);
  }
  const [oldLeader, leader] = [leaderOf(before.reports), leaderOf(now.reports)];
  if (leader !== oldLeader) lines.push(leader === 0 ? 'no leader' : `leader is replica ${leader}`);
  return lines;
}

export class LiveView {
  private last: ClusterSnapshot | null = null;
  private drawnLines = 0;

  constructor(
    private readonly stdout: NodeJS.WriteStream = process.stdout,
    private readonly dir = dataDir,
  ) {}

  show(now: ClusterSnapshot): void {
    const lines = this.last === null ? [] : describeChanges(this.last, now, this.dir);
    this.last = now;
    if (this.stdout.isTTY) this.draw(lines, now);
    // `asTyped()` rewrites "kvctl" in a message to the path that the user has to type.
    else for (const line of lines) this.stdout.write(`${asTyped(line)}\n`);
  }

  /** Prints a line above the table, where it stays. */
  print(line: string): void {
    this.erase();
    this.stdout.write(`${escaped(line)}\n`);
  }

  private draw(lines: readonly string[], now: ClusterSnapshot): void {
    const table = escaped(statusTable(rows(now))).split('\n');
    const width = this.stdout.columns || 80;
    // Truncate lines, because erase() assumes that none wraps.
    const truncated = table.map((line) => line.slice(0, width));
    this.erase();
    for (const line of lines) this.stdout.write(`${clock()} ${asTyped(line)}\n`);
    this.stdout.write(
      `${truncated.join('\n')}\nCtrl-C stops the cluster; ${asTyped(clusterCommand('kill N', this.dir))} kills a replica\n`,
    );
    this.drawnLines = truncated.length + 1;
  }

  private erase(): void {
    // Move the cursor up over the table, and clear the screen from there down.
    if (this.drawnLines > 0) this.stdout.write(`\u001b[${this.drawnLines}A\u001b[0J`);
    this.drawnLines = 0;
  }
}

/** A report for every replica, even for those that do not run. */
function rows(now: ClusterSnapshot): ReplicaReport[] {
  return now.processes.map(
    ({ id, address, state }) =>
      now.reports.find((report) => report.id === id) ?? {
        id,
        address,
        reachable: false,
        error: state,
        status: {},
      },
  );
}

function clock(): string {
  return new Date().toTimeString().slice(0, 8);
}
