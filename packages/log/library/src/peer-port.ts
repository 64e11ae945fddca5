/**
 * The port of a log. It accepts the WebSockets of peers, and tells a joining replica the cluster and its members. With
 * `admin: true`, it also serves the routes of admin/admin-api.ts, and with `clients` those of clients/client-port.ts.
 */
import { type IncomingMessage, type Server, type ServerResponse, STATUS_CODES } from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import {
  type BindOptions,
  bindPort,
  type Certificates,
  ConnectionLimiter,
  createHttpServer,
  type DiscoveredCluster,
  type HostPort,
  HTTP_TIMEOUTS,
  listen,
  offersWebSocket,
  type Pems,
  type ProtectedMode,
  reparseWithoutUpgrade,
  sendRawResponse,
  SERVICE_PATHS,
  TlsPort,
  withTimeout,
} from '@kvd/host';
import type { Trace } from '@kvd/log-core';
import { ERRORS } from '@kvd/protocol';
import { LOG_CLIENT_PATH } from '@kvd/protocol/machine';
import type { PeerMesh } from '@kvd/transport';
import { type AdminPorts, isAdminRequest, serveAdminRequest } from './admin/admin-api.js';
import { CLIENT_SOCKETS_MAX } from './clients/admission.js';
import type { ClientPort } from './clients/client-port.js';
import { errorForClient } from './clients/client-service.js';
import { isClientRequest } from './clients/http-routes.js';
import { PipelinedRequests } from './pipelined-requests.js';

const PATHS = SERVICE_PATHS['kvd/log'];
/** The file descriptors are the application's too. */
const CONNECTIONS_MAX = 512;
/** How long the other end has to close its connection. */
const CLOSE_MS = 500;

// A joining replica takes an error code for the sign of the store (discovery.ts), so no response that it may get has one.
const NOT_THE_STORE = {
  code: 'KVD_WRONG_CLUSTER',
  message:
    'this is a kvd/log cluster, not the key-value store: it has no keys. Call it with connectLog(), with kvctl log submit, query or entries, or below /v1/log/',
};
/** kvctl tries the next member after this code. */
const WITHOUT_ADMIN = {
  code: 'KVD_UNAVAILABLE',
  message: 'this replica of a kvd/log cluster serves neither kvctl nor probes; open the log with admin: true',
};
const WITHOUT_CLIENTS = {
  code: 'KVD_NOT_FOUND',
  message: 'this replica of a kvd/log cluster serves no clients; open the log with the option clients',
};

const UNTRUSTED =
  "the list of members needs a certificate; a server's must name a member, or a host in tlsPeerNames";

interface PeerPortOptions {
  readonly mesh: PeerMesh;
  readonly certificates: Certificates | null;
  readonly protectedMode: ProtectedMode;
  readonly trace: Trace;
  /** Null without `admin: true`. */
  readonly admin: AdminPorts | null;
  /** Null without the option `clients`. */
  readonly clients: ClientPort | null;
  /** Null until the replica has started. */
  cluster(): DiscoveredCluster | null;
}

export class PeerPort {
  readonly #options: PeerPortOptions;
  readonly #server: Server;
  readonly #tls: TlsPort | null;
  /** Evicts the oldest of the connections that have sent no request, so that those cannot lock out a peer. */
  readonly #connections: ConnectionLimiter;
  readonly #pipelined = new PipelinedRequests();
  readonly #sockets = new Set<Socket>();

