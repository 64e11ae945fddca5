/**
 * Sends errors where node:http provides no response object: malformed HTTP, connections without TLS, and WebSocket
 * upgrades. The response is written directly to the socket, which is then closed.
 */
import type { Duplex } from 'node:stream';
import { type RawHttpError, sendRawResponse } from '@kvd/host';
import { httpErrorResponse } from './respond.js';

export function sendRawError(socket: Duplex, [status, phrase, code, message]: RawHttpError): void {
  sendRawResponse(socket, status, phrase, String(httpErrorResponse(code, message).body));
}

/** Refuses a connection without TLS. */
export function refusePlaintext(socket: Duplex, message: string): void {
  sendRawError(socket, [400, 'Bad Request', 'KVD_BAD_REQUEST', message]);
}
