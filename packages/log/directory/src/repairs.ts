/**
 * The repair history of a data directory: when its log or its state (the key-value data) was found damaged and
 * replaced. It is kept in the file `repairs`, because a disk that has corrupted data may do so again.
 */
import { StoreError } from '@kvd/storage';
import type { DirectoryDisk } from './directory-disk.js';

export interface Repair {
  /** By the clock of the machine. */
  readonly atMs: number;
  /**
   * `log`: log and state were quarantined (moved aside), and the replica continued as if it had lost its disk. `state`:
   * only the state was rebuilt.
   */
  readonly part: 'log' | 'state';
  readonly reason: string;
}

/** Only the most recent repairs are kept. */
const REPAIRS_MAX = 20;

/** Oldest first. Unreadable entries are left out. */
export function readRepairs(disk: DirectoryDisk): readonly Repair[] {
  try {
    const text = disk.readText('repairs') ?? '[]';
    const parsed: unknown = JSON.parse(text);
    return Array.isArray(parsed) ? (parsed as Repair[]) : [];
  } catch (error) {
    if (error instanceof StoreError || error instanceof SyntaxError) return [];
    throw error;
  }
}

/**
 * Records a repair and returns the whole history. Startup calls this before it repairs, and may crash and try again. So
 * a repair with the same part and reason as the last entry replaces that entry.
 */
export function recordRepair(disk: DirectoryDisk, part: Repair['part'], reason: string): readonly Repair[] {
  const before = readRepairs(disk);
  const last = before.at(-1);
  const others = last?.part === part && last.reason === reason ? before.slice(0, -1) : before;
  const repairs = [...others, { atMs: disk.nowMs(), part, reason }].slice(-REPAIRS_MAX);
  disk.writeText('repairs', `${JSON.stringify(repairs)}\n`);
  return repairs;
}