  constructor(options: PeerPortOptions) {
    this.#options = options;
    const { certificates, trace } = options;
    this.#server = createHttpServer(HTTP_TIMEOUTS, (socket, [status, , code, message]) => {
      // The client would mistake the error for the response to an earlier request, which may have been executed.
      if (this.#pipelined.awaitsResponse(socket)) socket.destroy();
      else respond(socket, status, { code, message });
    });
    // Half of them may still be without a request.
    this.#connections = new ConnectionLimiter(
      options.clients === null ? CONNECTIONS_MAX : CONNECTIONS_MAX + 2 * CLIENT_SOCKETS_MAX,
    );
    this.#server.maxConnections = this.#connections.acceptedMax;
    this.#server.on('request', (request, response) =>
      this.#pipelined.whenFirst(request, response, () => this.#onRequest(request, response)),
    );
    this.#server.on('upgrade', (request, socket, head) => this.#onUpgrade(request, socket, head));
    this.#tls =
      certificates === null
        ? null
        : new TlsPort({
            certificates,
            handshakeMs: HTTP_TIMEOUTS.headersMs,
            log: (level, event, fields) => trace.event(level, event, fields),
            refuse: (socket, message) => respond(socket, 400, { message }),
          });
    this.#tls?.attachTo(this.#server);
    options.protectedMode.attachTo(this.#server);
    this.#server.on('connection', (socket: Socket) => {
      this.#connections.add(socket);
      this.#sockets.add(socket);
      socket.once('close', () => this.#sockets.delete(socket));
    });
  }

  /** @throws StartError */
  async listen(address: HostPort, options: BindOptions): Promise<void> {
    // Without `exclusive`, workers of node:cluster would share the port, and each would get some of the peers.
    const server = { listen: (resolved: HostPort) => listen(this.#server, { ...resolved, exclusive: true }) };
    await bindPort(server, address, this.#options.protectedMode, this.#options.trace, options);
    this.#server.on('error', (error) =>
      this.#options.trace.event('error', 'server-socket-failed', { reason: error.message }),
    );
  }

  renewCertificates(pems: Pems): void {
    this.#tls?.renew(pems);
  }

  async close(): Promise<void> {
    this.#options.clients?.close();
    await withTimeout(CLOSE_MS, new Promise((resolve) => this.#server.close(resolve)));
    for (const socket of this.#sockets) socket.destroy();
  }

  #onRequest(request: IncomingMessage, response: ServerResponse): void {
    const { admin, clients } = this.#options;
    // Clients have a limit of their own, and any other connection ends with its response.
    this.#connections.protect(request.socket);
    if (clients !== null && isClientRequest(request)) return void clients.serve(request, response, this.#tls);
    if (admin !== null && isAdminRequest(request))
      return void serveAdminRequest(admin, this.#tls, request, response);
    const { method, url, socket } = request;
    const refusal = this.#tls?.certificateRefusalOf(socket);
    if (refusal) return respond(socket, 401, { message: refusal.message });
    if (isClientRequest(request)) return respond(socket, 404, WITHOUT_CLIENTS);
    if (isAdminRequest(request)) return respond(socket, 404, WITHOUT_ADMIN);
    if (method !== 'GET' || url !== PATHS.status) return respond(socket, 404, NOT_THE_STORE);
    if (!this.#options.protectedMode.trusts(request)) return respond(socket, 401, { message: UNTRUSTED });
    const cluster = this.#options.cluster();
    if (cluster === null) respond(socket, 503, { message: 'the replica is starting' });
    else respond(socket, 200, cluster);
  }

  #onUpgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    if (!offersWebSocket(request)) return reparseWithoutUpgrade(this.#server, request, socket, head);
    this.#connections.protect(request.socket);
    if (request.url === LOG_CLIENT_PATH) return this.#upgradeClient(request, socket, head);
    // Only browsers send an origin. A web page must not reach a replica on the visitor's machine or network.
    if (request.url !== PATHS.peer || request.headers.origin !== undefined)
      return respond(socket, 404, NOT_THE_STORE);
    const refusal = this.#options.protectedMode.plaintextRefusalOf(request);
    if (refusal !== null) respond(socket, 401, { message: refusal });
    else this.#options.mesh.handleUpgrade(request, socket, head);
  }

  #upgradeClient(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    const { clients } = this.#options;
    if (clients === null) return respond(socket, 404, WITHOUT_CLIENTS);
    try {
      clients.upgrade(request, socket, head, this.#tls);
    } catch (error) {
      const { code, message } = errorForClient(error);
      respond(socket, ERRORS[code].httpStatus, { code, message });
    }
  }
}

/** Sends the last response of a connection. */
function respond(socket: Duplex, status: number, fields: object): void {
  sendRawResponse(
    socket,
    status,
    STATUS_CODES[status] ?? '',
    JSON.stringify({ service: 'kvd/log', ...fields }),
  );
}
