/** Starts and stops server processes, and reads their logs. */
import { type ChildProcess, spawn, type SpawnOptions } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync, readFileSync } from 'node:fs';

/** Starts a process that appends its stdout and stderr to `logFile`. */
export function spawnWithLog(
  command: string,
  args: readonly string[],
  logFile: string,
  options: SpawnOptions,
): ChildProcess {
  const log = openSync(logFile, 'a', 0o600);
  try {
    return spawn(command, args, { ...options, stdio: ['ignore', log, log] });
  } finally {
    closeSync(log);
  }
}

/** The last lines of a log, or '' if it cannot be read. */
export function readLogTail(logFile: string, lines: number): string {
  try {
    return readFileSync(logFile, 'utf8').trimEnd().split('\n').slice(-lines).join('\n');
  } catch {
    return '';
  }
}

export function hasExited(child: ChildProcess): boolean {
  return child.exitCode !== null || child.signalCode !== null;
}

export async function killAndWait(child: ChildProcess, signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
  if (hasExited(child) || child.pid === undefined) return;
  const exited = once(child, 'exit');
  child.kill(signal);
  await exited;
}

/** Sends SIGTERM, and SIGKILL if the process has not exited within `timeoutMs`. */
export async function stopGracefully(child: ChildProcess, timeoutMs: number): Promise<void> {
  const timer = setTimeout(() => child.kill('SIGKILL'), timeoutMs);
  await killAndWait(child, 'SIGTERM');
  clearTimeout(timer);
}
