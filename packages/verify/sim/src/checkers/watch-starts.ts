/**
 * The simulator's invariant checker for watches that start at the current revision. It enforces two bounds:
 *
 * 1. The watch starts after every revision that any replica had reported when the watch was requested. The client
 * therefore gets no events for what it has already seen.
 *
 * 2. The watch starts before every write that arrived later at the same replica. The client therefore gets
 * events for its subsequent writes.
 */
import { type CommandResult, type Revision, createdRevisionOf } from '@kvd/store-protocol';
import { crc32 } from 'node:zlib';
import { safety } from './violation.js';

/** A watch that starts at the current revision. */
interface WatchStart {
  /** Its position in the order in which requests arrived at the replicas. */
  readonly arrivalIndex: number;
  /** The highest revision reported to any client when the watch was requested, or 0 if bound 1 does not apply. */
  knownRevision: Revision;
  /** The revision after which the watch started, or null if it has not started yet. */
  startedAfter: Revision | null;
}

/** A write that created a revision. */
interface ObservedWrite {
  readonly arrivalIndex: number;
  readonly revision: Revision;
}

/** The replicas at which a command arrived, and its position in the order of first arrival. */
interface CommandArrival {
  readonly replicas: Set<ReplicaArrivals>;
  readonly arrivalIndex: number;
}

/** The writes and watches that were requested at one replica. */
interface ReplicaArrivals {
  readonly replicaId: number;
  /**
   * True if a retried write arrived here. The write's first attempt may have been applied long ago. Bound 2 then makes
   * the replica start the watch at that old revision, so bound 1 is not checked.
   */
  hasRetries: boolean;
  readonly watches: WatchStart[];
  readonly writes: ObservedWrite[];
  /** The `arrivalIndex` of each command that has no result yet. */
  readonly unanswered: Set<number>;
}

export class WatchStartChecker {
  /** The highest revision that any replica has reported. */
  private latestRevision: Revision = 0;
  /** The next `arrivalIndex`. Commands and watches at all replicas share this counter. */
  private nextArrivalIndex = 0;
  private readonly byReplica = new Map<number, ReplicaArrivals>();
  /** The commands received, by checksum. A checksum that is seen twice means a retry. */
  private readonly commands = new Map<number, CommandArrival>();

  onRevisionReported(revision: Revision): void {
    this.latestRevision = Math.max(this.latestRevision, revision);
  }

  /** Called when a command arrives. Returns a function that checks its result. */
  onCommand(replicaId: number, command: Uint8Array): (result: CommandResult) => void {
    const checksum = crc32(command);
    const arrivals = this.arrivalsAt(replicaId);
    arrivals.hasRetries ||= this.commands.has(checksum);
    const arrival = this.commands.get(checksum) ?? {
      replicas: new Set(),
      arrivalIndex: this.nextArrivalIndex++,
    };
    this.commands.set(checksum, arrival);
    arrival.replicas.add(arrivals);
    arrivals.unanswered.add(arrival.arrivalIndex);
    return (result) => {
      arrivals.unanswered.delete(arrival.arrivalIndex);
      const revision = createdRevisionOf(result);
      // Revision 0 means that the command changed nothing. If the same command was also sent to another replica, that
      // replica may have applied it long before.
      if (revision === 0 || arrival.replicas.size > 1) return;
      const { arrivalIndex } = arrival;
      arrivals.writes.push({ arrivalIndex, revision });
      for (const watch of arrivals.watches) checkStart(arrivals, watch);
    };
  }

  /** Called when a watch from the current revision is requested. Returns a function that checks where it starts. */
  onWatch(replicaId: number): (startedAfter: Revision) => void {
    const arrivals = this.arrivalsAt(replicaId);
    const watch: WatchStart = {
      arrivalIndex: this.nextArrivalIndex++,
      knownRevision: this.latestRevision,
      startedAfter: null,
    };
    arrivals.watches.push(watch);
    return (startedAfter) => {
      watch.startedAfter = startedAfter;
      // A replica that does not know the outcome of a later write starts early, so as not to miss it.
      if ([...arrivals.unanswered].some((index) => index > watch.arrivalIndex)) watch.knownRevision = 0;
      checkStart(arrivals, watch);
    };
  }

  private arrivalsAt(replicaId: number): ReplicaArrivals {
    const arrivals = this.byReplica.get(replicaId) ?? {
      replicaId,
      hasRetries: false,
      watches: [],
      writes: [],
      unanswered: new Set(),
    };
    this.byReplica.set(replicaId, arrivals);
    return arrivals;
  }
}

function checkStart(
  { replicaId, hasRetries, writes }: ReplicaArrivals,
  { arrivalIndex, knownRevision, startedAfter }: WatchStart,
): void {
  if (startedAfter === null) return;
  const violation = (what: string): Error =>
    safety(
      'now',
      `replica ${replicaId} started a watch for new events after revision ${startedAfter}; ${what}`,
    );
  if (startedAfter < knownRevision && !hasRetries)
    throw violation(`revision ${knownRevision} was already known`);
  const missed = writes.find((write) => write.arrivalIndex > arrivalIndex && write.revision <= startedAfter);
  if (missed !== undefined)
    throw violation(`the change at revision ${missed.revision} was requested there later`);
}
