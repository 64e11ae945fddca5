/**
 * The HTTP server on a replica's single port, built on node:http. It limits every resource that a client can hold, and
 * passes WebSocket upgrades at /peer and /client to their handlers. The routes are declared in http/api.
 *
 * Other replicas connect at /peer, and the client library at /client. An ordinary request passes, in order: the limits
 * on pipelining, the origin check (CSRF, DNS rebinding), the client certificate check, authorization, and the
 * concurrency limits. The concurrency limits are accounted per auth token, so that one client cannot starve the others.
 *
 * A "listing" is a request that reads many entries, such as a scan. Listings have a lower concurrency limit of their
 * own. A "refusal" is the reason for rejecting a request; null means that the request is allowed. An Exchange is one
 * request with its response, until the response is sent or the connection closes.
 */
import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { ANY_TOKEN, KvdError, messageOf, type TokenId } from '@kvd/store-protocol';
import type { Trace } from '@kvd/store-service';
import {
  CapacityLimiter,
  type Certificates,
  type ConnectionLimiter,
  createHttpServer,
  type HostPort,
  listen,
  offersWebSocket,
  type Pems,
  type RawHttpError,
  reparseWithoutUpgrade,
  sendResponse,
  TlsPort,
} from '@kvd/host';
import { tokenOf } from '../auth/identity.js';
import { ConcurrencyGate } from '../flow-control/concurrency-gate.js';
import { yieldToOtherStreams } from '../flow-control/stream-scheduler.js';
import type { Fields } from '../logging/fields.js';
import { RefusalLog } from '../logging/refusal-log.js';
import { DEFAULT_HTTP_LIMITS, type HttpLimits } from './http-limits.js';
import { enforceOriginCheck, type OriginRules, webSocketOriginRefusalOf } from './origin-check.js';
import { sendRawError, refusePlaintext } from './refuse.js';
import { allFinished, Exchange, RequestPipeline } from './request-pipeline.js';
import { exceptionResponse } from './respond.js';
import type { RouteTargets } from './route.js';
import { ROUTES } from './route-table.js';
import { route, splitTarget } from './router.js';

/** The number of refused connections between two log lines. */
const DROPS_PER_LOG_LINE = 1_000;
/** A scan's URL may hold three keys (prefix, from, to), each up to 12 KiB when percent-encoded. */
const HEADER_BYTES_MAX = 48 * 1024;

/** The paths that need no client certificate. */
const HEALTH_PATHS = new Set(ROUTES.filter(({ isHealthCheck }) => isHealthCheck).map(({ path }) => path));
const NO_WEBSOCKET: RawHttpError = [404, 'Not Found', 'KVD_NOT_FOUND', 'WebSockets are served at /client'];
/**
 * The maximum number of log lines per second about one token's rejected requests. Each address without a valid token
 * gets one per second.
 */
const REFUSAL_LINES_MAX = 10;
const LOGGED_URL_MAX = 200;

/** Takes over the socket of an upgrade. */
export type UpgradeHandler = (request: IncomingMessage, socket: Duplex, head: Buffer) => void;

/** The server's dependencies ("ports" does not mean TCP ports here). */
export interface HttpServerPorts {
  /** The objects that the route handlers use. */
  readonly targets: RouteTargets;
  /** The handlers by path: `/peer` and `/client`. */
  readonly upgrades: ReadonlyMap<string, UpgradeHandler>;
  /** The rules of the origin check. */
  readonly originRules: OriginRules;
  /** Default: no TLS. */
  readonly certificates?: Certificates | null;
  /** Decides which connections are evicted to make room for new ones. If absent, none is. */
  readonly connections?: ConnectionLimiter;
  /** Returns the name of a token, for the log. If absent, no names are logged. */
  readonly nameOf?: (token: TokenId) => string;
  readonly log: Trace['event'];
}

export class HttpServer {
  readonly #server: Server;
  readonly #ports: HttpServerPorts;
  readonly #limits: HttpLimits;
  /** Null without TLS. */
  readonly #tls: TlsPort | null;
  /** The HTTP connections, with their pending requests. */
  readonly #pipelines = new Map<Socket, RequestPipeline>();
  /** Limits the concurrent listings. Further listings are queued. */
  readonly #listingGate: ConcurrencyGate;
  readonly #refusalLog: RefusalLog;
  /** Limits the concurrent requests of authorized clients. */
  readonly #requestLimiter: CapacityLimiter;
  /** The number of unfinished requests, including those that are queued or not yet authorized. */
  #unfinishedRequests = 0;
  /** The number of connections that node:http has refused because of the connection limit. */
  #droppedConnections = 0;

