/**
 * Reads and writes the pid files of a local development cluster. Each file also records the start time of the process,
 * so that an unrelated process that reuses the pid is not mistaken for it. Never sends a signal.
 */
import { execFileSync } from 'node:child_process';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { refused } from '../errors.js';
import { parseObject } from '../http.js';
import { statOf } from '../program/process-tree.js';

export interface RunningProcess {
  readonly pid: number;
  readonly state: 'running' | 'paused';
}

/**
 * Records `pid` as running.
 * @throws Error if it has already exited
 */
export function writeProcessFile(file: string, pid: number): void {
  const found = lookUp(pid);
  if (found === null) throw new Error(`process ${pid} exited immediately`);
  writeFileSync(file, `${JSON.stringify({ pid, startTime: found.startTime })}\n`);
}

/** Returns the process recorded in `file`, or null if it is not running. */
export function readProcessFile(file: string): RunningProcess | null {
  try {
    const { pid, startTime } = parseObject(readFileSync(file, 'utf8'));
    if (typeof pid !== 'number' || !Number.isSafeInteger(pid) || pid <= 1) return null;
    const found = lookUp(pid);
    // State T means stopped by a signal such as SIGSTOP.
    return found !== null && found.startTime === startTime
      ? { pid, state: found.state === 'T' ? 'paused' : 'running' }
      : null;
  } catch {
    return null;
  }
}

export function removeProcessFile(file: string): void {
  rmSync(file, { force: true });
}

/**
 * Locks the directory for this process. Returns a function that releases it.
 * @throws CliError refused while another `npm start` holds it
 */
export function lockClusterDirectory(dir: string): () => void {
  const file = path.join(dir, 'start.pid');
  const holder = readProcessFile(file);
  if (holder !== null && holder.pid !== process.pid) {
    throw refused(`the cluster in ${dir} is already up: npm start is running as process ${holder.pid}`);
  }
  writeProcessFile(file, process.pid);
  return () => removeProcessFile(file);
}

/** Returns null for a process that is gone, and for a zombie (exited, but not yet reaped by its parent). */
function lookUp(pid: number): { state: string; startTime: string } | null {
  const [state = 'Z', startTime = ''] = process.platform === 'linux' ? lookUpInProc(pid) : lookUpByPs(pid);
  return state === 'Z' ? null : { state, startTime };
}

/** Returns the state letter and the start time from /proc/PID/stat. Both are undefined if the process is gone. */
function lookUpInProc(pid: number): (string | undefined)[] {
  const fields = statOf(pid);
  return [fields[0], fields[19]];
}

function lookUpByPs(pid: number): string[] {
  try {
    const options = { encoding: 'utf8', env: { ...process.env, LC_ALL: 'C' }, stdio: 'pipe' } as const;
    const line = execFileSync('ps', ['-o', 'state=,lstart=', '-p', String(pid)], options).trim();
    return [line.charAt(0), line.split(/\s+/).slice(1).join(' ')];
  } catch {
    return [];
  }
}
