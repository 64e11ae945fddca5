/**
 * Accepts TLS and plaintext connections on one port, distinguishing them by their first byte. A TLS connection is
 * passed to the HTTP server once its handshake is complete. If TLS is required, a plaintext connection gets an error
 * response.
 */
import { constants } from 'node:crypto';
import type { Server, Socket } from 'node:net';
import { createServer, type Server as TlsServer, TLSSocket } from 'node:tls';
import { KvdError, describeTlsError } from '@kvd/protocol';
import type { LogEvent } from '@kvd/log-core';
import { clearTimeout, peerCertificateOf, setTimeout } from '@kvd/socket';
import type { Certificates } from './certificates.js';
import type { Pems } from './credentials.js';

/** The first byte of a TLS handshake (RFC 8446, 5.1). No HTTP request begins with it. */
const TLS_HANDSHAKE_BYTE = 0x16;
/**
 * The error message for a plaintext connection when TLS is required. It must not change: replicas of other releases
 * recognize it by its text (insecure-members.ts).
 */
export const TLS_REQUIRED_MESSAGE = 'this port takes only TLS';
/** Each address that connects without TLS is logged once, up to this many addresses. */
const LOGGED_ADDRESSES_MAX = 1_000;
/**
 * No session is resumed, so every connection presents its whole chain. A resumed session would repeat the verdict of an earlier
 * handshake, and has no chain that could be validated again.
 */
const NO_RESUMPTION = { secureOptions: constants.SSL_OP_NO_TICKET };

interface TlsPortOptions {
  readonly certificates: Certificates;
  /** The ALPN protocols offered to clients. Default: HTTP/1.1. */
  readonly protocols?: readonly string[];
  /** The timeout for the first byte, and then again for the handshake. */
  readonly handshakeMs: number;
  readonly log: (level: 'debug' | 'warn', event: LogEvent, fields: Readonly<Record<string, unknown>>) => void;
  /** Responds with this error and closes the connection. */
  readonly refuse: (socket: Socket, message: string) => void;
}

export class TlsPort {
  readonly #options: TlsPortOptions;
  /** Performs the handshakes. It never listens itself: #detectProtocol() hands connections to it. */
  readonly #tls: TlsServer;
  /** Connections that have not been passed to the HTTP server yet, by remote endpoint. */
  readonly #pending = new Map<string, Socket>();
  readonly #loggedAddresses = new Set<string>();
  /** Connections that have already been passed to the HTTP server. */
  readonly #served = new WeakSet<Socket>();
  #plainConnections = 0;

  constructor(options: TlsPortOptions) {
    this.#options = options;
    const { certificates, handshakeMs, log } = options;
    this.#tls = createServer({
      ...certificates.pems,
      ...NO_RESUMPTION,
      ALPNProtocols: [...(options.protocols ?? ['http/1.1'])],
      handshakeTimeout: handshakeMs,
      requestCert: true,
      // Connections with an invalid certificate are accepted at first, so that an HTTP response or a close frame can
      // explain the problem.
      rejectUnauthorized: false,
    });
    this.#tls.on('tlsClientError', (error, { remoteAddress }) => {
      log('debug', 'tls-failed', { remoteAddress, reason: describeTlsError(error) ?? error.message });
    });
  }

  /** The number of open connections without TLS. */
  get plainConnections(): number {
    return this.#plainConnections;
  }

  /** Intercepts the server's connections. Call it after all of the server's connection listeners have been added. */
  attachTo(server: Server): void {
    const listeners = server.listeners('connection');
    const serve = (socket: Socket): void => {
      // With TLS this is not the socket object in #pending, but it has the same remote endpoint.
      this.#pending.delete(remoteEndpointOf(socket));
      this.#served.add(socket);
      for (const listener of listeners) Reflect.apply(listener, server, [socket]);
    };
    server.removeAllListeners('connection');
    server.on('connection', (socket: Socket) => {
      // The HTTP server emits a connection again when it ignores an `Upgrade` header. Do not inspect it twice.
      if (this.#served.has(socket)) serve(socket);
      else this.#detectProtocol(socket, serve);
    });
    this.#tls.on('secureConnection', (socket) => {
      this.#options.certificates.onAccepted(socket);
      serve(socket);
    });
  }

  /** New connections get these certificates. */
  renew(pems: Pems): void {
    this.#tls.setSecureContext({ ...pems, ...NO_RESUMPTION });
  }

  /** Returns why a client's connection fails the certificate check, or null if it passes. */
  certificateRefusalOf(socket: Socket): KvdError | null {
    if (!(socket instanceof TLSSocket)) return null;
    if (peerCertificateOf(socket) === undefined) {
      if (this.#options.certificates.settings.clients === 'optional') return null;
      return new KvdError(
        'KVD_UNAUTHENTICATED',
        'this replica requires a client certificate (tls.cert and tls.key in a client, --tls-cert and --tls-key in kvctl)',
      );
    }
    const problem = this.#options.certificates.whyInvalid(socket);
    // The reasons begin with "its certificate". This message goes to the client itself, so it says "your".
    return problem === null ? null : new KvdError('KVD_UNAUTHENTICATED', problem.replace(/^its/, 'your'));
  }

  /** Closes the connections that have not been passed to the HTTP server. */
  close(): void {
    for (const socket of this.#pending.values()) socket.destroy();
  }

  #detectProtocol(socket: Socket, serve: (socket: Socket) => void): void {
    const { certificates, handshakeMs, refuse } = this.#options;
    const endpoint = remoteEndpointOf(socket);
    this.#pending.set(endpoint, socket);
    const destroySocket = (): void => void socket.destroy();
    const timer = setTimeout(destroySocket, handshakeMs);
    socket.on('error', destroySocket);
    socket.once('close', () => {
      clearTimeout(timer);
      this.#pending.delete(endpoint);
    });
    // The peer closed the connection without sending anything.
    socket.once('end', destroySocket);
    socket.once('data', (firstChunk: Buffer) => {
      clearTimeout(timer);
      socket.off('end', destroySocket);
      socket.pause();
      // Put the bytes back, for the TLS or HTTP server to read.
      socket.unshift(firstChunk);
      if (firstChunk[0] === TLS_HANDSHAKE_BYTE) {
        socket.allowHalfOpen = false;
        this.#tls.emit('connection', socket);
        return;
      }
      if (certificates.acceptsPlain) {
        socket.off('error', destroySocket);
        this.#plainConnections += 1;
        socket.once('close', () => (this.#plainConnections -= 1));
        serve(socket);
        socket.resume();
        return;
      }
      this.#logPlainRefused(socket.remoteAddress ?? '');
      refuse(
        socket,
        `${TLS_REQUIRED_MESSAGE}: connect by https://, with the CA of the cluster (tls.ca in a client, --tls-ca in kvctl, ${certificates.nameOf('tls-ca')} in a replica)`,
      );
      socket.resume();
    });
  }

  #logPlainRefused(remoteAddress: string): void {
    if (this.#loggedAddresses.has(remoteAddress) || this.#loggedAddresses.size >= LOGGED_ADDRESSES_MAX)
      return;
    this.#loggedAddresses.add(remoteAddress);
    this.#options.log('warn', 'plain-refused', { remoteAddress });
  }
}

function remoteEndpointOf({ remoteAddress = '', remotePort = 0 }: Socket): string {
  return `${remoteAddress} ${remotePort}`;
}
