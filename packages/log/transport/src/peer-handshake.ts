/**
 * The handshake between replicas, for inbound and outbound connections. Each end first sends a hello with its identity
 * and cluster. Each end then checks the other's hello with this file, which decides which differences between two
 * hellos forbid a connection, and what a TLS certificate must prove.
 *
 * In a hello, `incarnation` is the unique id of the sender's data directory, and `founding` lists the initial members
 * with which it bootstraps the cluster. `clusterId` and `founding` are compared only if neither end's is empty.
 */
import type { IncomingHttpHeaders } from 'node:http';
import { initialIdsAndRoles, isBelowMinimum, OLDEST_PEER_RELEASE } from '@kvd/protocol';
import type { PeerHello } from '@kvd/log-core';
import { CLOSE, type CloseCode, peerCertificateOf } from '@kvd/socket';
import type { Duplex } from 'node:stream';
import { type ConnectionOptions, TLSSocket } from 'node:tls';

/** A replica's hello, together with two cluster versions that are not part of that message. */
export interface PeerHandshake extends PeerHello {
  /** The highest cluster version that the sender's release supports. It is sent in an HTTP header. */
  readonly supportedVersion: number;
  /** The version that the cluster is at, as far as known. Set only in our own handshake; 0 in a peer's. */
  readonly clusterVersion: number;
}

/** Why a connection is refused. */
export interface HandshakeRefusal {
  readonly code: CloseCode;
  readonly reason: string;
}

/**
 * Returns why the connection must be refused, or null. `dialedId` is the id of the replica that we meant to reach, or
 * null if the peer dialed us. Decoding the hello has already checked the protocol version.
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
  if (initialMembersDiffer(ours.founding, theirs.founding)) {
    const reason = `replica ${theirs.replicaId} was founded with ${theirs.founding}, not ${ours.founding}`;
    return { code: CLOSE.initialClusterMismatch, reason };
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
  if (isBelowMinimum(theirs.supportedVersion)) {
    // The reason has to fit into a close frame.
    const reason = `replica ${theirs.replicaId} runs a release before ${OLDEST_PEER_RELEASE}: upgrade through ${OLDEST_PEER_RELEASE}, or stop all replicas and upgrade them together`;
    return { code: CLOSE.clusterVersionTooLow, reason };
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

/** True if two lists of initial members differ. Addresses are ignored, because they may have changed since. */
function initialMembersDiffer(ours: string, theirs: string): boolean {
  return ours !== '' && theirs !== '' && initialIdsAndRoles(ours) !== initialIdsAndRoles(theirs);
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

/**
 * False only for a TLS connection without a client certificate, which is refused before its hello. Whether a
 * certificate belongs to a replica is checked after the hello, by `checkCertificate()`.
 */
export function hasCertificate(socket: Duplex): boolean {
  return !(socket instanceof TLSSocket) || peerCertificateOf(socket) !== undefined;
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
