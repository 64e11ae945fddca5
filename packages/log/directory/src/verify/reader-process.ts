/**
 * Runs a program that reads a data directory in a child process, with a watchdog. kvd checks its files this way for two
 * reasons: LevelDB may crash its process on a corrupt table, and a system call to an unresponsive disk can be canceled
 * only by killing the process.
 *
 * Rule: neither how the process exited nor its silence proves anything about the data. Only what it printed counts. It
 *   prints one JSON object per line: `{"at":"log/000005.log"}` before it reads something, and an empty one as a
 *   heartbeat while it works.
 */
import { type ChildProcess, type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { forEachLine, messageOf } from '@kvd/protocol';
import { StoreError } from '@kvd/storage';
import { helperEnvironment } from '@kvd/processes';

/**
 * Called while the disk is slow, with what kvd is waiting for and how long it has waited. Called with null once the
 * disk has responded.
 */
export type DiskWaitListener = (reason: string | null, waitedMs?: number) => void;

export interface DiskWaitOptions {
  readonly onWait?: DiskWaitListener | undefined;
  /** Aborts the wait: the waiting operation throws the signal's reason. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * `done`: the process ran to completion. `crashed`: it died of an internal fault. `stopped`: something else terminated
 * it, or it timed out without output.
 */
export interface ReaderProcessExit {
  readonly type: 'done' | 'crashed' | 'stopped';
  readonly timedOut: boolean;
  /** Human-readable reason; empty for `done`. */
  readonly reason: string;
}

export interface ReaderProcessOptions extends DiskWaitOptions {
  /** The executable. Default: the Node.js that runs this process. */
  readonly program?: string;
  readonly args: readonly string[];
  /** The process is killed when it has printed nothing for this long. */
  readonly inactivityTimeoutMs: number;
  readonly onLine: (line: Readonly<Record<string, unknown>>) => void;
}

/** If the child stays at one path for longer than this, `onWait` is called. */
const SLOW_STEP_MS = 10_000;
const STDERR_CHARS_MAX = 64 * 1024;
const REASON_CHARS_MAX = 200;
/** Signals that indicate a crash. Other signals come from an operator, or from a system that is out of memory. */
const CRASH_SIGNALS: readonly (NodeJS.Signals | null)[] = [
  'SIGABRT',
  'SIGSEGV',
  'SIGBUS',
  'SIGILL',
  'SIGFPE',
  'SIGTRAP',
];
/**
 * Messages of a process that ran out of memory, threads or file descriptors. LevelDB and Node.js abort in that case.
 */
export const RESOURCE_EXHAUSTION =
  /out of memory|heap limit|allocation failed|bad_alloc|cannot allocate|temporarily unavailable|too many open files|EAGAIN|EMFILE|ENFILE|ENOMEM/i;

/** Children to kill on exit: they may be blocked in a system call that closing stdin does not interrupt. */
const runningChildren = new Set<ChildProcess>();

function killRunningChildren(): void {
  for (const child of runningChildren) child.kill('SIGKILL');
}

/** @throws StoreError io: the program cannot be started at all; or the signal's reason, on abort */
export async function runReaderProcess(options: ReaderProcessOptions): Promise<ReaderProcessExit> {
  const { program = process.execPath, args, inactivityTimeoutMs, onLine, onWait, signal } = options;
  signal?.throwIfAborted();
  let child: ChildProcessWithoutNullStreams;
  try {
    // The child exits when its stdin closes, that is, when this process exits. Otherwise it would keep the directory
    // locked.
    child = spawn(program, args, { env: helperEnvironment(), stdio: 'pipe' });
    // If the spawn failed, there is no pid, and the reason arrives as an 'error' event. Later errors are ignored.
    const spawnFailure = new Promise((_resolve, reject) => child.once('error', reject));
    if (child.pid === undefined) await spawnFailure;
    spawnFailure.catch(() => undefined);
  } catch (error) {
    const reason = messageOf(error);
    if (RESOURCE_EXHAUSTION.test(reason)) return { type: 'stopped', timedOut: false, reason };
    throw new StoreError('io', `cannot start a child process to read the disk: ${reason}`);
  }
  const kill = (): boolean => child.kill('SIGKILL');
  if (runningChildren.size === 0) process.on('exit', killRunningChildren);
  runningChildren.add(child);
  signal?.addEventListener('abort', kill);
  const watchdog = new Watchdog(inactivityTimeoutMs, kill, onWait);
  let stderr = '';
  child.stderr.setEncoding('utf8').on('data', (text: string) => {
    if (stderr.length < STDERR_CHARS_MAX) stderr += text;
  });
  child.stdin.on('error', () => undefined);
  forEachLine(child.stdout, (text) => {
    const line = parseLine(text);
    watchdog.onLine(line);
    onLine(line);
  });
  const [code, killedBy] = await new Promise<[number | null, NodeJS.Signals | null]>((resolve) =>
    child.once('close', (...exitStatus) => resolve(exitStatus)),
  );
  watchdog.stop();
  runningChildren.delete(child);
  if (runningChildren.size === 0) process.off('exit', killRunningChildren);
  signal?.removeEventListener('abort', kill);
  signal?.throwIfAborted();
  return classifyExit(code, killedBy, stderr, watchdog);
}

/** Follows the child's output. Reports when it is slow at one path, and kills it when it is silent for too long. */
class Watchdog {
  /** The path that the child last said it was reading. */
  currentPath = 'the data directory';
  timedOut = false;
  private isWaitReported = false;
  private readonly slowStepTimer: NodeJS.Timeout;
  private readonly inactivityTimer: NodeJS.Timeout;

  constructor(
    inactivityTimeoutMs: number,
    kill: () => void,
    private readonly onWait: DiskWaitListener | undefined,
  ) {
    this.slowStepTimer = setTimeout(() => {
      this.isWaitReported = true;
      onWait?.(`still reading ${this.currentPath}`, SLOW_STEP_MS);
    }, SLOW_STEP_MS);
    this.inactivityTimer = setTimeout(() => {
      this.timedOut = true;
      kill();
    }, inactivityTimeoutMs);
  }

  onLine(line: Readonly<Record<string, unknown>>): void {
    this.inactivityTimer.refresh();
    if (typeof line['at'] !== 'string') return;
    this.currentPath = line['at'];
    this.slowStepTimer.refresh();
    if (this.isWaitReported) this.onWait?.(null);
    this.isWaitReported = false;
  }

  stop(): void {
    clearTimeout(this.slowStepTimer);
    clearTimeout(this.inactivityTimer);
  }
}

/** A failure counts as a crash unless the process was killed from outside or ran out of resources. */
function classifyExit(
  code: number | null,
  killedBy: NodeJS.Signals | null,
  stderr: string,
  { timedOut, currentPath }: Watchdog,
): ReaderProcessExit {
  if (code === 0) return { type: 'done', timedOut, reason: '' };
  const errorLine =
    stderr.split('\n').find((line) => /error|assert/i.test(line) || RESOURCE_EXHAUSTION.test(line)) ?? '';
  const isCrash =
    (killedBy === null || CRASH_SIGNALS.includes(killedBy)) && !RESOURCE_EXHAUSTION.test(stderr);
  const exitDescription = timedOut
    ? `timed out reading ${currentPath}`
    : `${killedBy ?? `exit code ${code}`}`;
  return {
    type: isCrash ? 'crashed' : 'stopped',
    timedOut,
    reason:
      errorLine === '' ? exitDescription : `${exitDescription}: ${errorLine.slice(0, REASON_CHARS_MAX)}`,
  };
}

/** The last line of a process that ended early may be incomplete. */
function parseLine(text: string): Readonly<Record<string, unknown>> {
  try {
    return Object(JSON.parse(text)) as Record<string, unknown>;
  } catch {
    return {};
  }
}
