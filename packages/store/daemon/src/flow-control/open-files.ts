/**
 * Derives the connection limit from the file descriptor limit, so that the log and state stores can always open files.
 * A log that cannot open its next file fails, and the replica fails with it.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { type Clock, every, type Timer } from '@kvd/host';
import { DEFAULT_HTTP_LIMITS } from '../http/http-limits.js';
import type { Fields } from '../logging/fields.js';

/**
 * The file descriptors that connections must leave free, mostly for the LevelDB stores. LevelDB memory-maps its first
 * 1,000 table files, which needs no descriptors. It keeps further table files open, using up to a fifth of the
 * process's limit. The rest of this number is for files being written, peer connections and the process itself.
 */
const STORE_FILES = 3_200;

/** Returns the process's limit on open files, or Infinity if the system does not report it. */
export function openFilesMax(limits = '/proc/self/limits'): number {
  try {
    const [, max = ''] = /^Max open files +(\d+)/m.exec(readFileSync(limits, 'utf8')) ?? [];
    return max === '' ? Number.POSITIVE_INFINITY : Number(max);
  } catch {
    return Number.POSITIVE_INFINITY;
  }
}

/** Returns the number of files and connections that the process has open, or NaN if the system does not report it. */
export function openFiles(): number {
  try {
    return readdirSync('/proc/self/fd').length;
  } catch {
    return Number.NaN;
  }
}

/** Returns the connection limit of each port. If the file limit is low, half of it is reserved for the stores. */
export function connectionLimitFor(filesMax: number, ports = 1): number {
  const reservedForStores = Math.min(STORE_FILES, Math.ceil(filesMax / 2));
  return Math.min(DEFAULT_HTTP_LIMITS.connections, Math.floor((filesMax - reservedForStores) / ports));
}

const CHECK_INTERVAL_MS = 30_000;
/** The fraction of the limit above which a warning is logged. */
const WARN_FRACTION = 0.95;

/**
 * Logs a warning when the process is running out of file descriptors, because connections are then dropped silently.
 */
export function watchOpenFiles(
  clock: Clock,
  warn: (fields: Fields) => void,
  counts = () => ({ open: openFiles(), max: openFilesMax() }),
): Timer {
  return every(clock, CHECK_INTERVAL_MS, () => {
    const { open, max } = counts();
    if (open > WARN_FRACTION * max)
      warn({ open, max, reason: `${open} of ${max} file descriptors are in use: raise ulimit -n` });
  });
}
