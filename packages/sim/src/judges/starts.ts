/**
 * The judge of watches from now on. Such a watch begins after everything that any replica had told when it was asked
 * for, and before every change that came in later at the same replica. So a client is told what it does next, and not
 * what it knew before.
 */
import { type CommandResult, type Revision, revisionMade } from '@kvd/protocol';
import { crc32 } from 'node:zlib';
import { safety } from './violation.js';

/** A watch from now on. */
interface Start {
  readonly askedAt: number;
  /** The highest revision that any client had been told when the watch was asked for. */
  readonly known: Revision;
  /** The revision after which the watch began; null: it has not begun yet. */
  after: Revision | null;
}

interface Change {
  readonly askedAt: number;
  readonly revision: Revision;
}

/** Where a command came in, and where it came in first. */
interface Asked {
  readonly at: Set<Door>;
  readonly askedAt: number;
}

/** The changes and watches that were asked for at one replica. */
interface Door {
  readonly replicaId: number;
  /** Did a change come in again, which may have been done long before? Watches begin before it, too. */
  hasRepeats: boolean;
  readonly starts: Start[];
  readonly changes: Change[];
}

export class Starts {
  /** The highest revision that any replica has told. */
  private latest: Revision = 0;
  /** Numbers everything that comes in. */
  private count = 0;
  private readonly doors = new Map<number, Door>();
  /** The commands that were asked for, by their checksums. */
  private readonly asked = new Map<number, Asked>();

  told(revision: Revision): void {
    this.latest = Math.max(this.latest, revision);
  }

  /** Called when a command comes in. Returns the function that judges its result. */
  onCommand(replicaId: number, command: Uint8Array): (result: CommandResult) => void {
    const name = crc32(command);
    const door = this.doorOf(replicaId);
    door.hasRepeats ||= this.asked.has(name);
    const asked = this.asked.get(name) ?? { at: new Set(), askedAt: this.count++ };
    this.asked.set(name, asked);
    asked.at.add(door);
    return (result) => {
      const revision = revisionMade(result);
      // If another replica was asked for the same command, that one may have done it long before.
      if (revision === 0 || asked.at.size > 1) return;
      const { askedAt } = asked;
      door.changes.push({ askedAt, revision });
      for (const start of door.starts) judge(door, start);
    };
  }

  /** Called when a watch from now on is asked for. Returns the function that judges where it begins. */
  onWatch(replicaId: number): (after: Revision) => void {
    const door = this.doorOf(replicaId);
    const start: Start = { askedAt: this.count++, known: this.latest, after: null };
    door.starts.push(start);
    return (after) => {
      start.after = after;
      judge(door, start);
    };
  }

  private doorOf(replicaId: number): Door {
    const door = this.doors.get(replicaId) ?? { replicaId, hasRepeats: false, starts: [], changes: [] };
    this.doors.set(replicaId, door);
    return door;
  }
}

function judge({ replicaId, hasRepeats, changes }: Door, { askedAt, known, after }: Start): void {
  if (after === null) return;
  const wrong = (what: string): Error =>
    safety('now', `replica ${replicaId} began a watch from now on after revision ${after}; ${what}`);
  if (after < known && !hasRepeats) throw wrong(`${known} was known before`);
  const missed = changes.find((change) => change.askedAt > askedAt && change.revision <= after);
  if (missed !== undefined) throw wrong(`${missed.revision} was asked for there later`);
}
