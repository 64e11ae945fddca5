/**
 * The notes on what was set aside or rebuilt, and when. They stay in the file `repairs` of the data directory, for a
 * disk that damaged something may do so again.
 */
import { StoreError } from '../../errors.js';
import type { DirectoryDisk } from './directory-disk.js';

export interface Repair {
  /** By the clock of the machine. */
  readonly atMs: number;
  /** `log`: everything was set aside, and the replica went on like one that lost its disk. `state`: it was rebuilt. */
  readonly part: 'log' | 'state';
  readonly reason: string;
}

/** The latest ones are kept. */
const REPAIRS_MAX = 20;

/** The oldest comes first. Notes that cannot be read are left out. */
export function repairsIn(disk: DirectoryDisk): readonly Repair[] {
  try {
    const text = disk.readText('repairs') ?? '[]';
    const parsed: unknown = JSON.parse(text);
    return Array.isArray(parsed) ? (parsed as Repair[]) : [];
  } catch (error) {
    if (error instanceof StoreError || error instanceof SyntaxError) return [];
    throw error;
  }
}

/** Returns all notes. A start calls it before the repair: if it is interrupted there, it repeats it, and it is noted once. */
export function noteRepair(disk: DirectoryDisk, part: Repair['part'], reason: string): readonly Repair[] {
  const before = repairsIn(disk);
  const last = before.at(-1);
  const others = last?.part === part && last.reason === reason ? before.slice(0, -1) : before;
  const repairs = [...others, { atMs: disk.nowMs(), part, reason }].slice(-REPAIRS_MAX);
  disk.writeText('repairs', `${JSON.stringify(repairs)}\n`);
  return repairs;
}
