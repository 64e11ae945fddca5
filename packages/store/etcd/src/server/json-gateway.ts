/**
 * The JSON gateway: serves calls as JSON over HTTP/1.1, like etcd's gRPC gateway. A call is a POST with the message as
 * its body. The responses of a streaming call are lines of the form {"result":…}. A streaming call can also use a
 * WebSocket. The gateway also serves /version and /health.
 */
import { createServer, type IncomingMessage, type Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { KvdError } from '@kvd/store-protocol';
import { WebSocketServer } from 'ws';
import { fromJson, jsonPieces, toJson } from '../codec/message-json.js';
import type { Caller } from '../ports.js';
import type { StreamMethod, UnaryMethod } from '../services/method.js';
import { asStatus, CODE, status, StatusError } from '../services/status.js';
import { logRefusal } from './call-authenticator.js';
import type { EtcdServerContext } from './grpc-server.js';
import {
  errorJson,
  httpStatusOf,
  JSON_BYTES_MAX,
  messagesIn,
  streamResponse,
  streamError,
} from './json-messages.js';
import { UNAUTHENTICATED_BYTES_MAX } from './grpc-calls.js';
import { GrowableBuffer } from './growable-buffer.js';
import { healthEndpointResponse } from './health-endpoints.js';
import type { UploadBudget } from './upload-limiter.js';
import { serveWebSocketStream } from './websocket-calls.js';

/**
 * How long a client may take to send a request or stay idle, and how often that is checked. Load balancers keep idle
 * connections for 60 s. If the server closed one earlier, a request in flight would fail.
 */
const TIMEOUTS = {
  headersTimeout: 10_000,
  requestTimeout: 60_000,
  keepAliveTimeout: 75_000,
  connectionsCheckingInterval: 5_000,
};

/** How long a client may leave responses unread. */
const UNREAD_MS = 30_000;
const CHUNK_LENGTH = 64 * 1024;

/**
 * The path prefixes used by older clients, which etcd serves as well. Replacing the match with `/v3/` turns
 * `/v3beta/kv/put` into `/v3/kv/put`, and `/v3/kv/lease/revoke` into `/v3/lease/revoke`.
 */
const PATH_PREFIX = /^\/v3(beta)?\/(kv\/(?=lease\/(revoke|timetolive|leases)$))?/;
/**
 * Browsers cannot set an Authorization header on a WebSocket. So, as with etcd's gateway, they send `Bearer, TOKEN` in
 * the header Sec-WebSocket-Protocol.
 */
const AUTH_TOKEN_AS_PROTOCOL = /^Bearer, *(\S+)$/;

export class JsonGateway {
  readonly #server: Server;
  /**
   * Handles connections that begin with a WebSocket upgrade request. It is separate from `#server` so that `#server`
   * has no `upgrade` listener, and so serves other upgrade requests, such as those for HTTP/2, as ordinary requests.
   */
  readonly #upgradeServer: Server;
  readonly #webSocketServer = new WebSocketServer({
    noServer: true,
    clientTracking: false,
    maxPayload: JSON_BYTES_MAX,
  });
  readonly #methods: ReadonlyMap<string, UnaryMethod | StreamMethod>;
  readonly #context: EtcdServerContext;
  readonly #metrics: () => Promise<string>;

  constructor(
    context: EtcdServerContext,
    metrics: () => Promise<string>,
    timeouts: Partial<typeof TIMEOUTS> = TIMEOUTS,
  ) {
    this.#methods = new Map(
      context.methods.flatMap((method) =>
        // Server-streaming methods, and methods without a path, are available over gRPC only.
        method.kind === 'server-stream' || method.path === '' ? [] : [[method.path, method]],
      ),
    );
    this.#context = context;
    this.#metrics = metrics;
    const handle = (request: IncomingMessage, response: ServerResponse): void => {
      this.#handle(request, response).catch((error: unknown) => this.#fail(response, error));
    };
    this.#server = createServer(timeouts, handle);
    this.#upgradeServer = createServer(timeouts, handle);
    this.#upgradeServer.on('upgrade', (request, socket, head) => void this.#upgrade(request, socket, head));
    // These servers have no ports of their own. Without this event they would never check for time-outs.
    this.#server.emit('listening');
    this.#upgradeServer.emit('listening');
  }

  /** Takes over a connection, with TLS or without. */
  serve(socket: Socket, offersWebSocket = false): void {
    (offersWebSocket ? this.#upgradeServer : this.#server).emit('connection', socket);
  }

  async #handle(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { ports, uploads } = this.#context;
    const { socket } = request;
    response.setTimeout(UNREAD_MS, () => closeIfUnread(socket));
    if (!this.#passesOriginCheck(request, response)) return;
    const path = pathOf(request);
    const healthResponse = healthEndpointResponse(path, ports);
    if (healthResponse !== null) {
      response
        .writeHead(healthResponse.httpStatus, { 'Content-Type': healthResponse.type })
        .end(healthResponse.body);
      return;
    }
    if (path === '/metrics') {
      // Called only because it throws if the client is not authenticated.
      await this.#callerOf(request, response);
      const page = await this.#metrics();
      response.writeHead(200, { 'Content-Type': 'text/plain; version=0.0.4' }).end(page);
      return;
    }
    const method = this.#methodAt(path);
    if (request.method !== 'POST') throw new StatusError(CODE.unimplemented, `${path} accepts only POST`);
    const caller = await this.#callerOf(request, response, method.allowsUnauthenticated);
    const messages = method.allowsUnauthenticated
      ? await readMessages(request, uploads.unauthenticated, UNAUTHENTICATED_BYTES_MAX)
      : await readMessages(request, uploads.authenticated, JSON_BYTES_MAX);
    if (method.kind === 'stream') return serveHttpStream(response, method, messages, caller);
    const result = await method.handle(caller, fromJson(method.request, messages[0] ?? {}));
    if (caller.memory.isLarge) await sendInPieces(response, jsonPieces(method.response, result));
    else send(response, 200, toJson(method.response, result));
  }

  async #upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): Promise<void> {
    // A rejection is sent as an ordinary HTTP response.
    const response = new ServerResponse(request);
    response.shouldKeepAlive = false;
    response.assignSocket(request.socket);
    response.once('finish', () => socket.end());
    try {
      if (!this.#passesOriginCheck(request, response)) return;
      const path = pathOf(request);
      const method = this.#methodAt(path);
      if (method.kind === 'unary') throw new StatusError(CODE.unimplemented, `${path} accepts only POST`);
      const authToken = AUTH_TOKEN_AS_PROTOCOL.exec(request.headers['sec-websocket-protocol'] ?? '')?.[1];
      const caller = await this.#callerOf(
        request,
        socket,
        method.allowsUnauthenticated,
        authToken && `Bearer ${authToken}`,
      );
      if (socket.destroyed) return;
      response.detachSocket(request.socket);
      this.#webSocketServer.handleUpgrade(request, socket, head, (opened) => {
        request.socket.setTimeout(UNREAD_MS, () => closeIfUnread(request.socket));
        serveWebSocketStream(opened, method, caller);
      });
    } catch (error) {
      this.#fail(response, error);
    }
  }

  /** @throws StatusError */
  #methodAt(path: string): UnaryMethod | StreamMethod {
    const method = this.#methods.get(path.replace(PATH_PREFIX, '/v3/'));
    if (method === undefined) throw new StatusError(CODE.notFound, `no such path: ${path}`);
    return method;
  }

  /**
   * Authenticates the request and builds the context of the call. The client counts as disconnected once `channel`
   * closes.
   * @throws StatusError if the client is not authorized to make the call
   */
  async #callerOf(
    { socket, headers }: IncomingMessage,
    channel: Duplex | ServerResponse,
    allowsUnauthenticated = false,
    authorization = headers.authorization,
  ): Promise<Caller> {
    const { authenticator } = this.#context;
    const caller = await authenticator.callerOf(socket, {
      authorization,
      requiresLeader: headers['grpc-metadata-hasleader'] === 'true',
      isDisconnected: () => channel.destroyed,
      onDisconnect: (callback) => {
        if (channel.destroyed) callback();
        else channel.once('close', callback);
        return () => void channel.off('close', callback);
      },
      // HTTP/1.1 has only one response at a time.
      isWritable: () => true,
      whenWritable: (callback) => callback(),
    });
    const refusal = allowsUnauthenticated
      ? null
      : await authenticator.refusalOf({ socket, headers }, caller.userId);
    if (refusal !== null) throw refusal;
    return caller;
  }

  /**
   * Runs the origin check, which protects against CSRF and DNS rebinding. Returns false if the check has already sent a
   * response.
   * @throws StatusError with kvd's own message, which explains what to do
   */
  #passesOriginCheck(request: IncomingMessage, response: ServerResponse): boolean {
    try {
      return this.#context.ports.checkOrigin(request, response);
    } catch (error) {
      if (error instanceof KvdError)
        throw new StatusError(CODE.permissionDenied, error.message, error.message);
      throw error;
    }
  }

  #fail(response: ServerResponse, thrown: unknown): void {
    const error = asStatus(thrown);
    const { ports } = this.#context;
    logRefusal(ports, response.req.socket, pathOf(response.req), error);
    if (error.code === CODE.internal)
      ports.log('error', 'etcd-request-failed', { reason: error.message, stack: error.stack });
    if (response.headersSent) response.destroy();
    else send(response, httpStatusOf(error), errorJson(error));
  }
}

