/**
 * Runs the user's program CMD as a child process, and forwards signals to it, as in `kvctl lock NAME -- CMD` and `kvctl
 * watch KEY -- CMD`. The program writes to kvctl's own stdout and stderr.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import type { Output } from '../io/output.js';
import { exitCodeOfSignal, type StopHandler, type StopSignal, pollUntil } from '../stop.js';
import { isInForeground, ProcessTree } from './process-tree.js';

/** The exit codes of a shell when a program does not exist, and when it cannot be run. */
const NOT_FOUND = 127;
const NOT_RUNNABLE = 126;
const SPAWN_ERROR_REASONS: Readonly<Record<string, string>> = {
  ENOENT: 'there is no such program',
  EACCES: 'it is not executable',
};

/** Grace period between SIGTERM and SIGKILL when kvctl is asked to stop. */
const STOP_GRACE_MS = 10_000;
/** Grace period between SIGTERM and SIGKILL when the program has lost its lock, leadership or job (see `Permit`). */
const LOST_PERMIT_GRACE_MS = 5_000;
/** Time for background processes to exit on their own after the program. */
const SETTLE_MS = 250;

export interface ProgramOptions {
  readonly argv: readonly string[];
  /** Variables to add to kvctl's own environment. */
  readonly env: Readonly<Record<string, string>>;
  /** The content of its stdin. Undefined: it shares kvctl's stdin. */
  readonly input?: string;
  /** The lock, leadership or job under which the program runs. The program is terminated if it is lost. */
  readonly permit?: Permit;
  readonly stop: StopHandler;
  readonly out: Output;
}

/** A revocable permission to run, such as a lock. No process of the program may outlive it. */
export interface Permit {
  /** Fires when the permit is lost. */
  readonly signal: AbortSignal;
  /** The TTL of its lease: how long the permit lasts once kvctl is dead. */
  readonly ttlMs: number;
}

/**
 * Runs the program and returns its exit code, or 128 plus the number of the signal that killed it. The program stays in
 * kvctl's process group and so keeps its terminal: Ctrl-C and Ctrl-Z reach both.
 */
export async function runProgram({ argv, env, input, permit, stop, out }: ProgramOptions): Promise<number> {
  const [file = '', ...args] = argv;
  const processTree = new ProcessTree();
  const child = spawn(file, args, {
    stdio: [input === undefined ? 'inherit' : 'pipe', 'inherit', 'inherit'],
    env: { ...process.env, ...env, ...processTree.env },
  });
  // The program may close its stdin early.
  child.stdin?.on('error', () => undefined).end(input);
  const { pid } = child;
  if (pid === undefined) return reportSpawnError(child, file, out);
  // A program that changed its user cannot be signaled.
  child.on('error', () => undefined);
  processTree.addProcess(pid);
  // On Windows, Node.js terminates its child processes when it exits.
  const needsWatchdog = permit !== undefined && process.platform !== 'win32';
  const dismissWatchdog = needsWatchdog ? startWatchdog(processTree.mark, pid, permit) : null;
  let wasSignaled = false;
  const onSignal = (name: StopSignal): void => {
    // The terminal has already sent Ctrl-C or Ctrl-\ to the program, so do not forward it.
    if (/^SIG(INT|QUIT)$/.test(name) && isInForeground()) return;
    wasSignaled = true;
    if (name === 'SIGTERM') void processTree.terminate(STOP_GRACE_MS);
    else if (name === 'SIGHUP' && process.platform !== 'win32') child.kill(name);
    else processTree.signal(name);
  };
  const onPermitLost = (): void => void processTree.terminate(LOST_PERMIT_GRACE_MS);
  const unsubscribe = stop.subscribe(onSignal);
  permit?.signal.addEventListener('abort', onPermitLost);
  if (permit?.signal.aborted) onPermitLost();
  const exitCode = await new Promise<number>((resolve) => {
    child.on('exit', (code, signal) => resolve(code ?? exitCodeOfSignal(signal ?? 'SIGKILL')));
  });
  processTree.removeProcess(pid);
  // The program has exited, but its descendants may not have. Terminate all of them if kvctl forwarded a signal, or if
  // a signal killed a program that ran under a permit.
  if (wasSignaled || (permit !== undefined && child.signalCode !== null))
    await processTree.terminate(STOP_GRACE_MS);
  else if (permit !== undefined) await terminateBackgroundProcesses(processTree, file, out);
  await processTree.termination;
  unsubscribe();
  permit?.signal.removeEventListener('abort', onPermitLost);
  dismissWatchdog?.();
  return exitCode;
}

/**
 * Terminates the background processes that a program left behind when it exited on its own. A process that started its
 * own session is a daemon and is left running.
 */
async function terminateBackgroundProcesses(
  processTree: ProcessTree,
  file: string,
  out: Output,
): Promise<void> {
  // `alive(true)` lists the running processes except daemons.
  let left: number[] = [];
  if (await pollUntil(SETTLE_MS, () => (left = processTree.alive(true)).length === 0, SETTLE_MS / 10)) return;
  out.log(`kvctl: ${file} has exited; terminating its background processes (process ${left.join(', ')})`);
  await processTree.terminate(STOP_GRACE_MS, { sparesDaemons: true });
}

async function reportSpawnError(child: ChildProcess, file: string, out: Output): Promise<number> {
  const [{ code, message }] = await once(child, 'error');
  out.log(`kvctl: cannot run ${file}: ${SPAWN_ERROR_REASONS[code] ?? message}`);
  return code === 'ENOENT' ? NOT_FOUND : NOT_RUNNABLE;
}

/**
 * Starts a watchdog that terminates the program if kvctl is killed (kill -9) and cannot do so itself. The watchdog is a
 * shell that reads a pipe from kvctl, which closes without any input if kvctl dies. The shell has its own session, so
 * that Ctrl-C does not kill it. `mark` is the random id in the environment of the program's processes, by which
 * end-orphans.ts finds them. Returns a function that dismisses the watchdog.
 */
function startWatchdog(mark: string, pid: number, { ttlMs }: Permit): () => void {
  // Once kvctl is dead, nothing renews the lease, so every process must have exited before the TTL runs out.
  const graceMs = Math.min(LOST_PERMIT_GRACE_MS, ttlMs / 2);
  const argv = [
    process.execPath,
    fileURLToPath(new URL('./end-orphans.js', import.meta.url)),
    mark,
    String(pid),
    String(graceMs),
  ];
  // `read` succeeds if kvctl writes "done". If the pipe just closes, the shell runs `argv`.
  const shell = spawn('/bin/sh', ['-c', 'read -r word || exec "$@"', 'sh', ...argv], {
    detached: true,
    stdio: ['pipe', 'ignore', 'ignore'],
  });
  // Without a shell the program runs unguarded.
  shell.on('error', () => undefined);
  shell.stdin?.on('error', () => undefined);
  shell.unref();
  return () => shell.stdin?.end('done\n');
}
