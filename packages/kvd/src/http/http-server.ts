/**
 * Serves the one port of a replica with node:http. It limits everything that a client can hold on to, and
 * hands WebSocket upgrades at /peer and /client to their owners. http/router.ts has the routes.
 */
import {
  createServer,
  type IncomingMessage,
  type Server,
  type ServerOptions,
  type ServerResponse,
} from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { ANY_TOKEN, KvdError, type TokenId } from '@kvd/protocol';
import type { Trace } from '@kvd/replica';
import { RefusalLog } from '@kvd/transport';
import { listen, messageOf, Shares } from '../basics.js';
import type { Connections } from '../network/connections.js';
import type { HostPort } from '../options/addresses.js';
import { tokenOf } from '../rights/identity.js';
import type { Certificates } from '../tls/certificates.js';
import type { Pems } from '../tls/credentials.js';
import { TlsPort } from '../tls/tls-port.js';
import { type AdmissionRules, admitRequest, whyNoWebSocket } from './admission.js';
import { Gate } from './body.js';
import { allOver, Exchange, Line } from './line.js';
import { badHttp, type Refusal, refuse, refusePlain } from './refuse.js';
import { answerTo, sendAnswer } from './respond.js';
import { type HttpTargets, route } from './router.js';
import { turnOfLongAnswers } from './turns.js';

export interface HttpLimits {
  /** Open connections, WebSockets included. */
  readonly connections: number;
  /** HTTP requests under way at the same time. Further ones get 429. */
  readonly requests: number;
  /** Requests of one connection without an answer: clients may send many before they read. One more ends it. */
  readonly unansweredOfOne: number;
  /** The same for all connections together. One more ends the connection that has most. */
  readonly unanswered: number;
  /**
   * Scans, searches, histories and restores under way at the same time. Each holds a page of some MB until it
   * is read. Further ones wait, and then get 429.
   */
  readonly listings: number;
  readonly listingWaitMs: number;
  /** Time from the first byte to the end of the headers. */
  readonly headersMs: number;
  /** Time from the first byte to the end of the body. */
  readonly requestMs: number;
  /** Time for which a kept connection may have no request. */
  readonly idleMs: number;
  /** How often headersMs and requestMs are checked. */
  readonly checkMs: number;
}

export const DEFAULT_HTTP_LIMITS: HttpLimits = {
  connections: 8_192,
  requests: 1_024,
  unansweredOfOne: 4_096,
  unanswered: 10_000,
  listings: 64,
  listingWaitMs: 10_000,
  headersMs: 10_000,
  requestMs: 60_000,
  idleMs: 75_000,
  checkMs: 1_000,
};

/** The number of refused connections between two log lines. */
const DROPS_PER_LINE = 1_000;
/** A scan may have three keys, and the longest key has 12 KiB when it is percent-encoded. */
const HEADER_BYTES_MAX = 48 * 1024;

/** Paths for supervisors. They are answered however many requests there are. */
const ALWAYS = new Set(['/livez', '/readyz', '/metrics']);
/** Paths for probes that have no certificate. Their answers say nothing about the data. */
const HEALTH = new Set(['/livez', '/readyz']);
/** Paths whose answers have many entries. */
const LISTINGS = new Set(['/v1/kv', '/v1/history', '/v1/folders', '/v1/search']);
/** Reads all entries of its range twice, though it is a POST. */
const RESTORE = '/v1/restore';
const NO_WEBSOCKET: Refusal = [404, 'Not Found', 'KVD_NOT_FOUND', 'WebSockets are served at /client'];
/** Lines a second about what one token was refused. Each address without a valid token has one. */
const REFUSAL_LINES_MAX = 10;
const LOGGED_URL_MAX = 200;
/** Headers that offer another protocol. They are removed when the offer is ignored. */
const OFFER = new Set(['connection', 'http2-settings', 'upgrade']);

/**
 * Since version 25 Node.js itself reads the body of a request that offers another protocol, and
 * #withoutUpgrade cannot read it again. Such a request is not treated as an upgrade.
 */
const READS_BODIES_OF_OFFERS = Number.parseInt(process.versions.node, 10) >= 25;

/** Takes over the socket of an upgrade. */
export type UpgradeHandler = (request: IncomingMessage, socket: Duplex, head: Buffer) => void;

