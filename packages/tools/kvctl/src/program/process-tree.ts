/**
 * Finds and terminates the process tree of a program that kvctl runs, as in `kvctl lock NAME -- CMD`: the program and
 * all its descendants. Reads /proc or runs ps, so no native add-on is needed. Windows has neither, and no signals;
 * there, taskkill terminates the tree.
 *
 * Each tree has a mark: a random id that its processes inherit in an environment variable. It identifies descendants
 * even after their parent has exited.
 */
import { execFileSync, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

/** The environment variable that holds the marks of all kvctl ancestors of a process. */
const MARKS_VARIABLE = 'KVD_RUN_BY';
const POLL_MS_MIN = 20;
const POLL_MS_MAX = 250;

export class ProcessTree {
  /** The termination started by terminate(). Null before that call, and once all processes have exited. */
  termination: Promise<void> | null = null;
  private killAtMs = Number.POSITIVE_INFINITY;
  /** Whether to leave daemons running: processes that started their own Unix session (setsid). */
  private sparesDaemons = true;
  /** The processes found by the last scan. */
  private knownPids = new Set<number>();

  /** `mark` is in the environment of every process of the program. */
  constructor(readonly mark = randomBytes(12).toString('hex')) {}

  /** The environment that the program must be started with. */
  get env(): Record<string, string> {
    const ancestorMarks = process.env[MARKS_VARIABLE];
    return { [MARKS_VARIABLE]: ancestorMarks === undefined ? this.mark : `${ancestorMarks},${this.mark}` };
  }

  /** Records the pid of the program itself. */
  addProcess(pid: number): void {
    this.knownPids.add(pid);
  }

  /** Forgets the pid of the program after it exits, because the pid may be reused. */
  removeProcess(pid: number): void {
    this.knownPids.delete(pid);
  }

  /** Sends the signal to every process of the tree, including daemons. */
  signal(name: NodeJS.Signals): void {
    for (const pid of this.alive(false)) sendSignal(pid, name);
  }

  /**
   * Scans for the running processes of the tree, remembers them for the next scan, and returns their pids.
   * `sparesDaemons` leaves those that started their own session out of the result.
   */
  alive(sparesDaemons: boolean): number[] {
    const allProcesses =
      process.platform === 'win32' ? stillRunning(this.knownPids) : listProcesses(this.mark);
    const found = descendants(allProcesses, this.knownPids).filter(({ pid }) => pid !== process.pid);
    this.knownPids = new Set(found.map(({ pid }) => pid));
    const ownSession = allProcesses.find(({ pid }) => pid === process.pid)?.session;
    return found
      .filter((candidate) => !sparesDaemons || candidate.session === ownSession)
      .map(({ pid }) => pid);
  }

  /**
   * Sends SIGTERM to all processes, and SIGKILL to those still running after `graceMs`. Resolves when all have exited.
   * Repeated calls share one termination: the earliest deadline applies, and daemons are spared only if every call asks
   * for that.
   */
  terminate(graceMs: number, { sparesDaemons = false } = {}): Promise<void> {
    this.killAtMs = Math.min(this.killAtMs, performance.now() + graceMs);
    this.sparesDaemons &&= sparesDaemons;
    this.termination ??= this.terminateAll().finally(() => {
      this.termination = null;
    });
    return this.termination;
  }

  private async terminateAll(): Promise<void> {
    const signaled = new Set<number>();
    let pollMs = POLL_MS_MIN;
    for (;;) {
      const remainingPids = this.alive(this.sparesDaemons);
      if (remainingPids.length === 0) return;
      const isGraceOver = performance.now() >= this.killAtMs;
      for (const pid of remainingPids) {
        if (isGraceOver) sendSignal(pid, 'SIGKILL');
        else if (!signaled.has(pid)) {
          sendSignal(pid, 'SIGTERM');
          // A stopped process gets SIGTERM only when it continues.
          sendSignal(pid, 'SIGCONT');
        }
        signaled.add(pid);
      }
      await sleep(pollMs);
      pollMs = Math.min(POLL_MS_MAX, pollMs * 1.5);
    }
  }
}

function sendSignal(pid: number, signal: NodeJS.Signals): void {
  if (process.platform === 'win32' && (signal === 'SIGCONT' || killTree(pid))) return;
  try {
    process.kill(pid, signal);
  } catch {
    // The process has exited, or belongs to another user. terminate() keeps waiting for it.
  }
}

/** Kills a Windows process and its descendants immediately. Returns false on failure. */
function killTree(pid: number): boolean {
  // Use the full path, because Windows searches the current directory first.
  const taskkill = `${process.env['SystemRoot'] ?? 'C:\\Windows'}\\System32\\taskkill.exe`;
  return spawnSync(taskkill, ['/pid', String(pid), '/t', '/f'], { stdio: 'ignore' }).status === 0;
}

function stillRunning(pids: ReadonlySet<number>): Process[] {
  return [...pids].filter(isRunning).map((pid) => ({ pid, parent: 0, session: 0, isMarked: false }));
}

function isRunning(pid: number): boolean {
  try {
    // Signal 0 only tests whether the process exists.
    return process.kill(pid, 0);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EPERM';
  }
}

interface Process {
  readonly pid: number;
  readonly parent: number;
  /** 0 when unknown. */
  readonly session: number;
  /** True when the mark is in its environment. */
  readonly isMarked: boolean;
}

/** Returns all running processes, without zombies. */
function listProcesses(mark: string): Process[] {
  if (process.platform !== 'linux') return fromPs();
  return readdirSync('/proc')
    .map(Number)
    .filter((pid) => pid > 0)
    .flatMap((pid) => {
      const [state = 'X', parent, , session] = statOf(pid);
      if (state === 'Z' || state === 'X') return [];
      return {
        pid,
        parent: Number(parent),
        session: Number(session),
        isMarked: readProc(pid, 'environ').includes(mark),
      };
    });
}

/**
 * Returns the processes in `knownPids` and all their descendants. Orphans are reparented when their parent exits, so
 * they are found by the mark, which every process inherits in its environment.
 */
function descendants(allProcesses: readonly Process[], knownPids: ReadonlySet<number>): Process[] {
  const found = new Map(
    allProcesses
      .filter(({ pid, isMarked }) => isMarked || knownPids.has(pid))
      .map((candidate) => [candidate.pid, candidate]),
  );
  // Add the children of the processes found so far, until a pass finds no more.
  for (let previousSize = -1; found.size > previousSize;) {
    previousSize = found.size;
    for (const candidate of allProcesses)
      if (found.has(candidate.parent)) found.set(candidate.pid, candidate);
  }
  return [...found.values()];
}

/** True when Ctrl-C at the terminal reaches this process and the program that it runs. */
export function isInForeground(): boolean {
  if (process.platform !== 'linux') return process.stdin.isTTY || process.stderr.isTTY;
  const [, , group, , , foreground] = statOf(process.pid);
  return group === foreground;
}

/**
 * Returns the fields of /proc/PID/stat: state, parent, group, session, terminal, the terminal's foreground group, and
 * so on. Index 19 is the start time in ticks since boot. Empty if the process is gone. See proc(5).
 */
export function statOf(pid: number): string[] {
  const stat = readProc(pid, 'stat');
  // The program name, which precedes these fields, may contain spaces and parentheses.
  return stat === '' ? [] : stat.slice(stat.lastIndexOf(')') + 2).split(' ');
}

/** Empty when the process is gone, or belongs to another user and may not be read. */
function readProc(pid: number, file: string): string {
  try {
    return readFileSync(`/proc/${pid}/${file}`, 'latin1');
  } catch {
    return '';
  }
}

function fromPs(): Process[] {
  const text = execFileSync('ps', ['-A', '-o', 'pid=,ppid=,stat='], { encoding: 'utf8' });
  return text.split('\n').flatMap((line) => {
    const [pid, parent, state = 'Z'] = line.trim().split(/\s+/);
    if (state.startsWith('Z')) return [];
    return [{ pid: Number(pid), parent: Number(parent), session: 0, isMarked: false }];
  });
}
