/**
 * Tracks the open connections whose peer presented a certificate. A connection is closed when its certificate expires
 * or is revoked, or when its CA is no longer trusted.
 */
import type { X509Certificate } from 'node:crypto';
import type { TLSSocket } from 'node:tls';

export class CertifiedConnections {
  /** The connections, with the expiration times of their certificates. */
  readonly #endsMs = new Map<TLSSocket, number>();
  readonly #onEnded: (socket: TLSSocket, reason: string) => void;

  constructor(onEnded: (socket: TLSSocket, reason: string) => void) {
    this.#onEnded = onEnded;
  }

  add(socket: TLSSocket): void {
    const certificate = socket.authorized ? socket.getPeerX509Certificate() : undefined;
    if (certificate === undefined || this.#endsMs.has(socket)) return;
    this.#endsMs.set(socket, Date.parse(certificate.validTo));
    socket.once('close', () => this.#endsMs.delete(socket));
  }

  /** Closes the connections whose certificates have expired. */
  endExpired(nowMs: number): void {
    for (const [socket, endsMs] of this.#endsMs)
      if (nowMs >= endsMs) this.#end(socket, 'its certificate has expired');
  }

  /** Closes the connections for whose certificates `whyNot` returns a reason. */
  endWhere(whyNot: (certificate: X509Certificate) => string | null): void {
    for (const socket of this.#endsMs.keys()) {
      const certificate = socket.getPeerX509Certificate();
      const reason = certificate === undefined ? null : whyNot(certificate);
      if (reason !== null) this.#end(socket, reason);
    }
  }

  #end(socket: TLSSocket, reason: string): void {
    this.#endsMs.delete(socket);
    this.#onEnded(socket, reason);
    socket.destroy();
  }
}