/** Called when the connection has been idle for a while. */
function closeIfUnread(socket: Socket): void {
  if (socket.writableLength > 0) socket.destroy();
}

function pathOf({ url = '' }: IncomingMessage): string {
  return url.replace(/\?.*$/s, '');
}

function send(response: ServerResponse, httpStatus: number, json: object): void {
  if (response.destroyed || response.writableEnded) return;
  response.writeHead(httpStatus, { 'Content-Type': 'application/json' }).end(`${JSON.stringify(json)}\n`);
}

/** Encodes only as fast as the client reads. The whole text would take several times the memory of its entries. */
async function sendInPieces(response: ServerResponse, pieces: Iterable<string>): Promise<void> {
  function* chunks(): Generator<string> {
    let chunk = '';
    for (const piece of pieces) {
      chunk += piece;
      if (chunk.length < CHUNK_LENGTH) continue;
      yield chunk;
      chunk = '';
    }
    yield `${chunk}\n`;
  }
  response.writeHead(200, { 'Content-Type': 'application/json' });
  // A client that disconnects is no failure of the replica.
  await pipeline(chunks(), response).catch(() => undefined);
}

/**
 * Reads the request body and parses its JSON messages. The bytes received so far are charged to `budget`, a memory
 * limit shared by all connections, which may abort the upload.
 * @throws StatusError if the body is too long, or the upload is aborted
 */