  constructor(ports: HttpServerPorts, limits: HttpLimits = DEFAULT_HTTP_LIMITS) {
    this.#ports = ports;
    this.#limits = limits;
    this.#requestLimiter = new CapacityLimiter(limits.requests);
    this.#refusalLog = new RefusalLog((fields) => ports.log('warn', 'request-refused', fields));
    this.#listingGate = new ConcurrencyGate(
      limits.listings,
      limits.listingWaitMs,
      `too many concurrent scans and history reads (limit: ${limits.listings})`,
    );
    this.#server = createHttpServer(limits, (socket, error) => this.#refuseBadHttp(socket, error), {
      maxHeaderSize: HEADER_BYTES_MAX,
    });
    this.#server.maxConnections = limits.connections;
    this.#server.on('connection', (socket: Socket) => this.#onConnection(socket));
    this.#server.on('drop', () => this.#onDrop());
    // Node.js emits 'checkContinue' instead of 'request' for a request with `Expect: 100-continue`.
    this.#server.on('request', (request, response) => void this.#handle(request, response, false));
    this.#server.on('checkContinue', (request, response) => void this.#handle(request, response, true));
    this.#server.on('upgrade', (request, socket, head) => this.#upgrade(request, socket, head));
    this.#tls = this.#createTls(ports.certificates ?? null);
    this.#tls?.attachTo(this.#server);
    ports.targets.protectedMode.attachTo(this.#server);
    this.#server.on('connection', (socket: Socket) => ports.connections?.add(socket));
  }

  #createTls(certificates: Certificates | null): TlsPort | null {
    if (certificates === null) return null;
    return new TlsPort({
      certificates,
      handshakeMs: this.#limits.headersMs,
      log: this.#ports.log,
      refuse: refusePlaintext,
    });
  }

  /** New connections get these certificates. */
  renewCertificates(pems: Pems): void {
    this.#tls?.renew(pems);
  }

  /** The number of open connections without TLS, when both kinds are accepted. */
  get plainConnections(): number {
    return this.#tls?.plainConnections ?? 0;
  }

  /** The number of HTTP requests in flight. */
  get activeRequests(): number {
    return this.#unfinishedRequests;
  }

  /** Binds the port. Resolves with the IP address and port, or rejects with Node's error (EADDRINUSE, …). */
  async listen({ host, port }: HostPort): Promise<HostPort> {
    const bound = await listen(this.#server, { host, port, backlog: 1_024 });
    this.#server.on('error', (error) =>
      this.#ports.log('error', 'server-socket-failed', { reason: error.message }),
    );
    return { host: bound.address, port: bound.port };
  }

  /** Stops accepting connections, and closes the open ones after their responses are sent, or after `graceMs`. */
  close(graceMs: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(() => {
        for (const socket of this.#pipelines.keys()) socket.destroy();
      }, graceMs);
      this.#server.close(() => {
        clearTimeout(timer);
        this.#refusalLog.close();
        resolve();
      });
      this.#tls?.close();
      this.#server.closeIdleConnections();
      if (this.#unfinishedRequests === 0) for (const socket of this.#pipelines.keys()) socket.destroy();
    });
  }

  #onConnection(socket: Socket): void {
    // #reparseWithoutUpgrade() emits a known connection again.
    if (this.#pipelines.has(socket)) return;
    const pipeline = new RequestPipeline();
    this.#pipelines.set(socket, pipeline);
    socket.once('close', () => {
      this.#pipelines.delete(socket);
      pipeline.abort();
    });
  }

  /**
   * Handles malformed HTTP, and headers that are too long or too slow. If an earlier request is still pending, the
   * connection is closed without a response: the client would mistake the error for the response to that request, which
   * may have been executed.
   */
  #refuseBadHttp(socket: Socket, error: RawHttpError): void {
    if (this.#pipelines.get(socket)?.hasPendingResponse) socket.destroy();
    else sendRawError(socket, error);
  }

  /** Logs refused connections only now and then, because there may be many. */
  #onDrop(): void {
    this.#droppedConnections += 1;
    if (this.#droppedConnections % DROPS_PER_LOG_LINE !== 1) return;
    const { connections } = this.#limits;
    this.#ports.log('warn', 'connections-refused', { refused: this.#droppedConnections, connections });
  }

  async #handle(request: IncomingMessage, response: ServerResponse, expectsContinue: boolean): Promise<void> {
    // A request that was still buffered when the connection was closed.
    if (request.socket.destroyed) return;
    const exchange = new Exchange(request, response);
    this.#unfinishedRequests += 1;
    exchange.onFinished(() => {
      this.#unfinishedRequests -= 1;
    });
    let passedOriginCheck = false;
    response.once('close', () => {
      exchange.end();
      if (response.statusCode === 401) this.#logRefusal(request, 'no valid credentials');
      // A 403 after the origin check means that the token is valid but lacks a permission.
      if (response.statusCode === 403) this.#logRefusal(request, 'permission denied', passedOriginCheck);
    });
    // The pipelined requests on this connection that must finish before this one starts.
    const earlierRequests = this.#pipelines.get(request.socket)?.add(exchange) ?? [];
    const wasClosed = this.#closeLongestPipeline(request.socket);
    if (wasClosed) return;
    const path = pathOf(request);
    try {
      // False for a CORS preflight request, which the check has answered. A forbidden origin throws.
      if (!enforceOriginCheck(request, response, path, this.#ports.originRules)) return;
      passedOriginCheck = true;
      const refusal = HEALTH_PATHS.has(path) ? null : this.#tls?.certificateRefusalOf(request.socket);
      if (refusal) throw refusal;
      if (earlierRequests.length > 0) await allFinished(earlierRequests);
      // The client disconnected while the request was waiting.
      if (request.socket.destroyed) return;
      // The router runs the callback once the request is authorized, before the handler.
      await route(this.#ports.targets, request, response, expectsContinue, (token, admission) => {
        this.#ports.connections?.markAuthenticated(request.socket, token);
        if (!admission.isUnlimited) this.#acquireRequestSlot(exchange, token);
        return admission.isListing ? this.#acquireListingSlot(exchange, token) : undefined;
      });
    } catch (error) {
      this.#fail(request, response, error);
    }
  }

  /**
   * Bounds the memory used by pipelined requests. Closes `socket` if it has too many pending, or else, if the server as
   * a whole has too many, the connection with the most. Returns true if `socket` was closed.
   */
  #closeLongestPipeline(socket: Socket): boolean {
    const { pendingPerConnection, pendingTotal } = this.#limits;
    const lengthOf = (candidate: Socket): number => this.#pipelines.get(candidate)?.exchanges.size ?? 0;
    let longest = socket;
    if (lengthOf(socket) <= pendingPerConnection) {
      if (this.#unfinishedRequests <= pendingTotal) return false;
      for (const candidate of this.#pipelines.keys())
        if (lengthOf(candidate) > lengthOf(longest)) longest = candidate;
      // Connections with a single request are bounded by the connection limit. A connection that is already closed will
      // free its requests shortly.
      if (lengthOf(longest) < 2 || longest.destroyed) return false;
    }
    const { remoteAddress = '' } = longest;
    const reason = `${lengthOf(longest)} pipelined requests are pending on one connection`;
    this.#logOncePerSecond({ remoteAddress, reason });
    longest.destroy();
    return longest === socket;
  }

  async #acquireListingSlot(exchange: Exchange, token: TokenId): Promise<void> {
    exchange.onFinished(await this.#listingGate.acquire(token));
    await yieldToOtherStreams();
  }

  /**
   * Counts a request of an authorized client against the concurrency limit.
   * @throws KvdError KVD_OVERLOADED if the token has too many requests in flight
   */
  #acquireRequestSlot(exchange: Exchange, token: TokenId): void {
    const limiter = this.#requestLimiter;
    if (!limiter.hasCapacity(token))
      throw new KvdError('KVD_OVERLOADED', `too many concurrent requests (limit: ${limiter.max})`);
    exchange.onFinished(limiter.acquire(token));
  }

  #fail(request: IncomingMessage, response: ServerResponse, error: unknown): void {
    const isKvdError = error instanceof KvdError;
    const reason = messageOf(error);
    const stack = !isKvdError && error instanceof Error ? { stack: error.stack } : {};
    this.#ports.log(isKvdError ? 'debug' : 'error', 'http-request-failed', {
      method: request.method,
      reason,
      ...stack,
    });
    sendResponse(request, response, exceptionResponse(error));
  }

  #upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    const pipeline = this.#pipelines.get(request.socket);
    if (!offersWebSocket(request)) {
      void allFinished([...(pipeline?.exchanges ?? [])]).then(() =>
        reparseWithoutUpgrade(this.#server, request, socket, head),
      );
      return;
    }
    // The client would mistake a rejection, or bytes of the new protocol, for the response to an earlier write.
    if (pipeline?.hasPendingResponse) {
      socket.destroy();
      return;
    }
    const path = pathOf(request);
    const handler = this.#ports.upgrades.get(path);
    // Until the handler has the socket, nothing else listens for its errors.
    const onError = (): void => void socket.destroy();
    socket.on('error', onError);
    // Upgrades the connection, unless there is a refusal or the path serves no WebSocket.
    const acceptOrRefuse = (refusal: RawHttpError | null): void => {
      if (refusal !== null || handler === undefined) return sendRawError(socket, refusal ?? NO_WEBSOCKET);
      socket.off('error', onError);
      this.#pipelines.delete(request.socket);
      // Other replicas authenticate later, with the first message on the WebSocket (the hello).
      if (path !== '/peer') this.#ports.connections?.markAuthenticated(request.socket, tokenOf(request));
      handler(request, socket, head);
    };
    const refusal = this.#webSocketRefusalOf(request, path);
    // Not null if checking the client's token takes time.
    const pendingRefusal = path === '/client' && refusal === null ? this.#authenticateClient(request) : null;
    if (pendingRefusal === null) acceptOrRefuse(refusal);
    else void pendingRefusal.then(acceptOrRefuse);
  }

  /**
   * Checks the token of a client that opens a WebSocket. Returns null if the token is accepted at once. Otherwise
   * returns a promise of the error to send, or of null if the token turns out to be valid.
   */
  #authenticateClient(request: IncomingMessage): Promise<RawHttpError | null> | null {
    const pendingRefusal = this.#ports.targets.authorizer.refusalOf(ANY_TOKEN, tokenOf(request), request);
    if (pendingRefusal === null) return null;
    return pendingRefusal.then((refusal) => {
      if (refusal === null) return null;
      this.#logRefusal(request, refusal.message);
      return [401, 'Unauthorized', 'KVD_UNAUTHENTICATED', refusal.message];
    });
  }

  /**
   * Logs a rejected request, with a rate limit for each client.
   * @param isAuthenticated the token is valid but lacks permission
   */
  #logRefusal(request: IncomingMessage, reason: string, isAuthenticated = false): void {
    const { method, socket } = request;
    const url = (request.url ?? '').slice(0, LOGGED_URL_MAX);
    const remoteAddress = socket.remoteAddress ?? '';
    if (!isAuthenticated) {
      this.#logOncePerSecond({ remoteAddress, method, url, reason });
      return;
    }
    const token = tokenOf(request);
    const tokenName = this.#ports.nameOf?.(token) ?? '';
    const fields = { by: tokenName, remoteAddress, method, url, reason };
    const client = token || remoteAddress;
    const deduplicationKey = `${remoteAddress} ${url}`;
    this.#refusalLog.record(client, REFUSAL_LINES_MAX, deduplicationKey, fields);
  }

  /** Logs a refusal, unless one was logged for the same address within the last second. */
  #logOncePerSecond(fields: Fields & { readonly remoteAddress: string }): void {
    const linesMax = 1;
    const deduplicationKey = '';
    this.#refusalLog.record(fields.remoteAddress, linesMax, deduplicationKey, fields);
  }

  #webSocketRefusalOf(request: IncomingMessage, path: string): RawHttpError | null {
    const originRefusal = webSocketOriginRefusalOf(request, path, this.#ports.originRules);
    if (originRefusal !== null) return [403, `Forbidden: ${originRefusal}`, 'KVD_FORBIDDEN', originRefusal];
    // The certificate of a peer is checked with its hello message.
    const refusal =
      path === '/peer'
        ? this.#ports.targets.protectedMode.plaintextRefusalOf(request)
        : this.#tls?.certificateRefusalOf(request.socket)?.message;
    return refusal ? [401, 'Unauthorized', 'KVD_UNAUTHENTICATED', refusal] : null;
  }
}

function pathOf({ url = '' }: IncomingMessage): string {
  return splitTarget(url).path;
}
