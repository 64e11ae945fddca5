/**
 * HttpCall, the context that the router passes to each HTTP route handler. It holds the parsed query, headers and body,
 * sends reads to the replica with the client's auth token, and sends the response.
 */
import { createHash } from 'node:crypto';
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import {
  type HttpExchange,
  type HttpResponse,
  noRoomError,
  openOutput,
  reserveResponse,
  sendResponse,
} from '@kvd/host';
import { ERRORS, KvdError, type Request, type Response, type TokenId } from '@kvd/store-protocol';
import type { Requester } from '../requests/requester.js';
import { percentDecode, type Query } from './query.js';
import type { RequestHeaders } from './request-headers.js';
import { exceptionResponse } from './respond.js';

type SuccessResponse = Exclude<Response, { type: 'error' }>;

/**
 * A request to the replica in which `timeoutMs` and `consistency` are optional. They default to the HTTP request's
 * timeout and to linearizable. (`R extends Request` applies this to each member of the union.)
 */
type Read<R = Request> = R extends Request ? Omit<R, 'timeoutMs' | 'consistency'> & Partial<R> : never;

/** How a list is sent: as JSON lines, or as one JSON object (json-lines.ts). */
export type ListFormat = 'lines' | 'object';

/** A request, as the declaration of its route has parsed it. */
export interface RequestInput<Body = unknown> {
  readonly operationId: string;
  readonly listFormat: ListFormat;
  /** The key or id from the path, still percent-encoded. */
  readonly rawKey: string;
  readonly query: Query;
  readonly headers: RequestHeaders;
  readonly body: Body;
  readonly rawBody: Uint8Array;
}

export class HttpCall<Body = unknown> {
  /** The response omits the keys that expire at or before this time (X4). Set by point-in-time.ts; 0 omits none. */
  expiredMs = 0;
  readonly rawKey: string;
  readonly query: Query;
  readonly headers: RequestHeaders;
  readonly body: Body;
  readonly listFormat: ListFormat;
  readonly request: IncomingMessage;
  readonly response: ServerResponse;
  #clusterVersion: Promise<number> | undefined;

  constructor(
    readonly exchange: HttpExchange,
    /** Sends requests to the replica with the token of this request. */
    readonly requester: Requester,
    private readonly input: RequestInput<Body>,
  ) {
    this.request = exchange.request;
    this.response = exchange.response;
    this.rawKey = input.rawKey;
    this.query = input.query;
    this.headers = input.headers;
    this.body = input.body;
    this.listFormat = input.listFormat;
  }

  get token(): TokenId {
    return this.requester.token;
  }

  get remoteAddress(): string {
    return this.request.socket.remoteAddress ?? '';
  }

  get timeoutMs(): number {
    return this.headers.timeoutMs;
  }

  /** A hash that is the same for every attempt of this request. The timeout and the trace context may differ. */
  fingerprint(): Buffer {
    const { operationId, rawKey, query, headers, rawBody } = this.input;
    const path = rawKey.split('/').map((segment) => percentDecode(segment).toString('hex'));
    const parameters = query.names.sort().map((name) => [name, query.bytes(name)?.toString('hex')]);
    const head = JSON.stringify([operationId, path, parameters, headers.principal, headers.reason]);
    return createHash('sha256').update(head).update(rawBody).digest();
  }

  /** The cluster version. It is read once for each request. */
  clusterVersion(): Promise<number> {
    this.#clusterVersion ??= this.read('cluster-version', { type: 'cluster-version' }).then(
      ({ version }) => version,
    );
    return this.#clusterVersion;
  }

  /**
   * Sends a read to the replica, and expects a response of the given `type`. If `client` is given, the read is canceled
   * when that socket closes.
   * @throws KvdError as expectResponse()
   */
  async read<Type extends SuccessResponse['type']>(
    type: Type,
    read: Read,
    client?: Socket,
  ): Promise<Extract<SuccessResponse, { type: Type }>> {
    const request = { timeoutMs: this.timeoutMs, consistency: 'linearizable', ...read } as Request;
    return expectResponse(await this.requester.request(request, client), type);
  }

  send(httpResponse: HttpResponse): void {
    const { exchange, request, response } = this;
    const { length } = httpResponse.body;
    if (reserveResponse(exchange, length)) return sendResponse(request, response, httpResponse);
    if (request.method === 'GET') return sendResponse(request, response, exceptionResponse(noRoomError()));
    // A write has taken effect, so its result is sent anyway. The limit on concurrent requests bounds these.
    openOutput(exchange).resize(length);
    sendResponse(request, response, httpResponse);
  }
}

/**
 * Returns the response if it has the given type.
 * @throws KvdError if the read failed. The outcome is never unknown, because reads change nothing.
 */
export function expectResponse<Type extends SuccessResponse['type']>(
  response: Response,
  type: Type,
): Extract<SuccessResponse, { type: Type }> {
  if (response.type === 'error') {
    const { code, message } = response;
    // Status 504 stands for errors such as "outcome unknown", which for a read is just a timeout.
    throw new KvdError(ERRORS[code].httpStatus === 504 ? 'KVD_TIMEOUT' : code, message, 'not-done');
  }
  if (response.type !== type)
    throw new Error(`unexpected response to a read: expected "${type}", got "${response.type}"`);
  return response as Extract<SuccessResponse, { type: Type }>;
}
