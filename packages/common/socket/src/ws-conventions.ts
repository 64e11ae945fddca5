/**
 * Options, close codes and helpers for all WebSocket connections.
 *
 * perMessageDeflate is off at both ends, because it costs memory for each connection, and a small message
 * could expand to a huge one. A message is one ws frame (maxFragments: 1); see liveness.ts. ws itself sets
 * TCP_NODELAY.
 */
import type { LookupFunction } from 'node:net';
import type { ConnectionOptions } from 'node:tls';
import { type ClientOptions, type ServerOptions, WebSocket } from 'ws';
import type { Duplex } from 'node:stream';
import type { IncomingMessage } from 'node:http';
import { KvdError } from '@kvd/protocol';
import type { DialDeadline } from './dialing.js';

/** Codes of close frames, which WIRE.md lists. 4000 to 4999 are free for applications. */
export const CLOSE = {
  stopping: 1001,
  protocolVersion: 4001,
  wrongCluster: 4002,
  /** Two replicas were bootstrapped with different lists of initial members. */
  initialClusterMismatch: 4003,
  /** The peer is not the replica that was dialed, or has the receiver's own id. */
  wrongIdentity: 4004,
  badFrame: 4005,
  /** A newer connection from the same replica supersedes this one. */
  replaced: 4006,
  handshakeTimeout: 4007,
  tooManyNonMembers: 4008,
  clusterVersionTooLow: 4009,
  /** The peer's certificate is missing, or does not match its address. */
  unauthenticated: 4010,
  /** Two processes run on copies of one data directory. */
  duplicateIncarnation: 4011,
} as const;

export type CloseCode = (typeof CLOSE)[keyof typeof CLOSE];

/** The maximum length of the reason in a close frame. */
const REASON_BYTES_MAX = 123;
/** How long to wait for the other end's close frame. */
const CLOSE_TIMEOUT_MS = 2_000;
/** A frame with this much still comes from the pool of Node.js. */
const COPIED_BYTES_MAX = 4_000;
const FINAL_BINARY_FRAME = 0x82;
const IS_MASKED = 0x80;
/** In the second byte of a frame, this says that the next two have the length. */
const LENGTH_FOLLOWS = 126;
const BOTH_ENDS = { perMessageDeflate: false, maxFragments: 1, closeTimeout: CLOSE_TIMEOUT_MS };

export function serverOptions(maxPayload: number): ServerOptions {
  return { ...BOTH_ENDS, maxPayload, noServer: true, clientTracking: false };
}

export function clientOptions(
  maxPayload: number,
  { lookup }: DialDeadline,
): ClientOptions & { closeTimeout: number; lookup: LookupFunction | undefined } {
  return {
    ...BOTH_ENDS,
    maxPayload,
    lookup,
    // WebSocket masking protects proxies from malicious scripts in browsers, and this client is not a browser. With a
    // mask of zeros, neither end has to transform the bytes.
    generateMask: (mask) => mask.fill(0),
  };
}

/**
 * Connects to `path` at HOST:PORT, over TLS unless `tls` is null.
 * @throws Error when the address is not valid
 */
export function dialWebSocket(
  address: string,
  path: string,
  options: ClientOptions,
  tls: ConnectionOptions | null,
): WebSocket {
  if (tls === null) return new WebSocket(`ws://${address}${path}`, options);
  // ws passes these on to tls.connect(). Its own types for them are wrong.
  const tlsOptions: object = tls;
  return new WebSocket(`wss://${address}${path}`, { ...options, ...tlsOptions });
}

/**
 * Sends a binary message on an open connection that was dialed with clientOptions(). `socket` is the one under `ws`.
 *
 * ws writes the header and the payload separately, which takes Node.js's streams longer than copying a small payload. The order
 * of messages is kept, because without compression ws holds nothing back.
 */
export function sendAsClient(ws: WebSocket, socket: Duplex, bytes: Uint8Array): void {
  const { length } = bytes;
  if (length > COPIED_BYTES_MAX) return ws.send(bytes);
  // RFC 6455, section 5.2: FIN and the opcode, the mask bit and the length, and then the mask of zeros.
  const headerBytes = length < LENGTH_FOLLOWS ? 6 : 8;
  const frame = Buffer.allocUnsafe(headerBytes + length);
  frame[0] = FINAL_BINARY_FRAME;
  frame[1] = IS_MASKED | Math.min(length, LENGTH_FOLLOWS);
  frame[2] = length >>> 8;
  frame[3] = length;
  for (let at = headerBytes - 4; at < headerBytes; at += 1) frame[at] = 0;
  frame.set(bytes, headerBytes);
  socket.write(frame);
}

/** Truncates `text` to fit into a close frame. */
export function closeReason(text: string): string {
  const bytes = Buffer.from(text);
  if (bytes.length <= REASON_BYTES_MAX) return text;
  // Half a character at the end would make the frame invalid.
  return bytes
    .subarray(0, REASON_BYTES_MAX)
    .toString()
    .replace(/\uFFFD+$/, '');
}

/** ws returns fragments or an ArrayBuffer only if configured to, which we never do. */
export function asBytes(data: Buffer | ArrayBuffer | Buffer[]): Uint8Array {
  if (Buffer.isBuffer(data)) return data;
  return Array.isArray(data) ? Buffer.concat(data) : new Uint8Array(data);
}

/** Responds to an upgrade request with status 503 and closes its connection. */
export function refuseUpgrade(socket: Duplex, reason: string): void {
  // The HTTP server no longer handles errors of a socket that it has handed over.
  socket.on('error', () => socket.destroy());
  socket.end(
    `HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\nContent-Type: text/plain\r\n` +
      `Content-Length: ${Buffer.byteLength(reason)}\r\n\r\n${reason}`,
    () => socket.destroy(),
  );
}

/** HOST:PORT of the other end. */
export function remoteAddressOf({ socket }: IncomingMessage): string {
  return `${socket.remoteAddress ?? ''}:${socket.remotePort ?? 0}`;
}

/**
 * For an error caught while handling a received message: returns it if it is a KvdError that blames the message.
 *
 * @throws the same error if it indicates a bug in this process
 */
export function asRefusal(error: unknown): KvdError {
  if (error instanceof KvdError && error.code !== 'KVD_INTERNAL') return error;
  throw error;
}

export function closeCodeOf({ code }: KvdError): CloseCode {
  if (code === 'KVD_PROTOCOL_VERSION') return CLOSE.protocolVersion;
  return code === 'KVD_WRONG_CLUSTER' ? CLOSE.wrongCluster : CLOSE.badFrame;
}
