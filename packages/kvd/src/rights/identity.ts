/**
 * Authentication: identifies the sender of a request by the token in its header, or by the client certificate of its
 * connection.
 */
import { bearerOf, datedCertificateIdOf, isForServers, NO_TOKEN, type TokenId } from '@kvd/protocol';
import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import { isLoopback } from '../network/loopback.js';
import { clientIn } from '../tls/credentials.js';

/** The identity established by the certificate of a connection. */
interface Proof {
  readonly token: TokenId;
  /** Only replicas have server certificates issued by the CA. */
  readonly isReplica: boolean;
}

const NOBODY: Proof = { token: NO_TOKEN, isReplica: false };
const proofs = new WeakMap<TLSSocket, Proof>();

/** A token in the header takes precedence over the name in the certificate. */
export function tokenOf({ headers, socket }: IncomingMessage): TokenId {
  const shown = bearerOf(headers.authorization);
  return shown === NO_TOKEN ? proofOf(socket).token : shown;
}

/**
 * Whether the sender may join as a replica, and may therefore see the member list. A certificate proves that. If TLS is
 * not required, every program on this machine could impersonate a replica anyway.
 */
export function mayJoin({ socket }: IncomingMessage, requiresTls: boolean): boolean {
  return proofOf(socket).isReplica || (!requiresTls && isLoopback(socket.remoteAddress ?? ''));
}

/** The token that the certificate of a connection maps to. */
export function certificateTokenOf(socket: Socket): TokenId {
  return proofOf(socket).token;
}

function proofOf(socket: Socket): Proof {
  if (!(socket instanceof TLSSocket)) return NOBODY;
  let proof = proofs.get(socket);
  if (proof === undefined) {
    proof = readProof(socket);
    proofs.set(socket, proof);
  }
  return proof;
}

function readProof(socket: TLSSocket): Proof {
  const certificate = socket.authorized ? socket.getPeerX509Certificate() : undefined;
  if (certificate === undefined) return NOBODY;
  const client = clientIn(certificate);
  return {
    token: client === null ? NO_TOKEN : datedCertificateIdOf(client, Date.parse(certificate.validFrom)),
    isReplica: isForServers(certificate),
  };
}
