/**
 * The handshake between replicas, for inbound and outbound connections. Each end first sends a hello with its identity
 * and cluster. This file decides which differences between two hellos forbid a connection, and what a certificate must
 * prove. Each end checks the other's hello.
 */
import type { IncomingHttpHeaders } from 'node:http';
import { foundingMembers } from '@kvd/protocol';
import type { PeerHello } from '@kvd/replica';
import { CLOSE, type CloseCode } from '@kvd/socket';
import type { Duplex } from 'node:stream';
import { type ConnectionOptions, TLSSocket } from 'node:tls';

/** A peer-hello, together with what is sent alongside it in a header. */
export interface PeerHandshake extends PeerHello {
  /** The highest cluster version that its sender supports. */
  readonly supportedVersion: number;
  /** The version of its sender's cluster, as far as known. It is not transmitted, so it is 0 for a peer. */
  readonly clusterVersion: number;
}

/** Why a connection is refused. */
export interface HandshakeRefusal {
  readonly code: CloseCode;
  readonly reason: string;
}

/**
 * `dialedId` is the id under which the sender of `theirs` was dialed, or null if it dialed this replica. Decoding the
 * hello has already checked the protocol version.
 */
export function checkPeerHello(
  ours: PeerHandshake,
  theirs: PeerHandshake,
  dialedId: number | null,
): HandshakeRefusal | null {
  if (ours.clusterId !== '' && theirs.clusterId !== '' && ours.clusterId !== theirs.clusterId) {
    const reason = `replica ${theirs.replicaId} belongs to cluster ${theirs.clusterId}, not ${ours.clusterId}`;
    return { code: CLOSE.wrongCluster, reason };
  }
  if (hasOtherFounders(ours.founding, theirs.founding)) {
    const reason = `replica ${theirs.replicaId} was founded with ${theirs.founding}, not ${ours.founding}`;
    return { code: CLOSE.foundingMismatch, reason };
  }
  if (theirs.replicaId === ours.replicaId) {
    const reason =
      theirs.incarnation === ours.incarnation
        ? `replica ${ours.replicaId} was dialed by itself, or by a copy of its data directory`
        : `another process is running as replica ${ours.replicaId}, with incarnation ${theirs.incarnation}`;
    return { code: CLOSE.wrongIdentity, reason };
  }
  if (dialedId !== null && theirs.replicaId !== dialedId) {
    return {
      code: CLOSE.wrongIdentity,
      reason: `expected replica ${dialedId} at this address, but found replica ${theirs.replicaId}`,
    };
  }
  if (theirs.supportedVersion < ours.clusterVersion) {
    const reason = `replica ${theirs.replicaId} is too old: it supports cluster version ${theirs.supportedVersion}, but the cluster is at version ${ours.clusterVersion}`;
    return { code: CLOSE.clusterVersionTooLow, reason };
  }
  return null;
}

/** The number in a header of a request or its response, or 0 if there is none. */
export function integerHeader(headers: IncomingHttpHeaders, name: string): number {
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
  connectionOptions(): ConnectionOptions;
  /** Why the other end of a connection is not a replica at `address` (HOST:PORT), or null if it may be one. */
  whyNotReplica(socket: TLSSocket, address: string): string | null;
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
): HandshakeRefusal | null {
  if (tls === null) return null;
  if (!(socket instanceof TLSSocket)) {
    if (tls.acceptsPlain) return null;
    return { code: CLOSE.unauthenticated, reason: `replica ${replicaId} connects without TLS` };
  }
  const reason = tls.whyNotReplica(socket, address);
  return reason === null
    ? null
    : { code: CLOSE.unauthenticated, reason: `replica ${replicaId} at ${address}: ${reason}` };
}
