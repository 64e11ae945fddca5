/**
 * Builds and sends HTTP responses: JSON, errors with their status, and the lingering close of a connection whose
 * request was rejected before its body was read. Every response has a Content-Length, so a client never has to guess
 * where it ends.
 */
import type { IncomingMessage, OutgoingHttpHeaders, ServerResponse } from 'node:http';
import { TLSSocket } from 'node:tls';
import { type ErrorCode, ERRORS, MESSAGE_TEXT_BYTES_MAX } from '@kvd/protocol';
import { clearTimeout, setTimeout } from '@kvd/socket';

/**
 * When a request is rejected before its body has arrived, the body is still read and discarded, for at most this time
 * and size (see endAfterLinger()).
 */
const LINGER_MS = 1_000;
const LINGER_BYTES_MAX = 8 * 1024 * 1024;
/** A client that does not read its response is disconnected after this time. */
export const STALLED_RESPONSE_MS = 30_000;

/** The headers of every response. An intermediate cache would make reads stale. */
export const COMMON_HEADERS = { 'Cache-Control': 'no-store', 'X-Content-Type-Options': 'nosniff' };

type Headers = Readonly<Record<string, string>>;

export interface HttpResponse {
  readonly status: number;
  readonly headers: Headers;
  readonly body: Uint8Array | string;
}

export function jsonResponse(status: number, body: object, headers: Headers = {}): HttpResponse {
  return {
    status,
    headers: { 'Content-Type': 'application/json', ...headers },
    body: `${JSON.stringify(body)}\n`,
  };
}

export const OK: HttpResponse = jsonResponse(200, { status: 'ok' });

/** Builds the response for an error, with the HTTP status of its code. `fields` are added to the body. */
export function errorJsonResponse(
  code: ErrorCode,
  message: string,
  fields: object,
  headers: Headers = {},
): HttpResponse {
  const status = ERRORS[code].httpStatus;
  const retry: Record<string, string> = isRetryable(status) ? { 'Retry-After': '1' } : {};
  return jsonResponse(
    status,
    { code, message: message.slice(0, MESSAGE_TEXT_BYTES_MAX), ...fields },
    { ...retry, ...headers },
  );
}

const isRetryable = (status: number): boolean => status === 429 || status === 503;

const isFromEventSource = ({ method, headers }: IncomingMessage): boolean =>
  method === 'GET' && headers.accept === 'text/event-stream';

/** An EventSource closes for good at any status but 200. After a stream that has ended, it reconnects. */
function asEndedStream({ body }: HttpResponse): HttpResponse {
  const data = Buffer.from(body).toString().trimEnd();
  return {
    status: 200,
    headers: { 'Content-Type': 'text/event-stream' },
    body: `retry: 1000\nevent: ended\ndata: ${data}\n\n`,
  };
}

/** Sends a complete response. If another response has already begun, aborts the connection instead. */
export function sendResponse(request: IncomingMessage, response: ServerResponse, given: HttpResponse): void {
  if (response.destroyed || response.headersSent) {
    // An HTTP/1.0 client would mistake an orderly close for the end of the response, so send a TCP reset. With TLS the
    // client can tell an abort from an orderly close anyway, and a TLS socket cannot be reset.
    const { httpVersionMinor, socket } = request;
    if (httpVersionMinor === 0 && !(socket instanceof TLSSocket)) socket.resetAndDestroy();
    else response.destroy();
    return;
  }
  const httpResponse = isRetryable(given.status) && isFromEventSource(request) ? asEndedStream(given) : given;
  // A string body is not converted to bytes, because Node then sends it in one write with the headers.
  const { body } = httpResponse;
  const length = typeof body === 'string' ? Buffer.byteLength(body) : body.length;
  // Object.assign() is several times faster here than spreading objects of so many different shapes.
  const headers: OutgoingHttpHeaders = Object.assign({}, COMMON_HEADERS);
  headers['Content-Length'] = length;
  Object.assign(headers, httpResponse.headers);
  if (request.complete) {
    response.writeHead(httpResponse.status, headers).end(body);
    disconnectIfStalled(response);
    return;
  }
  response.writeHead(httpResponse.status, { ...headers, Connection: 'close' });
  if (request.method !== 'HEAD') response.write(body);
  endAfterLinger(request, response);
}

/**
 * Lingering close: keeps reading for a while before ending the response. If a connection is closed while it is still
 * receiving, the kernel resets it, and the client may never see the response.
 */
function endAfterLinger(request: IncomingMessage, response: ServerResponse): void {
  let remainingBytes = LINGER_BYTES_MAX;
  const end = (): void => {
    clearTimeout(timer);
    response.end();
    disconnectIfStalled(response);
  };
  const timer = setTimeout(end, LINGER_MS);
  request.on('data', (chunk: Buffer) => {
    remainingBytes -= chunk.length;
    if (remainingBytes < 0) request.destroy();
  });
  request.once('end', end);
  request.once('close', end);
  request.resume();
}

/** Disconnects a client that does not read the rest of its response. */
export function disconnectIfStalled(response: ServerResponse): void {
  if (response.writableLength === 0) return;
  const timer = setTimeout(() => response.destroy(), STALLED_RESPONSE_MS);
  response.once('close', () => clearTimeout(timer));
}

/**
 * Waits until the client has read the buffered data or has disconnected. A client that reads nothing for too long is
 * disconnected.
 */
export function drained(response: ServerResponse): Promise<void> {
  return new Promise((resolve) => {
    const settle = (): void => {
      clearTimeout(timer);
      response.off('drain', settle).off('close', settle);
      resolve();
    };
    const timer = setTimeout(() => response.destroy(), STALLED_RESPONSE_MS);
    response.on('drain', settle).on('close', settle);
    if (response.destroyed) settle();
  });
}
