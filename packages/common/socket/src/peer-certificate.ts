/** Reads the certificate of a TLS connection's other end. */
import type { X509Certificate } from 'node:crypto';
import type { TLSSocket } from 'node:tls';

const certificates = new WeakMap<TLSSocket, X509Certificate | undefined>();

/**
 * Returns undefined if the other end has presented none. Call it after the handshake, and always in place of
 * getPeerX509Certificate(): in early releases of Node.js 26, that method removes the certificate from the socket, so a
 * second call returns its issuer or nothing. It is also slow.
 */
export function peerCertificateOf(socket: TLSSocket): X509Certificate | undefined {
  if (!certificates.has(socket)) certificates.set(socket, socket.getPeerX509Certificate());
  return certificates.get(socket);
}