export interface HttpServerPorts {
  readonly targets: HttpTargets;
  /** The handlers by path: `/peer` and `/client`. */
  readonly upgrades: ReadonlyMap<string, UpgradeHandler>;
  /** Decides which requests are taken. */
  readonly admission: AdmissionRules;
  /** Default: without TLS. */
  readonly certificates?: Certificates | null;
  /** Decides which connections make room for others. Absent: none does. */
  readonly connections?: Connections;
  /** The name of a token, for the log. Absent: none is known here. */
  readonly nameOf?: (token: TokenId) => string;
  readonly log: Trace['event'];
}

export class HttpServer {
  readonly #server: Server;
  readonly #ports: HttpServerPorts;
  readonly #limits: HttpLimits;
  /** Null: without TLS. */
  readonly #tls: TlsPort | null;
  /** The connections that speak HTTP, with their unanswered requests. */
  readonly #sockets = new Map<Socket, Line>();
  readonly #listings: Gate;
  readonly #refusals: RefusalLog;
  /** The requests under way of clients that may ask. */
  readonly #entered: Shares;
  #active = 0;
  #dropped = 0;

  constructor(ports: HttpServerPorts, limits: HttpLimits = DEFAULT_HTTP_LIMITS) {
    this.#ports = ports;
    this.#limits = limits;
    this.#entered = new Shares(limits.requests);
    this.#refusals = new RefusalLog((fields) => ports.log('warn', 'request-refused', fields));
    this.#listings = new Gate(
      limits.listings,
      limits.listingWaitMs,
      `more than ${limits.listings} scans and histories at once`,
    );
    const options: ServerOptions & { shouldUpgradeCallback?: (request: IncomingMessage) => boolean } = {
      maxHeaderSize: HEADER_BYTES_MAX,
      headersTimeout: limits.headersMs,
      requestTimeout: limits.requestMs,
      keepAliveTimeout: limits.idleMs,
      connectionsCheckingInterval: limits.checkMs,
      noDelay: true,
      ...(READS_BODIES_OF_OFFERS && {
        shouldUpgradeCallback: (request) => offersWebSocket(request) || !hasBody(request),
      }),
    };
    this.#server = createServer(options);
    this.#server.maxConnections = limits.connections;
    this.#server.on('connection', (socket: Socket) => this.#onConnection(socket));
    this.#server.on('drop', () => this.#onDrop());
    this.#server.on('request', (request, response) => void this.#handle(request, response, false));
    this.#server.on('checkContinue', (request, response) => void this.#handle(request, response, true));
    this.#server.on('upgrade', (request, socket, head) => this.#upgrade(request, socket, head));
    this.#server.on('clientError', (error, socket) => this.#refuseBadHttp(error, socket as Socket));
    this.#tls = this.#createTls(ports.certificates ?? null);
    this.#tls?.guard(this.#server);
    this.#server.on('connection', (socket: Socket) => ports.connections?.add(socket));
  }

  #createTls(certificates: Certificates | null): TlsPort | null {
    if (certificates === null) return null;
    return new TlsPort({
      certificates,
      handshakeMs: this.#limits.headersMs,
      log: this.#ports.log,
      refuse: refusePlain,
    });
  }

  /** New connections get these certificates. */
  renewCertificates(pems: Pems): void {
    this.#tls?.renew(pems);
  }

  /** The number of open connections without TLS, where both kinds are taken. */
  get plainConnections(): number {
    return this.#tls?.plainConnections ?? 0;
  }

  /** The number of HTTP requests under way. */
  get activeRequests(): number {
    return this.#active;
  }

  /** Binds the port. Resolves with the IP address and port, or rejects with Node's error (EADDRINUSE, …). */
  async listen({ host, port }: HostPort): Promise<HostPort> {
    const bound = await listen(this.#server, { host, port, backlog: 1_024 });
    this.#server.on('error', (error) =>
      this.#ports.log('error', 'server-socket-failed', { reason: error.message }),
    );
    return { host: bound.address, port: bound.port };
  }

  /** Accepts no more connections, and closes the present ones after their answers, or after `graceMs`. */
  close(graceMs: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(() => {
        for (const socket of this.#sockets.keys()) socket.destroy();
      }, graceMs);
      this.#server.close(() => {
        clearTimeout(timer);
        this.#refusals.close();
        resolve();
      });
      this.#tls?.close();
      this.#server.closeIdleConnections();
      if (this.#active === 0) for (const socket of this.#sockets.keys()) socket.destroy();
    });
  }

  #onConnection(socket: Socket): void {
    // #withoutUpgrade() emits a known connection again.
    if (this.#sockets.has(socket)) return;
    const line = new Line();
    this.#sockets.set(socket, line);
    socket.once('close', () => {
      this.#sockets.delete(socket);
      line.end();
    });
  }

  /**
   * Handles bytes that are not HTTP, and headers that are too long or too slow. While an earlier request has
   * no answer, it closes the connection without a word: the client would take the refusal for the answer to
   * that request, which may be done.
   */
  #refuseBadHttp(error: NodeJS.ErrnoException, socket: Socket): void {
    if (error.code === 'ECONNRESET' || !socket.writable || this.#sockets.get(socket)?.owesAnswer) {
      socket.destroy();
      return;
    }
    refuse(socket, badHttp(error));
  }

  /** Logs refused connections only now and then, because there may be many. */
  #onDrop(): void {
    this.#dropped += 1;
    if (this.#dropped % DROPS_PER_LINE !== 1) return;
    const { connections } = this.#limits;
    this.#ports.log('warn', 'connections-refused', { refused: this.#dropped, connections });
  }

  async #handle(request: IncomingMessage, response: ServerResponse, expectsContinue: boolean): Promise<void> {
    // The rest of the bytes that came before the connection was ended.
    if (request.socket.destroyed) return;
    const exchange = new Exchange(request, response);
    this.#active += 1;
    exchange.whenOver(() => {
      this.#active -= 1;
    });
    let isAdmitted = false;
    response.once('close', () => {
      exchange.end();
      if (response.statusCode === 401) this.#logRefusal(request, 'no valid proof');
      if (response.statusCode === 403) this.#logRefusal(request, 'no right to this', isAdmitted);
    });
    const earlier = this.#sockets.get(request.socket)?.join(exchange) ?? [];
    if (this.#cutLongest(request.socket)) return;
    const path = pathOf(request);
    try {
      if (!admitRequest(request, response, path, this.#ports.admission)) return;
      isAdmitted = true;
      const refusal = HEALTH.has(path) ? null : this.#tls?.whyRefused(request.socket);
      if (refusal) throw refusal;
      if (earlier.length > 0) await allOver(earlier);
      // The client has gone while it waited.
      if (request.socket.destroyed) return;
      await route(this.#ports.targets, request, response, expectsContinue, (token) => {
        this.#ports.connections?.know(request.socket, token);
        if (!ALWAYS.has(path)) this.#enter(exchange, token);
        const isLong = path === RESTORE || (exchange.isRead && isListing(path, request));
        return isLong ? this.#enterListing(exchange, token) : undefined;
      });
    } catch (error) {
      this.#fail(request, response, error);
    }
  }

  /** Keeps the memory for unanswered requests bounded. Returns true if it has ended this connection. */
  #cutLongest(socket: Socket): boolean {
    const { unansweredOfOne, unanswered } = this.#limits;
    const lengthOf = (one: Socket): number => this.#sockets.get(one)?.exchanges.size ?? 0;
    let longest = socket;
    if (lengthOf(socket) <= unansweredOfOne) {
      if (this.#active <= unanswered) return false;
      for (const one of this.#sockets.keys()) if (lengthOf(one) > lengthOf(longest)) longest = one;
      // Connections with one request each are few enough. One that has ended makes room in a moment.
      if (lengthOf(longest) < 2 || longest.destroyed) return false;
    }
    const { remoteAddress = '' } = longest;
    const reason = `${lengthOf(longest)} requests on one connection wait for their answers`;
    this.#refusals.note(remoteAddress, 1, '', { remoteAddress, reason });
    longest.destroy();
    return longest === socket;
  }

  async #enterListing(exchange: Exchange, token: TokenId): Promise<void> {
    exchange.whenOver(await this.#listings.enter(token));
    await turnOfLongAnswers();
  }

  /**
   * Counts a request of a client that may ask. @throws KvdError KVD_OVERLOADED: the token has too many under way
   */
  #enter(exchange: Exchange, token: TokenId): void {
    const entered = this.#entered;
    if (!entered.hasRoom(token))
      throw new KvdError('KVD_OVERLOADED', `more than ${entered.max} requests at once`);
    exchange.whenOver(entered.take(token));
  }

  #fail(request: IncomingMessage, response: ServerResponse, error: unknown): void {
    const known = error instanceof KvdError;
    const reason = messageOf(error);
    const stack = !known && error instanceof Error ? { stack: error.stack } : {};
    this.#ports.log(known ? 'debug' : 'error', 'http-request-failed', {
      method: request.method,
      reason,
      ...stack,
    });
    sendAnswer(request, response, answerTo(error));
  }

  #upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    const line = this.#sockets.get(request.socket);
    if (!offersWebSocket(request)) {
      void allOver([...(line?.exchanges ?? [])]).then(() => this.#withoutUpgrade(request, socket, head));
      return;
    }
    // The client would take a refusal, or bytes of the other protocol, for the answer to an earlier change.
    if (line?.owesAnswer) {
      socket.destroy();
      return;
    }
    const path = pathOf(request);
    const handler = this.#ports.upgrades.get(path);
    // Until the handler has the socket, nothing else listens for its errors.
    const onError = (): void => void socket.destroy();
    socket.on('error', onError);
    const finish = (refusal: Refusal | null): void => {
      if (refusal !== null || handler === undefined) return refuse(socket, refusal ?? NO_WEBSOCKET);
      socket.off('error', onError);
      this.#sockets.delete(request.socket);
      // Replicas are known by their hello.
      if (path !== '/peer') this.#ports.connections?.know(request.socket, tokenOf(request));
      handler(request, socket, head);
    };
    const refusal = this.#whyNoWebSocket(request, path);
    const judged = path === '/client' && refusal === null ? this.#judgeClient(request) : null;
    if (judged === null) finish(refusal);
    else void judged.then(finish);
  }

  /** Asks whether the client has shown what it needs to connect. Null, now or as the result: it has. */
  #judgeClient(request: IncomingMessage): Promise<Refusal | null> | null {
    const judged = this.#ports.targets.door.refusalOf(ANY_TOKEN, tokenOf(request));
    if (judged === null) return null;
    return judged.then((refusal) => {
      if (refusal === null) return null;
      this.#logRefusal(request, refusal.message);
      return [401, 'Unauthorized', 'KVD_UNAUTHENTICATED', refusal.message];
    });
  }

  /** `isKnown`: the token is valid, but has no right to this. */
  #logRefusal(request: IncomingMessage, reason: string, isKnown = false): void {
    const { method, socket } = request;
    const url = (request.url ?? '').slice(0, LOGGED_URL_MAX);
    const remoteAddress = socket.remoteAddress ?? '';
    if (!isKnown) {
      this.#refusals.note(remoteAddress, 1, '', { remoteAddress, method, url, reason });
      return;
    }
    const token = tokenOf(request);
    const by = this.#ports.nameOf?.(token) ?? '';
    const fields = { by, remoteAddress, method, url, reason };
    this.#refusals.note(token || remoteAddress, REFUSAL_LINES_MAX, `${remoteAddress} ${url}`, fields);
  }

  #whyNoWebSocket(request: IncomingMessage, path: string): Refusal | null {
    const foreign = whyNoWebSocket(request, path, this.#ports.admission);
    if (foreign !== null) return [403, `Forbidden: ${foreign}`, 'KVD_FORBIDDEN', foreign];
    // Peers are judged by their hello.
    const unproven = path === '/peer' ? null : this.#tls?.whyRefused(request.socket);
    return unproven ? [401, 'Unauthorized', 'KVD_UNAUTHENTICATED', unproven.message] : null;
  }

  /** Reads a request again without its offer of another protocol, once the earlier ones are answered. */
  #withoutUpgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    if (socket.destroyed) return;
    const lines = [`${request.method} ${request.url} HTTP/${request.httpVersion}`];
    const { rawHeaders } = request;
    for (let i = 0; i < rawHeaders.length; i += 2) {
      const name = rawHeaders[i] as string;
      if (!OFFER.has(name.toLowerCase())) lines.push(`${name}: ${rawHeaders[i + 1]}`);
    }
    if (/\bclose\b/i.test(request.headers.connection ?? '')) lines.push('Connection: close');
    socket.unshift(Buffer.concat([Buffer.from(`${lines.join('\r\n')}\r\n\r\n`, 'latin1'), head]));
    this.#server.emit('connection', socket);
  }
}

/**
 * True for an offer of WebSocket. All other offers are ignored, as that of HTTP/2, which some clients make
 * with every request. (RFC 9110, 7.8)
 */
function offersWebSocket({ headers }: IncomingMessage): boolean {
  return headers.upgrade?.toLowerCase() === 'websocket';
}

/** Has the answer many entries, and an end? */
function isListing(path: string, { url = '' }: IncomingMessage): boolean {
  return LISTINGS.has(path) || (path.startsWith('/v1/journals/') && !/[?&]follow\b(?!=false)/.test(url));
}

function hasBody({ headers }: IncomingMessage): boolean {
  return 'content-length' in headers || 'transfer-encoding' in headers;
}

function pathOf({ url = '' }: IncomingMessage): string {
  const mark = url.indexOf('?');
  return mark < 0 ? url : url.slice(0, mark);
}
