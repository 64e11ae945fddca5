/**
 * The rules for connections between replicas, in both directions: which differences between two hellos forbid one, what a
 * certificate has to prove, and the bounds. Both ends check the other's hello.
 */
import type { IncomingHttpHeaders } from 'node:http';
import { foundingMembers, MEMBERS_MAX } from '@kvd/protocol';
import type { PeerHello } from '@kvd/replica';
import { CLOSE, type CloseCode, type LivenessCheck } from '@kvd/socket';
import type { Duplex } from 'node:stream';
import { type ConnectionOptions, TLSSocket } from 'node:tls';

/** A peer-hello, and what is sent beside it in a header. */
export interface PeerSaid extends PeerHello {
  /** The highest level that its sender understands. */
  readonly level: number;
  /** The level that its sender's cluster has, as far as is known. Peers do not send it: 0. */
  readonly clusterLevel: number;
}

/** Why a connection is refused. */
export interface Refusal {
  readonly code: CloseCode;
  readonly reason: string;
}

/**
 * `dialled` is the id under which the sender of `theirs` was dialled; null when it has dialled this replica.
 * Decoding the hello has already checked the protocol version.
 */
export function checkPeerHello(ours: PeerSaid, theirs: PeerSaid, dialled: number | null): Refusal | null {
  if (ours.clusterId !== '' && theirs.clusterId !== '' && ours.clusterId !== theirs.clusterId) {
    const reason = `replica ${theirs.replicaId} belongs to cluster ${theirs.clusterId}, not ${ours.clusterId}`;
    return { code: CLOSE.wrongCluster, reason };
  }
  if (foundedOtherwise(ours.founding, theirs.founding)) {
    const reason = `replica ${theirs.replicaId} was founded with ${theirs.founding}, not ${ours.founding}`;
    return { code: CLOSE.otherFounding, reason };
  }
  if (theirs.replicaId === ours.replicaId) {
    const reason =
      theirs.incarnation === ours.incarnation
        ? `replica ${ours.replicaId} was dialled by itself, or by a copy of its directory`
        : `a second replica ${ours.replicaId}, incarnation ${theirs.incarnation}`;
    return { code: CLOSE.wrongIdentity, reason };
  }
  if (dialled !== null && theirs.replicaId !== dialled) {
    return {
      code: CLOSE.wrongIdentity,
      reason: `replica ${theirs.replicaId} answers where ${dialled} was dialled`,
    };
  }
  if (theirs.level < ours.clusterLevel) {
    const reason = `replica ${theirs.replicaId} is too old: level ${theirs.level}, the cluster has ${ours.clusterLevel}`;
    return { code: CLOSE.levelTooLow, reason };
  }
  return null;
}

/** The number in a header of a request or its answer; 0 when there is none. */
export function numberIn(headers: IncomingHttpHeaders, name: string): number {
  const said = headers[name];
  return typeof said === 'string' && /^\d{1,10}$/.test(said) ? Number(said) : 0;
}

/** Compares members only: addresses may have changed since the founding. */
function foundedOtherwise(ours: string, theirs: string): boolean {
  return ours !== '' && theirs !== '' && foundingMembers(ours) !== foundingMembers(theirs);
}

/**
 * What connections between replicas need of TLS. A replica proves by its certificate that it is at the address
 * that its hello names. Both ends check that.
 */
export interface PeerTls {
  /** May peers be reached, and connect, without TLS, too? So it is while a cluster is moved to TLS or back. */
  readonly acceptsPlain: boolean;
  /** Options for the next connection to a peer. They trust the certificates of the cluster's CA, for any host. */
  dial(): ConnectionOptions;
  /** Why the other end of a connection is no replica at `address` (HOST:PORT). Null: it may be. */
  whyNoReplica(socket: TLSSocket, address: string): string | null;
}

/** Strangers by TLS are refused before their hello, replicas and other known clients after it. */
export function hasCertificate(socket: Duplex): boolean {
  return !(socket instanceof TLSSocket) || socket.getPeerX509Certificate() !== undefined;
}

/** Refuses a peer that does not prove its address. `socket` is the connection that brought its hello. */
export function checkCertificate(
  tls: PeerTls | null,
  socket: Duplex | null,
  { replicaId, address }: PeerSaid,
): Refusal | null {
  if (tls === null) return null;
  if (!(socket instanceof TLSSocket)) {
    if (tls.acceptsPlain) return null;
    return { code: CLOSE.notProven, reason: `replica ${replicaId} connects without TLS` };
  }
  const why = tls.whyNoReplica(socket, address);
  return why === null
    ? null
    : { code: CLOSE.notProven, reason: `replica ${replicaId} at ${address}: ${why}` };
}

const MIB = 1024 * 1024;

/** Bounds of the connections between replicas. */
export const DEFAULT_PEER_LIMITS = {
  /** Time to the other end's hello. It begins with the upgrade, or when the address to dial is known. */
  handshakeMs: 2_000,
  /** Pause after the first failed attempt. It doubles up to backoffMaxMs, and is randomised. */
  backoffMinMs: 20,
  backoffMaxMs: 1_000,
  /** A link that lasted for this long counts as a success. */
  stableMs: 1_000,
  /** Bytes that may wait to be sent to one peer. More are dropped. */
  bufferedBytesMax: 64 * MIB,
  /** Connections from peers at once, including those that are in their handshake. */
  incomingMax: 256,
  /**
   * How many of these may be from replicas that were no peers when they connected, or second ones with a
   * peer's id. Replicas that became members since are counted until they connect again, so there must be room
   * for all members.
   */
  strangersMax: MEMBERS_MAX,
  /**
   * When two processes ran on copies of one data directory, the one that is left is heard again after this
   * time alone.
   */
  twinAloneMs: 5_000,
  /** Interval at which a repeated line is logged. */
  logIntervalMs: 10_000,
  // These are LivenessLimits.
  tickMs: 1_000,
  pingAfterMs: 1_000,
  silentMaxMs: 4_000,
  unfinishedBytesMax: 256 * MIB,
};

export type PeerLimits = Readonly<Record<keyof typeof DEFAULT_PEER_LIMITS, number>>;

/** What connections in both directions need of the mesh they belong to. */
export interface PeerHost {
  readonly limits: PeerLimits;
  readonly liveness: LivenessCheck;
  /** Null: without TLS. */
  readonly tls: PeerTls | null;
  /** This replica's hello, as of now. */
  hello(): PeerSaid;
  /** `about`: lines with the same event and the same `about` are repeats, which are limited. */
  log(
    level: 'info' | 'warn' | 'error',
    event: string,
    about: string,
    fields: Readonly<Record<string, unknown>>,
  ): void;
}
