/**
 * Tracks the open connections whose peer presented a certificate. A connection is closed when its certificate expires
 * or is revoked, or when its CA is no longer trusted.
 */
import type { X509Certificate } from 'node:crypto';
import type { TLSSocket } from 'node:tls';
import { peerCertificateOf } from '@kvd/socket';
import { chainOf, type Credentials, issuerOf } from './credentials.js';

type Authorities = Credentials['authorities'];

interface CertifiedConnection {
  readonly certificate: X509Certificate;
  readonly expiresAtMs: number;
  /** The CAs that were trusted during the handshake. One of them has issued the certificate. */
  readonly authorities: Authorities;
}

export class CertifiedConnections {
  readonly #connections = new Map<TLSSocket, CertifiedConnection>();
  /** The intermediate CAs of verified chains, by fingerprint. A resumed TLS session has a certificate, but no chain. */
  readonly #intermediates = new Map<string, X509Certificate>();
  readonly #onClosed: (socket: TLSSocket, reason: string) => void;

  constructor(onClosed: (socket: TLSSocket, reason: string) => void) {
    this.#onClosed = onClosed;
  }

  add(socket: TLSSocket, authorities: Authorities): void {
    const certificate = socket.authorized ? peerCertificateOf(socket) : undefined;
    if (certificate === undefined || this.#connections.has(socket)) return;
    this.#connections.set(socket, { certificate, expiresAtMs: Date.parse(certificate.validTo), authorities });
    socket.once('close', () => this.#connections.delete(socket));
    // The other end may send any certificates besides its chain.
    const [, ...others] = chainOf(certificate);
    for (const other of others) {
      if (!other.ca || this.#intermediates.has(other.fingerprint256)) continue;
      const issuers = others.filter((each) => each.ca);
      if (issuerOf({ chain: [other, ...issuers], authorities }) !== null)
        this.#intermediates.set(other.fingerprint256, other);
    }
  }

  /** Closes the connections whose certificates have expired. */
  closeExpired(nowMs: number): void {
    for (const [socket, { expiresAtMs }] of this.#connections)
      if (nowMs >= expiresAtMs) this.#close(socket, 'its certificate has expired');
  }

  /** Closes the connections whose certificates are not from these CAs, or for which `revocationReasonOf` has a reason. */
  closeUntrusted(
    authorities: Authorities,
    revocationReasonOf: (certificate: X509Certificate) => string | null,
    nowMs: number,
  ): void {
    for (const [socket, connection] of this.#connections) {
      const reason = this.#isTrusted(connection, authorities, nowMs)
        ? revocationReasonOf(connection.certificate)
        : 'the CA of its certificate is no longer trusted';
      if (reason !== null) this.#close(socket, reason);
    }
  }

  #isTrusted(connection: CertifiedConnection, authorities: Authorities, nowMs: number): boolean {
    const chain = [...chainOf(connection.certificate), ...this.#intermediates.values()] as const;
    const issuer = issuerOf({ chain, authorities });
    if (issuer !== null) return Date.parse(issuer.validTo) > nowMs;
    // Some releases of Node.js report no chain at all. Whichever CA it led to, it is still trusted if they all are.
    return connection.authorities.every((earlier) => authorities.some(({ raw }) => raw.equals(earlier.raw)));
  }

  #close(socket: TLSSocket, reason: string): void {
    this.#connections.delete(socket);
    this.#onClosed(socket, reason);
    socket.destroy();
  }
}
