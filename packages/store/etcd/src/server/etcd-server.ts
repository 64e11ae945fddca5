/**
 * The etcd listener: the port that serves the etcd API. gRPC clients use HTTP/2, and clients of the JSON gateway use
 * HTTP/1.1 or WebSocket. As in etcd, the protocol is detected from the first bytes of a connection.
 */
import { createServer, type Server, type Socket } from 'node:net';
import { SLOW_READER_LIMITS, type SlowReaderLimits } from '../http2/slow-reader-detector.js';
import type { EtcdPorts } from '../ports.js';
import { AUTH } from '../services/auth-service.js';
import { CLUSTER } from '../services/cluster-service.js';
import { HEALTH } from '../services/health-service.js';
import { KV } from '../services/kv-service.js';
import { LEASES } from '../services/lease-service.js';
import { LOCKS } from '../services/lock-service.js';
import { MAINTENANCE } from '../services/maintenance-service.js';
import { WATCHES } from '../services/watch-service.js';
import { CallAuthenticator } from './call-authenticator.js';
import { GrpcServer } from './grpc-server.js';
import { CallInterceptor } from './interceptor.js';
import { JsonGateway } from './json-gateway.js';
import { UPLOAD_LIMITS, type UploadLimits, UploadLimiter } from './upload-limiter.js';

const METHODS = [KV, LEASES, WATCHES, CLUSTER, MAINTENANCE, AUTH, LOCKS, HEALTH].flat();

/** Matches a first line that begins like an HTTP request line, but does not end with HTTP/1.0 or HTTP/1.1. */
const INVALID_REQUEST_LINE = /^[A-Z]+ [^\r\n]*(?<! HTTP\/1\.[01])\r?\n/;
/** The HTTP/2 connection preface begins with this (RFC 9113, 3.4). No HTTP/1.1 request does. */
const PREFACE = 'PRI';
/** A WebSocket handshake is a GET request with an Upgrade header (RFC 6455, 4.1). */
const GET = 'GET ';
const WEBSOCKET = /\r\nupgrade:[ \t]*websocket[ \t]*\r\n/i;
/** If the headers of a GET have not ended by this size, the connection is treated as plain HTTP/1.1. */
const HEADER_BYTES_MAX = 16 * 1024;
/** How long a client may take to send its first bytes. */
const FIRST_BYTES_MS = 10_000;

export interface EtcdLimits extends UploadLimits, SlowReaderLimits {
  /** The interval between checks for stalled clients. */
  readonly checkIntervalMs: number;
}

export const LIMITS: EtcdLimits = { ...UPLOAD_LIMITS, ...SLOW_READER_LIMITS, checkIntervalMs: 5_000 };

/** The idle time after which TCP keepalive probes are sent. */
const KEEPALIVE_DELAY_MS = 60_000;

export class EtcdServer {
  /** The owner of this object binds the port, and may handle TLS. */
  readonly server: Server;
  readonly #grpc: GrpcServer;
  readonly #json: JsonGateway;
  readonly #sockets = new Set<Socket>();
  readonly #stallCheckTimer: NodeJS.Timeout;

  constructor(ports: EtcdPorts, limits: EtcdLimits = LIMITS) {
    const interceptor = new CallInterceptor(ports);
    const methods = METHODS.map((method) => interceptor.intercept(method));
    const uploads = new UploadLimiter(limits);
    const context = { ports, methods, authenticator: new CallAuthenticator(ports), uploads };
    this.#grpc = new GrpcServer(context, limits);
    this.#json = new JsonGateway(context, () => interceptor.metrics());
    this.#stallCheckTimer = setInterval(() => {
      uploads.expire();
      this.#grpc.closeStalled();
    }, limits.checkIntervalMs).unref();
    this.server = createServer(
      { noDelay: true, keepAlive: true, keepAliveInitialDelay: KEEPALIVE_DELAY_MS },
      (socket) => this.#serve(socket),
    );
  }

  /** Stops accepting connections and calls. gRPC clients then send their calls to another replica, without an error. */
  stopAccepting(): void {
    this.server.close();
    this.#grpc.close();
  }

  /** Answers the requests that have arrived, and ends all connections after `graceMs` at the latest. */
  close(graceMs: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(() => {
        for (const socket of this.#sockets) socket.destroy();
      }, graceMs);
      this.server.close(() => {
        clearTimeout(timer);
        clearInterval(this.#stallCheckTimer);
        resolve();
      });
      this.#grpc.close();
    });
  }

  #serve(socket: Socket): void {
    this.#sockets.add(socket);
    socket.once('close', () => this.#sockets.delete(socket));
    const onError = (): void => void socket.destroy();
    const timer = setTimeout(onError, FIRST_BYTES_MS);
    socket.on('error', onError);
    socket.once('close', () => clearTimeout(timer));
    let firstBytes = '';
    const onData = (bytes: Buffer): void => {
      firstBytes += bytes.toString('latin1');
      const kind = detectProtocol(firstBytes);
      // The first bytes may come one by one.
      if (kind === null) return;
      if (kind === 'json' && INVALID_REQUEST_LINE.test(firstBytes)) {
        socket.destroy();
        return;
      }
      clearTimeout(timer);
      socket.off('data', onData);
      socket.pause();
      // Put the inspected bytes back, so that the chosen server reads the connection from its start.
      socket.unshift(Buffer.from(firstBytes, 'latin1'));
      if (kind === 'grpc') this.#grpc.serve(socket);
      else this.#json.serve(socket, kind === 'websocket');
      socket.resume();
    };
    socket.on('data', onData);
  }
}

/** Detects the protocol of a connection from its first bytes. Returns null if too few have arrived. */
function detectProtocol(firstBytes: string): 'grpc' | 'json' | 'websocket' | null {
  if (firstBytes.startsWith(PREFACE)) return 'grpc';
  if (PREFACE.startsWith(firstBytes) || GET.startsWith(firstBytes)) return null;
  if (!firstBytes.startsWith(GET)) return 'json';
  const end = firstBytes.indexOf('\r\n\r\n');
  if (end < 0) return firstBytes.length < HEADER_BYTES_MAX ? null : 'json';
  return WEBSOCKET.test(firstBytes.slice(0, end + 2)) ? 'websocket' : 'json';
}
