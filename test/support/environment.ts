/** The environment that a process was started with. Linux only. */
import { readFileSync } from 'node:fs';

export function environmentOf(pid: number): Readonly<Record<string, string>> {
  const lines = readFileSync(`/proc/${pid}/environ`, 'utf8').split('\0');
  return Object.fromEntries(lines.map((line) => line.split(/=(.*)/s, 2)));
}
