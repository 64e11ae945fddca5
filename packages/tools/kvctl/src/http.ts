/**
 * kvctl's HTTP client, for the commands that use a replica's HTTP API instead of @kvd/client, such as `status` and
 * `member`. Each request has its own connection, a timeout and a limit on the response size. Also has helpers for
 * reading JSON responses.
 */
import type { TlsDialler } from '@kvd/client';
import { errorMessage, type JsonFields, tokenHeaders, describeWrongEndpoint } from '@kvd/store-protocol';
import { loopbackOnly, PlaintextCredentialsError } from '@kvd/socket';
import { once } from 'node:events';
import http from 'node:http';
import https from 'node:https';
import { isIP } from 'node:net';
import { allowsPlaintextCredentials, getToken } from './auth/current-token.js';

export type Method = 'GET' | 'PUT' | 'POST';

export interface HttpCallResponse {
  readonly status: number;
  readonly body: string;
}

const BODY_BYTES_MAX = 1024 * 1024;
/** Timeout for the DNS lookup. A resolver whose first name server is down takes 5 s or more. */
const LOOKUP_MS_MAX = 30_000;

const TOKEN_NEEDS_TLS =
  'the token was not sent, because it would leave this machine unencrypted: use --tls-ca, or --insecure';

/** No complete response was received. `message` gives the reason, without the address, which the caller adds. */
export class HttpError extends Error {
  override name = 'HttpError';

  constructor(
    message: string,
    /** True if no connection was made, so the request was definitely not sent. */
    readonly isRefused: boolean,
  ) {
    super(message);
  }
}

export interface CallOptions {
  readonly headers?: Readonly<Record<string, string>>;
  /** Aborts the call. */
  readonly stop?: AbortSignal | undefined;
  /** Sends the request over TLS. Plaintext if omitted or null. */
  readonly tls?: TlsDialler | null;
}

/**
 * Sends a request and returns the complete response. `timeoutMs` starts after the DNS lookup.
 *
 * @throws HttpError if there is no complete response within the timeout, or before `stop` aborts
 */
export async function httpCall(
  method: Method,
  address: string,
  path: string,
  timeoutMs: number,
  body?: unknown,
  { headers, stop, tls }: CallOptions = {},
): Promise<HttpCallResponse> {
  const startMs = performance.now();
  const timedOut = new AbortController();
  const abortIn = (ms: number): NodeJS.Timeout => setTimeout(() => timedOut.abort(), ms);
  const signal = stop === undefined ? timedOut.signal : AbortSignal.any([timedOut.signal, stop]);
  const contentType = body !== undefined && { 'content-type': 'application/json' };
  let request: http.ClientRequest;
  try {
    request = openRequest(address, path, tls, { method, headers: { ...contentType, ...headers }, signal });
  } catch (error) {
    throw error instanceof PlaintextCredentialsError ? new HttpError(error.message, true) : error;
  }
  // For a host name, the timer first limits the DNS lookup, and is restarted with `timeoutMs` once that is done.
  const isHostName = isIP(splitAddress(address).host) === 0;
  let timer = abortIn(isHostName ? LOOKUP_MS_MAX : timeoutMs);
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
    if (!signal.aborted) {
      const isRefused = error.code === 'ECONNREFUSED' || thrown instanceof PlaintextCredentialsError;
      throw new HttpError(describeWrongEndpoint(error) ?? connectionErrorText(error, address), isRefused);
    }
    const waitedMs = timedOut.signal.aborted ? timeoutMs : Math.round(performance.now() - startMs);
    throw new HttpError(`did not respond within ${waitedMs} ms`, false);
  } finally {
    clearTimeout(timer);
  }
}

/**
 * Starts a request with kvctl's token. Its errors surface in the code that awaits or reads the response.
 * @throws PlaintextCredentialsError
 */
export function openRequest(
  address: string,
  path: string,
  tls: CallOptions['tls'],
  options: http.RequestOptions,
): http.ClientRequest {
  const headers = Object.assign({}, tokenHeaders(getToken()), options.headers);
  return (tls ? https : http)
    .request(`${tls ? 'https' : 'http'}://${address}${path}`, {
      ...options,
      headers,
      agent: false,
      ...(mustStayLocal(tls, headers['authorization']) && { lookup: loopbackOnly(address, TOKEN_NEEDS_TLS) }),
      // `tls` is a function that returns the TLS options for a new connection.
      ...tls?.(),
    })
    .on('error', () => undefined);
}

/**
 * For commands that retry until a replica responds, which none would.
 * @throws PlaintextCredentialsError if kvctl's token may be sent to none of the endpoints
 */
export async function checkTokenCanBeSent(
  endpoints: readonly string[],
  tls: CallOptions['tls'],
): Promise<void> {
  if (!mustStayLocal(tls, getToken())) return;
  const refusals = await Promise.all(
    endpoints.map((address) =>
      new Promise((resolve) => {
        const lookup = loopbackOnly(address, TOKEN_NEEDS_TLS);
        if (lookup === undefined) resolve(null);
        else lookup(splitAddress(address).host, {}, resolve);
      }).catch((error: unknown) => error),
    ),
  );
  if (refusals.every((refusal) => refusal instanceof PlaintextCredentialsError))
    throw new PlaintextCredentialsError(TOKEN_NEEDS_TLS);
}

function mustStayLocal(tls: CallOptions['tls'], credentials: unknown): boolean {
  return !tls && Boolean(credentials) && !allowsPlaintextCredentials();
}

/** @throws Error if the body is too long or incomplete */
export async function bodyOf(response: AsyncIterable<Buffer>): Promise<string> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of response) {
    chunks.push(chunk);
    if ((bytes += chunk.length) > BODY_BYTES_MAX) throw new Error(`sent more than ${BODY_BYTES_MAX} bytes`);
  }
  return Buffer.concat(chunks).toString();
}

function connectionErrorText(error: NodeJS.ErrnoException, address: string): string {
  const message = errorMessage(error);
  switch (error.code) {
    case 'ECONNREFUSED':
      return 'connection refused';
    case 'ECONNRESET':
      return 'connection reset';
    case 'ENOTFOUND':
    case 'EAI_AGAIN':
      return 'no such host';
    default:
      // Remove the address, which the caller adds, from a message such as 'connect EHOSTUNREACH 10.0.0.1:15000'.
      return message.replace(` ${address}`, '');
  }
}

/** The error message for a response that cannot have come from kvd. */
export function notKvdMessage({ status }: { readonly status: number }): string {
  return `this is not kvd: it responded with HTTP ${status}${status === 200 ? ' and an unexpected body' : ''}`;
}

/** Parses a JSON object. @throws Error when it is something else */
export function parseObject(body: string): JsonFields {
  const value: unknown = JSON.parse(body);
  if (typeof value !== 'object' || value === null || Array.isArray(value))
    throw new Error('not a JSON object');
  return { ...value };
}

/** Parses a JSON object. Returns no fields for any other input. */
export function fieldsIn(body: string): JsonFields {
  try {
    return parseObject(body);
  } catch {
    return {};
  }
}

/** Returns the elements of a JSON array that are objects. Empty if `list` is not an array. */
export function objectsIn(list: unknown): JsonFields[] {
  return Array.isArray(list) ? list.filter((each) => typeof each === 'object' && each !== null) : [];
}

export function splitAddress(address: string): { readonly host: string; readonly port: number } {
  const colon = address.lastIndexOf(':');
  return { host: address.slice(0, colon).replace(/^\[|\]$/g, ''), port: Number(address.slice(colon + 1)) };
}
