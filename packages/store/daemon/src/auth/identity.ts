/**
 * Authentication: identifies the sender of a request by the token in its header, or by the client certificate of its
 * connection. Either is mapped to a TokenId, under which the permissions are looked up; NO_TOKEN means anonymous.
 */
import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import { bearerOf, datedCertificateIdOf, NO_TOKEN, type TokenId } from '@kvd/store-protocol';
import { type Certificates, certifiedClientOf, isLocal } from '@kvd/host';
import { peerCertificateOf } from '@kvd/socket';

const certificateTokens = new WeakMap<TLSSocket, TokenId>();

/** A token in the header takes precedence over the name in the certificate. */
export function tokenOf({ headers, socket }: IncomingMessage): TokenId {
  const presented = bearerOf(headers.authorization);
  return presented === NO_TOKEN ? certificateTokenOf(socket) : presented;
}

/**
 * Whether the sender may join as a replica, and may therefore see the member list. A certificate proves that. If TLS is
 * not required, every program on this machine could impersonate a replica anyway.
 */
export function mayJoin(request: IncomingMessage, certificates: Certificates | null): boolean {
  const { socket } = request;
  if (socket instanceof TLSSocket && certificates?.whyNotReplica(socket, null) === null) return true;
  return (certificates === null || certificates.acceptsPlain) && isLocal(request);
}

/** The token that the certificate of a connection maps to. */
export function certificateTokenOf(socket: Socket): TokenId {
  if (!(socket instanceof TLSSocket)) return NO_TOKEN;
  const token = certificateTokens.get(socket) ?? readToken(socket);
  certificateTokens.set(socket, token);
  return token;
}

function readToken(socket: TLSSocket): TokenId {
  const certificate = peerCertificateOf(socket);
  const client = certifiedClientOf(socket)?.name ?? null;
  if (certificate === undefined || client === null) return NO_TOKEN;
  // The id includes the start of validity, so that a certificate older than a revocation of its name is rejected.
  return datedCertificateIdOf(client, Date.parse(certificate.validFrom));
}
