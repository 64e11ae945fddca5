/**
 * The rules for connections between replicas, in both directions: which differences between two hellos forbid a
 * connection, what a certificate must prove, and the limits. Each end checks the other's hello.
 */
import type { IncomingHttpHeaders } from 'node:http';
import { foundingMembers, MEMBERS_MAX } from '@kvd/protocol';
import type { PeerHello } from '@kvd/replica';
import { CLOSE, type CloseCode, type LivenessCheck } from '@kvd/socket';
import type { Duplex } from 'node:stream';
import { type ConnectionOptions, TLSSocket } from 'node:tls';

/** A peer-hello, together with what is sent alongside it in a header. */
export interface PeerHandshake extends PeerHello {
  /** The highest cluster version that its sender supports. */
  readonly level: number;
  /** The version of its sender's cluster, as far as known. It is not transmitted, so it is 0 for a peer. */
  readonly clusterLevel: number;
}

/** Why a connection is refused. */
export interface Refusal {
  readonly code: CloseCode;
  readonly reason: string;
}

/**
 * `dialled` is the id under which the sender of `theirs` was dialed, or null if it dialed this replica. Decoding the
 * hello has already checked the protocol version.
 */
export function checkPeerHello(
  ours: PeerHandshake,
  theirs: PeerHandshake,
  dialled: number | null,
): Refusal | null {
  if (ours.clusterId !== '' && theirs.clusterId !== '' && ours.clusterId !== theirs.clusterId) {
    const reason = `replica ${theirs.replicaId} belongs to cluster ${theirs.clusterId}, not ${ours.clusterId}`;
    return { code: CLOSE.wrongCluster, reason };
  }
  if (hasOtherFounders(ours.founding, theirs.founding)) {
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

/** The number in a header of a request or its response, or 0 if there is none. */
export function numberIn(headers: IncomingHttpHeaders, name: string): number {
  const value = headers[name];
  return typeof value === 'string' && /^\d{1,10}$/.test(value) ? Number(value) : 0;
}

/** Compares members only, because addresses may have changed since the cluster was founded. */
function hasOtherFounders(ours: string, theirs: string): boolean {
  return ours !== '' && theirs !== '' && foundingMembers(ours) !== foundingMembers(theirs);
}

/**
 * The TLS settings for connections between replicas. A replica proves with its certificate that it is at the address
 * given in its hello. Both ends check that.
 */
export interface PeerTls {
  /**
   * True if plaintext connections to and from peers are also allowed, as while a cluster is migrated to or from TLS.
   */
  readonly acceptsPlain: boolean;
  /** Options for the next connection to a peer. They trust the certificates of the cluster's CA, for any host. */
  dial(): ConnectionOptions;
  /** Why the other end of a connection is not a replica at `address` (HOST:PORT), or null if it may be one. */
  whyNoReplica(socket: TLSSocket, address: string): string | null;
}

/** TLS clients without a certificate are refused before their hello; replicas and other known clients only after it. */
export function hasCertificate(socket: Duplex): boolean {
  return !(socket instanceof TLSSocket) || socket.getPeerX509Certificate() !== undefined;
}

/** Refuses a peer that does not prove its address. `socket` is the connection on which its hello arrived. */
export function checkCertificate(
  tls: PeerTls | null,
  socket: Duplex | null,
  { replicaId, address }: PeerHandshake,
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

/** The limits for connections between replicas. */
export const DEFAULT_PEER_LIMITS = {
  /** The timeout for the other end's hello. It starts with the upgrade, or when the address to dial is resolved. */
  handshakeMs: 2_000,
  /** The backoff after the first failed attempt. It doubles up to backoffMaxMs, with jitter. */
  backoffMinMs: 20,
  backoffMaxMs: 1_000,
  /** A link that lasted for this long counts as a success. */
  stableMs: 1_000,
  /** The maximum bytes buffered for sending to one peer. Further messages are dropped. */
  bufferedBytesMax: 64 * MIB,
  /** The maximum number of concurrent inbound connections, including those in their handshake. */
  incomingMax: 256,
  /**
   * How many of these may be from replicas that were not peers when they connected, or from second processes with a
   * peer's id. Replicas that have since become members still count until they reconnect, so this must allow for all
   * members.
   */
  strangersMax: MEMBERS_MAX,
  /**
   * After a duplicate incarnation (two processes on copies of one data directory), the remaining process is accepted
   * again once it has been alone for this long.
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

/** What connections in both directions need from the mesh that they belong to. */
export interface PeerHost {
  readonly limits: PeerLimits;
  readonly liveness: LivenessCheck;
  /** Null if TLS is not used. */
  readonly tls: PeerTls | null;
  /** This replica's current hello. */
  hello(): PeerHandshake;
  /** Lines with the same event and the same `about` count as repeats, and are rate-limited. */
  log(
    level: 'info' | 'warn' | 'error',
    event: string,
    about: string,
    fields: Readonly<Record<string, unknown>>,
  ): void;
}
