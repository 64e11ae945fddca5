/**
 * HttpCall, the context that the router passes to each HTTP route handler. It holds the request's query, parses its body,
 * sends reads to the replica with the client's auth token, and sends the response.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import {
  ERRORS,
  JsonObject,
  KvdError,
  messageOf,
  parseJson,
  readPlainText,
  type Request,
  type Response,
  TextError,
  type TokenId,
} from '@kvd/protocol';
import * as v from 'valibot';
import type { Requester } from '../requests/requester.js';
import { readBody } from './body.js';
import { badRequest, type Query, timeoutOf } from './query.js';
import { type HttpResponse, sendResponse } from './respond.js';

const SMALL_BODY_BYTES_MAX = 64 * 1024;

type SuccessResponse = Exclude<Response, { type: 'error' }>;

/**
 * A request to the replica in which `timeoutMs` and `consistency` are optional. They default to the HTTP request's
 * timeout and to linearizable. (`R extends Request` applies this to each member of the union.)
 */
type Read<R = Request> = R extends Request ? Omit<R, 'timeoutMs' | 'consistency'> & Partial<R> : never;

/** How a list is sent: as JSON lines, or as one JSON object (json-lines.ts). */
export type ListFormat = 'lines' | 'object';

export class HttpCall {
  /** The response omits the keys that expire at or before this time (X4). Set by point-in-time.ts; 0 omits none. */
  expiredMs = 0;

  constructor(
    readonly request: IncomingMessage,
    readonly response: ServerResponse,
    /** The client sent "Expect: 100-continue". */
    readonly expectsContinue: boolean,
    /** Sends requests to the replica with the token of this request. */
    readonly requester: Requester,
    /** The key or id from the path, still percent-encoded. */
    readonly rawKey: string,
    /** The query, whose names have been checked against the declaration of the route. */
    readonly query: Query,
    readonly listFormat: ListFormat = 'lines',
  ) {}

  get token(): TokenId {
    return this.requester.token;
  }

  get remoteAddress(): string {
    return this.request.socket.remoteAddress ?? '';
  }

  get timeoutMs(): number {
    return timeoutOf(this.request);
  }

  body(bytesMax: number): Promise<Buffer> {
    return readBody(this.request, this.response, bytesMax, this.expectsContinue);
  }

  /** @throws KvdError KVD_BAD_REQUEST if the body is not JSON; otherwise as readBody() */
  async json(bytesMax = SMALL_BODY_BYTES_MAX, parse = parseJson): Promise<unknown> {
    const body = await this.body(bytesMax);
    try {
      return parse(readPlainText(body));
    } catch (error) {
      throw badRequest(
        `${error instanceof TextError ? 'the body' : 'the body is not JSON'}: ${messageOf(error)}`,
      );
    }
  }

  /** Reads the body, which must be a JSON object. Errors call it "the body", and name its fields without a prefix. */
  async fields(): Promise<JsonObject> {
    return new JsonObject(await this.json(), 'the body', '');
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
    sendResponse(this.request, this.response, httpResponse);
  }
}

/** Checks a parsed body against a valibot schema. `hint` is appended to the error message. */
export function validateBody<T>(schema: v.GenericSchema<unknown, T>, body: unknown, hint = ''): T {
  const parsed = v.safeParse(schema, body);
  if (parsed.success) return parsed.output;
  const [issue] = parsed.issues;
  throw badRequest(`${v.getDotPath(issue) ?? 'the body'}: ${issue.message}${hint}`);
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
