/**
 * Validates the certificates of connections, and closes a connection once its certificate is no longer valid: when it or a CA
 * above it expires or is revoked, or when its CA is no longer trusted.
 */
import { X509Certificate } from 'node:crypto';
import type { TLSSocket } from 'node:tls';
import { describeCertificateError } from '@kvd/protocol';
import { peerCertificateOf } from '@kvd/socket';
import { type Trust, validatePath } from './certification-path.js';
import { CHAIN_LENGTH_MAX, type Credentials } from './credentials.js';

interface CertifiedConnection {
  readonly chain: Credentials['chain'];
  expiresAtMs: number;
}

export class CertifiedConnections {
  readonly #valid = new Map<TLSSocket, CertifiedConnection>();
  readonly #problems = new WeakMap<TLSSocket, string | null>();
  readonly #trust: () => Trust;
  readonly #onClosed: (socket: TLSSocket, reason: string) => void;

  constructor(trust: () => Trust, onClosed: (socket: TLSSocket, reason: string) => void) {
    this.#trust = trust;
    this.#onClosed = onClosed;
  }

  /** Why the connection has no valid certificate, or null. From the first call on, the connection is watched. */
  problemOf(socket: TLSSocket): string | null {
    if (!this.#problems.has(socket)) this.#problems.set(socket, this.#add(socket));
    return this.#problems.get(socket) ?? null;
  }

  closeExpired(nowMs: number): void {
    for (const [socket, connection] of this.#valid)
      if (nowMs >= connection.expiresAtMs) this.#revalidate(socket, connection, nowMs);
  }

  /** Call it when the CAs or the revocation lists have changed. */
  closeUntrusted(nowMs: number): void {
    for (const [socket, connection] of this.#valid) this.#revalidate(socket, connection, nowMs);
  }

  #add(socket: TLSSocket): string | null {
    const certificate = peerCertificateOf(socket);
    if (certificate === undefined) return 'it presented no certificate';
    if (!socket.authorized) return describeCertificateError(String(socket.authorizationError));
    const trust = this.#trust();
    const chain = chainOf(socket, certificate, trust);
    const validity = validatePath(chain, trust, Date.now());
    if (!validity.isValid) return validity.reason;
    if (socket.destroyed) return null;
    this.#valid.set(socket, { chain, expiresAtMs: validity.expiresAtMs });
    socket.once('close', () => this.#valid.delete(socket));
    return null;
  }

  #revalidate(socket: TLSSocket, connection: CertifiedConnection, nowMs: number): void {
    const validity = validatePath(connection.chain, this.#trust(), nowMs);
    if (validity.isValid) {
      connection.expiresAtMs = validity.expiresAtMs;
      return;
    }
    this.#valid.delete(socket);
    this.#problems.set(socket, validity.reason);
    this.#onClosed(socket, validity.reason);
    socket.destroy();
  }
}

/** The peer's certificate, and the others that it has sent. */
function chainOf(socket: TLSSocket, leaf: X509Certificate, { authorities }: Trust): Credentials['chain'] {
  const others = ancestorsOf(leaf);
  if (others.length > 0 || authorities.some((each) => leaf.checkIssued(each))) return [leaf, ...others];
  // Some releases of Node.js report the chain only through this slower method.
  const detailed = socket.getPeerCertificate(true) as ReturnType<TLSSocket['getPeerCertificate']> | null;
  return [leaf, ...ancestorsOf<Detailed>(detailed ?? leaf).map(({ raw }) => new X509Certificate(raw))];
}

interface Detailed {
  readonly raw: Buffer;
  readonly issuerCertificate?: Detailed | undefined;
}

function ancestorsOf<T extends { readonly issuerCertificate?: T | undefined }>(certificate: T): T[] {
  const ancestors: T[] = [];
  for (
    let next = certificate.issuerCertificate;
    next !== undefined && ancestors.length < CHAIN_LENGTH_MAX;
    next = next.issuerCertificate
  )
    ancestors.push(next);
  return ancestors;
}
