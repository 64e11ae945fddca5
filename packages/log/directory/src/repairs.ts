/**
 * The record of the repairs of a data directory: when its log or its state (the key-value data) was found damaged and
 * replaced. It is kept in the file `repairs`, because a disk that has corrupted data may do so again.
 */
import { StoreError } from '@kvd/storage';
import type { DirectoryDisk } from './directory-disk.js';

export interface Repair {
  /** By the clock of the machine. */
  readonly atMs: number;
  /**
   * `log`: log and state were quarantined (moved aside), and the replica continued as if it had lost its disk. `state`:
   * only the state or its snapshot was rebuilt. `history`: old slots of the log were copied from a peer, or dropped.
   * `divergence`: an application's machine differed from the majority's, which implies nothing about the disk.
   */
  readonly part: 'log' | 'state' | 'history' | 'divergence';
  readonly reason: string;
  /** How many earlier repairs of this part are no longer listed. */
  readonly earlier?: number;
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
 * Records a repair and returns all repairs. Startup calls this before it repairs, and may crash and try again. So
 * a repair with the same part and reason as the last entry replaces that entry.
 */
export function recordRepair(disk: DirectoryDisk, part: Repair['part'], reason: string): readonly Repair[] {
  const before = readRepairs(disk);
  const last = before.at(-1);
  // The same slots may well be damaged twice.
  const isRepeated = part !== 'history' && last?.part === part && last.reason === reason;
  const repairs = withinLimit([
    ...(isRepeated ? before.slice(0, -1) : before),
    { ...(isRepeated && last), atMs: disk.nowMs(), part, reason },
  ]);
  disk.writeText('repairs', `${JSON.stringify(repairs)}\n`);
  return repairs;
}

/** Drops the oldest repair that a later one of its part can count. */
function withinLimit(repairs: Repair[]): readonly Repair[] {
  if (repairs.length <= REPAIRS_MAX) return repairs;
  const laterOf = ({ part }: Repair, at: number): number =>
    repairs.findIndex((each, i) => i > at && each.part === part);
  const at = repairs.findIndex((repair, i) => laterOf(repair, i) >= 0);
  const dropped = repairs[at] as Repair;
  const next = laterOf(dropped, at);
  const counting = repairs[next] as Repair;
  return repairs.with(next, { ...counting, earlier: countRepairs([dropped, counting]) - 1 }).toSpliced(at, 1);
}

export function countRepairs(repairs: readonly Repair[]): number {
  return repairs.reduce((count, { earlier = 0 }) => count + 1 + earlier, 0);
}
