/**
 * Detects duplicate incarnations. An incarnation is the unique id of a replica's data directory, so a duplicate means
 * that two processes run on copies of one directory. They vote under one identity, and neither knows what the other has
 * promised. That breaks safety rule S5 in PROTOCOL.md: votes belong to an incarnation.
 *
 * Rule: a process has one connection to this replica. If a second one arrives and both still respond, there are two
 *   processes, and from then on the messages of both are ignored ("muted"). Once only one process has been connected
 *   for a while, what happens depends on this replica's role:
 *   - The leader accepts its messages again, but only to tell it that its data directory counts as lost. The process
 *     then returns with an empty directory, and learns everything from the other replicas.
 *   - Any other replica waits longer, and then trusts the remaining process. That vote may be needed to elect a
 *     leader, and an operator could do no better.
 * Why only the leader: it still leads, so a quorum continued without the peer for as long as the peer was ignored. So
 *   at most a minority of replicas lose their directories, even if all of them were copied.
 */
import type { Identity, Incarnation, ReplicaId } from '@kvd/paxos';
import type { LogEvent } from '@kvd/log-core';
import { clearTimeout, CLOSE, performance, setTimeout } from '@kvd/socket';
import type { InboundPeerConnection } from './inbound-peer-connection.js';

/** Two processes that run as one replica, and the addresses that they advertise. */
export interface DuplicateIncarnationReport {
  readonly id: ReplicaId;
  readonly addresses: readonly string[];
}

interface DuplicateIncarnation {
  readonly id: ReplicaId;
  readonly addresses: Set<string>;
  /** When both were last seen at the same time. */
  seenMs: number;
  /** The connection of the remaining process, whose messages are ignored. */
  muted: InboundPeerConnection | null;
}

export interface DuplicateDetectorHost {
  /**
   * How long one process must be the only one connected before its messages are accepted again. This is longer than a
   * leader keeps leading without a quorum. A second process would be noticed, because each redials every second.
   */
  readonly aloneMs: number;
  /** Does this replica lead, with a responsive quorum? */
  isLeading(): boolean;
  /**
   * Accepts messages on the connection again. If `isLost` is true, the contents of the peer's directory are considered
   * lost.
   */
  readmit(inbound: InboundPeerConnection, peer: Identity, isLost: boolean): void;
  log(level: 'error', event: LogEvent, key: string, fields: Readonly<Record<string, unknown>>): void;
}

/** After this multiple of aloneMs, a replica that does not lead trusts the remaining process. */
const NON_LEADER_WAIT_FACTOR = 6;
/** The most duplicates that are remembered: more than a cluster has replicas. The oldest are forgotten. */
const DUPLICATES_MAX = 64;

export class DuplicateIncarnationDetector {
  private readonly duplicates = new Map<Incarnation, DuplicateIncarnation>();
  private readonly timers = new Set<NodeJS.Timeout>();

  constructor(private readonly host: DuplicateDetectorHost) {}

  /** The duplicates whose two processes were both connected recently, or whose remaining process is still muted. */
  get reports(): readonly DuplicateIncarnationReport[] {
    const sinceMs = performance.now() - this.host.aloneMs;
    return [...this.duplicates.values()]
      .filter(({ seenMs, muted }) => seenMs > sinceMs || (muted !== null && muted.isOpen && muted.isMuted))
      .map(({ id, addresses }) => ({ id, addresses: [...addresses].sort() }));
  }

  /** Returns false if everything that arrives on the new connection is to be ignored. */
  admit(inbound: InboundPeerConnection, peer: Identity): boolean {
    const duplicate = this.duplicates.get(peer.incarnation);
    if (duplicate === undefined) return true;
    duplicate.muted = inbound;
    this.scheduleReadmission(inbound, peer, duplicate);
    return false;
  }

  /**
   * Pings two connections from the same incarnation. If both answer, there are two processes: records the duplicate and
   * closes both connections. Otherwise treats it as a reconnect, and closes only the older connection.
   */
  async checkForDuplicate(
    peer: Identity,
    older: InboundPeerConnection,
    newer: InboundPeerConnection,
  ): Promise<void> {
    const alive = await Promise.all([older.respondsToPing(), newer.respondsToPing()]);
    if (alive.includes(false)) {
      older.close(CLOSE.replaced, 'replaced by a newer connection from the same replica');
      return;
    }
    const { replicaId: id, incarnation } = peer;
    const duplicate = this.duplicates.get(incarnation) ?? {
      id,
      addresses: new Set(),
      seenMs: 0,
      muted: null,
    };
    // Reinsert the entry, so that the map stays ordered from least to most recently seen.
    this.duplicates.delete(incarnation);
    this.duplicates.set(incarnation, duplicate);
    for (const [oldest] of this.duplicates)
      if (this.duplicates.size > DUPLICATES_MAX) this.duplicates.delete(oldest);
    duplicate.seenMs = performance.now();
    for (const { handshake } of [older, newer])
      if (handshake !== null) duplicate.addresses.add(handshake.address);
    const reason = reasonOf(duplicate);
    // `peer-twins` is the released name of the log event for a duplicate incarnation.
    this.host.log('error', 'peer-twins', incarnation, {
      peer: id,
      addresses: [...duplicate.addresses],
      reason,
    });
    for (const inbound of [older, newer]) inbound.close(CLOSE.duplicateIncarnation, reason);
  }

  close(): void {
    for (const timer of this.timers) clearTimeout(timer);
  }

  /** Decides about a muted connection after `aloneMs`, if it is still open then. */
  private scheduleReadmission(
    inbound: InboundPeerConnection,
    peer: Identity,
    duplicate: DuplicateIncarnation,
  ): void {
    const { aloneMs } = this.host;
    const timer = setTimeout(() => {
      this.timers.delete(timer);
      if (inbound.isOpen) this.readmitOrClose(inbound, peer, duplicate);
    }, aloneMs);
    this.timers.add(timer);
  }

  /** Applies the rule at the top of this file to the muted connection of the remaining process. */
  private readmitOrClose(
    inbound: InboundPeerConnection,
    peer: Identity,
    duplicate: DuplicateIncarnation,
  ): void {
    const { aloneMs } = this.host;
    const sinceBothSeenMs = performance.now() - duplicate.seenMs;
    const isLeader = this.host.isLeading();
    const requiredWaitMs = isLeader ? aloneMs : NON_LEADER_WAIT_FACTOR * aloneMs;
    if (sinceBothSeenMs < requiredWaitMs) {
      // The process will redial. The reason explains why it has to wait.
      inbound.close(CLOSE.duplicateIncarnation, reasonOf(duplicate));
      return;
    }
    // The leader declares the peer's directory lost. Any other replica trusts the process, and forgets the duplicate.
    const isDirectoryLost = isLeader;
    if (!isDirectoryLost) this.duplicates.delete(peer.incarnation);
    this.host.readmit(inbound, peer, isDirectoryLost);
  }
}

function reasonOf({ id }: DuplicateIncarnation): string {
  return `two processes run as replica ${id}, on copies of one data directory`;
}
