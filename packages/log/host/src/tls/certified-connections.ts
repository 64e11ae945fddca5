/**
 * Tracks the open connections whose peer presented a certificate. A connection is closed when its certificate expires
 * or is revoked, or when its CA is no longer trusted.
 */
import type { X509Certificate } from 'node:crypto';
import type { TLSSocket } from 'node:tls';

export class CertifiedConnections {
  /** The connections, with the expiration times of their certificates. */
  readonly #expiresAtMs = new Map<TLSSocket, number>();
  readonly #onClosed: (socket: TLSSocket, reason: string) => void;

  constructor(onClosed: (socket: TLSSocket, reason: string) => void) {
    this.#onClosed = onClosed;
  }

  add(socket: TLSSocket): void {
    const certificate = socket.authorized ? socket.getPeerX509Certificate() : undefined;
    if (certificate === undefined || this.#expiresAtMs.has(socket)) return;
    this.#expiresAtMs.set(socket, Date.parse(certificate.validTo));
    socket.once('close', () => this.#expiresAtMs.delete(socket));
  }

  /** Closes the connections whose certificates have expired. */
  closeExpired(nowMs: number): void {
    for (const [socket, expiresAtMs] of this.#expiresAtMs)
      if (nowMs >= expiresAtMs) this.#close(socket, 'its certificate has expired');
  }

  /** Closes the connections for whose certificates `reasonToClose` returns a reason. */
  closeWhere(reasonToClose: (certificate: X509Certificate) => string | null): void {
    for (const socket of this.#expiresAtMs.keys()) {
      const certificate = socket.getPeerX509Certificate();
      const reason = certificate === undefined ? null : reasonToClose(certificate);
      if (reason !== null) this.#close(socket, reason);
    }
  }

  #close(socket: TLSSocket, reason: string): void {
    this.#expiresAtMs.delete(socket);
    this.#onClosed(socket, reason);
    socket.destroy();
  }
}
