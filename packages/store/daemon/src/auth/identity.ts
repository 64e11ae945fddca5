/**
 * Authentication: identifies the sender of a request by the token in its header, or by the client certificate of its
 * connection. Either is mapped to a TokenId, under which the permissions are looked up; NO_TOKEN means anonymous.
 */
import type { X509Certificate } from 'node:crypto';
import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import {
  bearerOf,
  commonNameIn,
  datedCertificateIdOf,
  isForServers,
  NO_TOKEN,
  parseAltNames,
  type TokenId,
} from '@kvd/store-protocol';
import { isLoopback } from '@kvd/host';

/** `kvctl cert` writes the name of a client after this URI prefix. */
const CLIENT_URI = 'urn:kvd:client:';

/** The identity established by the certificate of a connection. */
interface ConnectionIdentity {
  readonly token: TokenId;
  /** True for a server certificate, because the cluster's CA issues those only to replicas. */
  readonly isReplica: boolean;
}

const ANONYMOUS: ConnectionIdentity = { token: NO_TOKEN, isReplica: false };
const identities = new WeakMap<TLSSocket, ConnectionIdentity>();

/** A token in the header takes precedence over the name in the certificate. */
export function tokenOf({ headers, socket }: IncomingMessage): TokenId {
  const presented = bearerOf(headers.authorization);
  return presented === NO_TOKEN ? identityOf(socket).token : presented;
}

/**
 * Whether the sender may join as a replica, and may therefore see the member list. A certificate proves that. If TLS is
 * not required, every program on this machine could impersonate a replica anyway.
 */
export function mayJoin({ socket }: IncomingMessage, requiresTls: boolean): boolean {
  return identityOf(socket).isReplica || (!requiresTls && isLoopback(socket.remoteAddress ?? ''));
}

/** The token that the certificate of a connection maps to. */
export function certificateTokenOf(socket: Socket): TokenId {
  return identityOf(socket).token;
}

function identityOf(socket: Socket): ConnectionIdentity {
  if (!(socket instanceof TLSSocket)) return ANONYMOUS;
  let identity = identities.get(socket);
  if (identity === undefined) {
    identity = readIdentity(socket);
    identities.set(socket, identity);
  }
  return identity;
}

function readIdentity(socket: TLSSocket): ConnectionIdentity {
  const certificate = socket.authorized ? socket.getPeerX509Certificate() : undefined;
  if (certificate === undefined) return ANONYMOUS;
  const client = clientNameOf(certificate);
  return {
    // The id includes the start of validity, so that a certificate older than a revocation of its name is rejected.
    token: client === null ? NO_TOKEN : datedCertificateIdOf(client, Date.parse(certificate.validFrom)),
    isReplica: isForServers(certificate),
  };
}

/**
 * Returns the client name in a certificate: from its CLIENT_URI alternative name, or else its common name. Null if it
 * names none or is also a server certificate.
 */
function clientNameOf(certificate: X509Certificate): string | null {
  if (isForServers(certificate)) return null;
  const clientUri = parseAltNames(certificate.subjectAltName).find((name) => name.startsWith(CLIENT_URI));
  return clientUri?.slice(CLIENT_URI.length) ?? commonNameIn(certificate.subject);
}
