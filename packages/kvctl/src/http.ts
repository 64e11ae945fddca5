/** Sends one HTTP request to a replica, with limits on time and size. The connection is not kept. */
import type { TlsDialler } from '@kvd/client';
import { errorMessage, type JsonFields, tokenHeaders, whyNoKvd } from '@kvd/protocol';
import { once } from 'node:events';
import http from 'node:http';
import https from 'node:https';
import { isIP } from 'node:net';
import { ownToken } from './rights/own-token.js';

export type Method = 'GET' | 'PUT' | 'POST';

export interface HttpAnswer {
  readonly status: number;
  readonly body: string;
}

const BODY_BYTES_MAX = 1024 * 1024;
/** Time to look up a host name. A resolver whose first name server is gone takes 5 s or more. */
const LOOKUP_MS_MAX = 30_000;

/** There was no whole answer. `message` says why, without the address, which the caller adds. */
export class HttpError extends Error {
  override name = 'HttpError';

  constructor(
    message: string,
    /** True when no connection was made, so that certainly nothing was asked. */
    readonly isRefused: boolean,
  ) {
    super(message);
  }
}

export interface CallOptions {
  readonly headers?: Readonly<Record<string, string>>;
  /** Ends the call. */
  readonly stop?: AbortSignal | undefined;
  /** Sends the request by TLS. Default, and null: plainly. */
  readonly tls?: TlsDialler | null;
}

/**
 * Sends a request and returns the whole answer. `timeoutMs` begins once the address is looked up.
 *
 * @throws HttpError when there is no whole answer in time, or before `stop` fires
 */
export async function httpCall(
  method: Method,
  address: string,
  path: string,
  timeoutMs: number,
  body?: unknown,
  { headers, stop, tls }: CallOptions = {},
): Promise<HttpAnswer> {
  const startMs = performance.now();
  const late = new AbortController();
  const abortIn = (ms: number): NodeJS.Timeout => setTimeout(() => late.abort(), ms);
  const signal = stop === undefined ? late.signal : AbortSignal.any([late.signal, stop]);
  const ofBody = body !== undefined && { 'content-type': 'application/json' };
  const request = openRequest(address, path, tls, { method, headers: { ...ofBody, ...headers }, signal });
  let timer = abortIn(isIP(splitAddress(address).host) === 0 ? LOOKUP_MS_MAX : timeoutMs);
  request.on('socket', (socket) =>
    socket.once('lookup', () => {
      clearTimeout(timer);
      if (!request.destroyed) timer = abortIn(timeoutMs);
    }),
  );
  try {
    const [response] = (await once(request.end(JSON.stringify(body)), 'response')) as [http.IncomingMessage];
    return { status: response.statusCode ?? 0, body: await bodyOf(response) };
  } catch (thrown) {
    const error = thrown as NodeJS.ErrnoException;
    if (!signal.aborted)
      throw new HttpError(whyNoKvd(error) ?? whyLost(error, address), error.code === 'ECONNREFUSED');
    throw new HttpError(
      `did not answer within ${late.signal.aborted ? timeoutMs : Math.round(performance.now() - startMs)} ms`,
      false,
    );
  } finally {
    clearTimeout(timer);
  }
}

/** Begins a request with kvctl's token. Its errors are heard by who waits for the answer, or reads it. */
export function openRequest(
  address: string,
  path: string,
  tls: CallOptions['tls'],
  options: http.RequestOptions,
): http.ClientRequest {
  const headers = Object.assign({}, tokenHeaders(ownToken()), options.headers);
  return (tls ? https : http)
    .request(`${tls ? 'https' : 'http'}://${address}${path}`, {
      ...options,
      headers,
      agent: false,
      ...tls?.(),
    })
    .on('error', () => undefined);
}

/** @throws Error when it is too long, or breaks off */
export async function bodyOf(response: AsyncIterable<Buffer>): Promise<string> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of response) {
    chunks.push(chunk);
    if ((bytes += chunk.length) > BODY_BYTES_MAX) throw new Error(`sent more than ${BODY_BYTES_MAX} bytes`);
  }
  return Buffer.concat(chunks).toString();
}

function whyLost(error: NodeJS.ErrnoException, address: string): string {
  const message = errorMessage(error);
  switch (error.code) {
    case 'ECONNREFUSED':
      return 'connection refused';
    case 'ECONNRESET':
      return 'the connection broke off';
    case 'ENOTFOUND':
    case 'EAI_AGAIN':
      return 'no such host';
    default:
      // The message is 'connect EHOSTUNREACH 10.0.0.1:15000'.
      return message.replace(` ${address}`, '');
  }
}

/** The message for an answer that kvd never gives. */
export function notKvd({ status }: { readonly status: number }): string {
  return `this is not kvd: it answered HTTP ${status}${status === 200 ? ' with something else' : ''}`;
}

/** Parses a JSON object. @throws Error when it is something else */
export function parseObject(body: string): JsonFields {
  const value: unknown = JSON.parse(body);
  if (typeof value !== 'object' || value === null || Array.isArray(value))
    throw new Error('not a JSON object');
  return { ...value };
}

/** The fields of a JSON object. Anything else has none. */
export function fieldsIn(body: string): JsonFields {
  try {
    return parseObject(body);
  } catch {
    return {};
  }
}

/** The objects in a field of JSON that should be a list. */
export function objectsIn(list: unknown): JsonFields[] {
  return Array.isArray(list) ? list.filter((each) => typeof each === 'object' && each !== null) : [];
}

export function splitAddress(address: string): { readonly host: string; readonly port: number } {
  const colon = address.lastIndexOf(':');
  return { host: address.slice(0, colon).replace(/^\[|\]$/g, ''), port: Number(address.slice(colon + 1)) };
}
