/**
 * Limits the connections, so that the stores can always open files. A log that cannot open its next file has
 * failed, and the replica with it.
 */
import { readdirSync, readFileSync } from 'node:fs';
import type { Fields } from '../basics.js';
import { type Clock, every, type Timer } from '../clock.js';
import { DEFAULT_HTTP_LIMITS } from './http-server.js';

/**
 * LevelDB maps 1,000 tables without keeping files open, and opens further ones as files, up to a fifth of the
 * limit. The rest is for the files that it writes, for peers and for the process.
 */
const STORE_FILES = 3_200;

/** Returns how many files the process may open. Infinity when the system does not say. */
export function openFilesMax(limits = '/proc/self/limits'): number {
  try {
    const [, max = ''] = /^Max open files +(\d+)/m.exec(readFileSync(limits, 'utf8')) ?? [];
    return max === '' ? Number.POSITIVE_INFINITY : Number(max);
  } catch {
    return Number.POSITIVE_INFINITY;
  }
}

/** Returns how many files and connections the process has open. NaN when the system does not say. */
export function openFiles(): number {
  try {
    return readdirSync('/proc/self/fd').length;
  } catch {
    return Number.NaN;
  }
}

/** Returns how many connections each port may have open. When the limit is low, half of it is for the stores. */
export function connectionsFor(filesMax: number, ports = 1): number {
  const forStores = Math.min(STORE_FILES, Math.ceil(filesMax / 2));
  return Math.min(DEFAULT_HTTP_LIMITS.connections, Math.floor((filesMax - forStores) / ports));
}

const WATCH_MS = 30_000;
/** The share of the limit above which it warns. */
const SHARE_MAX = 0.95;

/** Says in the log when the process has hardly any open file left. Then connections end without a word. */
export function watchOpenFiles(
  clock: Clock,
  warn: (fields: Fields) => void,
  counts = () => ({ open: openFiles(), max: openFilesMax() }),
): Timer {
  return every(clock, WATCH_MS, () => {
    const { open, max } = counts();
    if (open > SHARE_MAX * max)
      warn({ open, max, reason: `${open} of ${max} open files are in use: raise ulimit -n` });
  });
}
