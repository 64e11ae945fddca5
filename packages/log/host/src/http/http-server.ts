/** Creates the HTTP server of a replica's port, with its timeouts, and answers where node:http provides no response object. */
import { createServer, type Server, type ServerOptions } from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import type { ErrorCode } from '@kvd/protocol';
import { clearTimeout, setTimeout } from '@kvd/socket';
import { UPGRADE_OPTIONS } from './upgrades.js';

export interface HttpTimeouts {
  /** The time limit from the first byte to the end of the headers. */
  readonly headersMs: number;
  /** The time limit from the first byte to the end of the body. */
  readonly requestMs: number;
  /** How long a connection may be without a request, before its first one or after any. */
  readonly idleMs: number;
  /** How often headersMs and requestMs are checked. */
  readonly checkMs: number;
}

export const HTTP_TIMEOUTS: HttpTimeouts = {
  headersMs: 10_000,
  requestMs: 60_000,
  // Longer than proxies keep an idle connection. A request that crosses its closing would have an unknown outcome.
  idleMs: 75_000,
  checkMs: 1_000,
};

/** How long the other end has to close a connection after a raw response. */
const CLOSE_MS = 1_000;

/** `phrase` is the reason phrase after the status code. Many WebSocket clients show no other part of such a response. */
export type RawHttpError = readonly [status: number, phrase: string, code: ErrorCode, message: string];

const MALFORMED: RawHttpError = [400, 'Bad Request', 'KVD_BAD_REQUEST', 'malformed HTTP request'];
/** The response for each Node.js error code. */
const ERRORS_BY_NODE_CODE = new Map<string | undefined, RawHttpError>([
  [
    'HPE_INVALID_URL',
    [400, 'Bad Request', 'KVD_BAD_REQUEST', 'non-ASCII bytes in a path must be percent-encoded'],
  ],
  [
    'HPE_HEADER_OVERFLOW',
    [431, 'Request Header Fields Too Large', 'KVD_TOO_LARGE', 'path and headers are too long'],
  ],
  [
    'ERR_HTTP_REQUEST_TIMEOUT',
    [408, 'Request Timeout', 'KVD_BAD_REQUEST', 'the request took too long to arrive'],
  ],
]);

/** `refuse` must close the connection. It is called for malformed HTTP, and for a request that is too long or too slow. */
export function createHttpServer(
  { headersMs, requestMs, idleMs, checkMs }: HttpTimeouts,
  refuse: (socket: Socket, error: RawHttpError) => void,
  options: ServerOptions = {},
): Server {
  const server = createServer({
    headersTimeout: headersMs,
    requestTimeout: requestMs,
    keepAliveTimeout: idleMs,
    connectionsCheckingInterval: checkMs,
    noDelay: true,
    ...UPGRADE_OPTIONS,
    ...options,
  });
  return server.on('clientError', ({ code }: NodeJS.ErrnoException, socket: Socket) => {
    if (code === 'ECONNRESET' || !socket.writable) socket.destroy();
    // Node.js starts the clock of the first request when it accepts the connection, and again at the first byte.
    else if (code === 'ERR_HTTP_REQUEST_TIMEOUT' && socket.bytesRead === 0)
      closeIfUnused(socket, idleMs - headersMs);
    else refuse(socket, ERRORS_BY_NODE_CODE.get(code) ?? MALFORMED);
  });
}

/** Pools and proxies open connections ahead of time, and would take a 408 for the response to their first request. */
function closeIfUnused(socket: Socket, afterMs: number): void {
  const timer = setTimeout(() => socket.bytesRead === 0 && socket.destroy(), Math.max(0, afterMs));
  socket.once('close', () => clearTimeout(timer));
}

/** Sends the last response of a connection, with a JSON body. */
export function sendRawResponse(socket: Duplex, status: number, phrase: string, body: string): void {
  if (!socket.writable) return;
  const head = [
    `HTTP/1.1 ${status} ${phrase}`,
    'Content-Type: application/json',
    `Content-Length: ${Buffer.byteLength(body)}`,
    'Connection: close',
  ];
  socket.on('error', () => socket.destroy());
  socket.end([...head, '', body].join('\r\n'));
  setTimeout(() => socket.destroy(), CLOSE_MS).unref();
}
