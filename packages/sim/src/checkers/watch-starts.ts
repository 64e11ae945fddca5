/**
 * The invariant checker for watches that start at the current revision. Such a watch must start after every revision
 * that any replica had reported when the watch was requested, and before every change that arrived later at the same
 * replica. A client therefore receives events for its subsequent writes, and none for what it had already seen.
 */
import { type CommandResult, type Revision, revisionMade } from '@kvd/protocol';
import { crc32 } from 'node:zlib';
import { safety } from './violation.js';

/** A watch that starts at the current revision. */
interface WatchStart {
  readonly askedAt: number;
  /** The highest revision reported to any client when the watch was requested. */
  readonly known: Revision;
  /** The revision after which the watch started, or null if it has not started yet. */
  after: Revision | null;
}

interface Change {
  readonly askedAt: number;
  readonly revision: Revision;
}

/** The replicas at which a command arrived, and its position in the order of first arrival. */
interface CommandArrival {
  readonly at: Set<ReplicaArrivals>;
  readonly askedAt: number;
}

/** The changes and watches that were requested at one replica. */
interface ReplicaArrivals {
  readonly replicaId: number;
  /**
   * True if a retried change arrived, which may have been applied long before. Watches start before such a change, too.
   */
  hasRepeats: boolean;
  readonly starts: WatchStart[];
  readonly changes: Change[];
}

export class WatchStartChecker {
  /** The highest revision that any replica has reported. */
  private latest: Revision = 0;
  /** Assigns sequence numbers to incoming requests. */
  private count = 0;
  private readonly doors = new Map<number, ReplicaArrivals>();
  /** The commands received, by checksum. */
  private readonly asked = new Map<number, CommandArrival>();

  told(revision: Revision): void {
    this.latest = Math.max(this.latest, revision);
  }

  /** Called when a command arrives. Returns a function that checks its result. */
  onCommand(replicaId: number, command: Uint8Array): (result: CommandResult) => void {
    const name = crc32(command);
    const arrivals = this.doorOf(replicaId);
    arrivals.hasRepeats ||= this.asked.has(name);
    const asked = this.asked.get(name) ?? { at: new Set(), askedAt: this.count++ };
    this.asked.set(name, asked);
    asked.at.add(arrivals);
    return (result) => {
      const revision = revisionMade(result);
      // If the same command was also sent to another replica, that replica may have applied it long before.
      if (revision === 0 || asked.at.size > 1) return;
      const { askedAt } = asked;
      arrivals.changes.push({ askedAt, revision });
      for (const start of arrivals.starts) checkStart(arrivals, start);
    };
  }

  /** Called when a watch from the current revision is requested. Returns a function that checks where it starts. */
  onWatch(replicaId: number): (after: Revision) => void {
    const arrivals = this.doorOf(replicaId);
    const start: WatchStart = { askedAt: this.count++, known: this.latest, after: null };
    arrivals.starts.push(start);
    return (after) => {
      start.after = after;
      checkStart(arrivals, start);
    };
  }

  private doorOf(replicaId: number): ReplicaArrivals {
    const arrivals = this.doors.get(replicaId) ?? { replicaId, hasRepeats: false, starts: [], changes: [] };
    this.doors.set(replicaId, arrivals);
    return arrivals;
  }
}

function checkStart(
  { replicaId, hasRepeats, changes }: ReplicaArrivals,
  { askedAt, known, after }: WatchStart,
): void {
  if (after === null) return;
  const wrong = (what: string): Error =>
    safety('now', `replica ${replicaId} started a watch for new events after revision ${after}; ${what}`);
  if (after < known && !hasRepeats) throw wrong(`revision ${known} was already known`);
  const missed = changes.find((change) => change.askedAt > askedAt && change.revision <= after);
  if (missed !== undefined)
    throw wrong(`the change at revision ${missed.revision} was requested there later`);
}
