/**
 * Detects duplicate incarnations: two processes that run on copies of one data directory (S5). They vote under one
 * identity, and neither knows what the other has promised.
 *
 * Rule: a process has one connection to this replica. If a second one arrives and both still respond, there are two
 *   processes, and from then on the messages of both are ignored. Once one has been alone for a while, the leader
 *   accepts its messages again, but only to notify it that its directory is lost: it returns with an empty one, and
 *   learns everything from the others. A replica that does not lead eventually trusts the remaining process. It may
 *   need its vote to elect a leader, and an operator could do no better.
 * Why only the leader: for as long as the peer was ignored, a quorum continued without it. So at most a minority loses
 *   its directories, even if all replicas were copied.
 */
import type { Identity, Incarnation, ReplicaId } from '@kvd/paxos';
import { CLOSE } from '@kvd/socket';
import type { PeerInlet } from './peer-inlet.js';

/** Two processes that run as one replica, and the addresses that they advertise. */
export interface TwinReport {
  readonly id: ReplicaId;
  readonly addresses: readonly string[];
}

interface Twin {
  readonly id: ReplicaId;
  readonly addresses: Set<string>;
  /** When both were last seen at the same time. */
  seenMs: number;
  /** The connection of the remaining process, whose messages are ignored. */
  muted: PeerInlet | null;
}

export interface TwinsHost {
  /** How long one process must be alone: longer than a leader leads without a quorum. Both redial every second. */
  readonly aloneMs: number;
  /** Does this replica lead, with a responsive quorum? */
  isLeading(): boolean;
  /**
   * Accepts messages on the connection again. If `isLost` is true, the contents of the peer's directory are considered
   * lost.
   */
  readmit(inlet: PeerInlet, peer: Identity, isLost: boolean): void;
  log(level: 'error', event: string, about: string, fields: Readonly<Record<string, unknown>>): void;
}

/** After this multiple of aloneMs, a replica that does not lead trusts the remaining process. */
const BELIEVED_AFTER = 6;
/** More incarnations than a cluster has replicas. The oldest are forgotten. */
const KNOWN_MAX = 64;

export class Twins {
  private readonly known = new Map<Incarnation, Twin>();
  private readonly timers = new Set<NodeJS.Timeout>();

  constructor(private readonly host: TwinsHost) {}

  /** Pairs of processes that were both connected recently, and those of which one remains and may not vote yet. */
  get reports(): readonly TwinReport[] {
    const sinceMs = performance.now() - this.host.aloneMs;
    return [...this.known.values()]
      .filter(({ seenMs, muted }) => seenMs > sinceMs || (muted !== null && muted.isOpen && muted.isMuted))
      .map(({ id, addresses }) => ({ id, addresses: [...addresses].sort() }));
  }

  /** Returns false if everything that arrives on the new connection is to be ignored. */
  admit(inlet: PeerInlet, peer: Identity): boolean {
    const twin = this.known.get(peer.incarnation);
    if (twin === undefined) return true;
    twin.muted = inlet;
    this.tryLater(inlet, peer, twin);
    return false;
  }

  /** Closes the older of two connections, or both if each has its own process. */
  async compare(peer: Identity, older: PeerInlet, newer: PeerInlet): Promise<void> {
    const alive = await Promise.all([older.answers(), newer.answers()]);
    if (alive.includes(false)) {
      older.close(CLOSE.replaced, 'a newer connection of this replica took its place');
      return;
    }
    const { replicaId: id, incarnation } = peer;
    const twin = this.known.get(incarnation) ?? { id, addresses: new Set(), seenMs: 0, muted: null };
    this.known.delete(incarnation);
    this.known.set(incarnation, twin);
    for (const [oldest] of this.known) if (this.known.size > KNOWN_MAX) this.known.delete(oldest);
    twin.seenMs = performance.now();
    for (const { theirs } of [older, newer]) if (theirs !== null) twin.addresses.add(theirs.address);
    const reason = reasonOf(twin);
    this.host.log('error', 'peer-twins', incarnation, { peer: id, addresses: [...twin.addresses], reason });
    for (const inlet of [older, newer]) inlet.close(CLOSE.twins, reason);
  }

  close(): void {
    for (const timer of this.timers) clearTimeout(timer);
  }

  private tryLater(inlet: PeerInlet, peer: Identity, twin: Twin): void {
    const { aloneMs } = this.host;
    const timer = setTimeout(() => {
      this.timers.delete(timer);
      if (!inlet.isOpen) return;
      const sinceMs = performance.now() - twin.seenMs;
      const isLost = this.host.isLeading();
      const isOver = sinceMs >= (isLost ? aloneMs : BELIEVED_AFTER * aloneMs);
      if (isOver && !isLost) this.known.delete(peer.incarnation);
      if (isOver) this.host.readmit(inlet, peer, isLost);
      // The process will redial. The reason explains why it has to wait.
      else inlet.close(CLOSE.twins, reasonOf(twin));
    }, aloneMs);
    this.timers.add(timer);
  }
}

function reasonOf({ id }: Twin): string {
  return `two processes run as replica ${id}, on copies of one data directory`;
}