async function readMessages(
  request: IncomingMessage,
  budget: UploadBudget,
  bytesMax: number,
): Promise<readonly unknown[]> {
  const buffer = new GrowableBuffer();
  let abort: (reason: StatusError) => void = () => undefined;
  const upload = budget.begin((reason) => abort(reason));
  try {
    await new Promise<void>((resolve, reject) => {
      abort = reject;
      request.on('data', (part: Buffer) => {
        buffer.push(part);
        budget.setBuffered(upload, buffer.length);
        if (buffer.length > bytesMax) reject(status('tooLarge'));
      });
      request.once('end', resolve);
      request.once('close', () => reject(status('canceled')));
    });
    return messagesIn(buffer.take().toString());
  } finally {
    budget.end(upload);
    request.removeAllListeners('data').resume();
  }
}

function serveHttpStream(
  response: ServerResponse,
  method: StreamMethod,
  messages: readonly unknown[],
  caller: Caller,
): void {
  const requests = messages.map((message) => fromJson(method.request, message));
  const listener = method.open(caller, {
    bufferedBytes: () => response.writableLength,
    send: (result) => {
      if (response.destroyed || response.writableEnded) return;
      if (!response.headersSent) response.writeHead(200, { 'Content-Type': 'application/json' });
      response.write(`${streamResponse(method, result)}\n`);
    },
    end: (error) => {
      if (response.destroyed || response.writableEnded) return;
      if (error === null) response.end();
      else if (response.headersSent) response.end(`${streamError(error)}\n`);
      else send(response, httpStatusOf(error), errorJson(error));
    },
  });
  response.once('close', () => listener.onClosed?.());
  for (const request of requests) listener.onMessage(request);
  listener.onEnd?.();
}
