/**
 * Sends errors where node:http provides no response object: malformed HTTP, connections without TLS, and WebSocket
 * upgrades. The response is written directly to the socket, which is then closed.
 */
import type { Duplex } from 'node:stream';
import type { ErrorCode } from '@kvd/store-protocol';
import { httpErrorResponse } from './respond.js';

/**
 * `phrase` is the reason phrase after the status code. Many WebSocket clients show no other part of such a response.
 */
export type RawHttpError = readonly [status: number, phrase: string, code: ErrorCode, message: string];

const badRequest = (message: string): RawHttpError => [400, 'Bad Request', 'KVD_BAD_REQUEST', message];
/** The response for each Node.js error code. */
const ERRORS_BY_NODE_CODE = new Map<string, RawHttpError>([
  ['HPE_INVALID_URL', badRequest('non-ASCII bytes in a key must be percent-encoded')],
  [
    'HPE_HEADER_OVERFLOW',
    [431, 'Request Header Fields Too Large', 'KVD_TOO_LARGE', 'path and headers are too long'],
  ],
  [
    'ERR_HTTP_REQUEST_TIMEOUT',
    [408, 'Request Timeout', 'KVD_BAD_REQUEST', 'the request took too long to arrive'],
  ],
]);

/** The error response for input that node:http could not parse as a request. */
export function malformedHttpError({ code = '' }: NodeJS.ErrnoException): RawHttpError {
  return ERRORS_BY_NODE_CODE.get(code) ?? badRequest('malformed HTTP request');
}

export function sendRawError(socket: Duplex, [status, phrase, code, message]: RawHttpError): void {
  const body = String(httpErrorResponse(code, message).body);
  const head = [`HTTP/1.1 ${status} ${phrase}`, 'Content-Type: application/json'];
  socket.end(
    [...head, `Content-Length: ${Buffer.byteLength(body)}`, 'Connection: close', '', body].join('\r\n'),
  );
  setTimeout(() => socket.destroy(), 1_000).unref();
}

/** Refuses a connection without TLS. */
export function refusePlaintext(socket: Duplex, message: string): void {
  sendRawError(socket, badRequest(message));
}
