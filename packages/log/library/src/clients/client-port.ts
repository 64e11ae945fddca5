/**
 * What the option `clients` adds to the port of a log: it decides who may connect, accepts WebSockets and HTTP requests, and
 * tells the connected clients when the leader or the members change.
 *
 * A client is no peer. Beyond loopback it needs a client's certificate, which opens only these routes.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import {
  hostRefusalOf,
  isFromBrowser,
  offersWebSocket,
  type ProtectedMode,
  renderMetrics,
  requestSourceOf,
  type TlsPort,
} from '@kvd/host';
import type { Trace } from '@kvd/log-core';
import type { MachineReplica } from '@kvd/machine';
import {
  CLIENT_FRAME_BYTES_MAX,
  CLUSTER_VERSION,
  KvdError,
  PROTOCOL_VERSION,
  type Welcome,
} from '@kvd/protocol';
import { encodeLogWelcome, SUPPORTED_VERSION_HEADER } from '@kvd/protocol/machine';
import { CLOSE, LivenessCheck, serverOptions, WebSocketServer } from '@kvd/socket';
import { LogLimiter } from '@kvd/transport';
import { howToAllowHost } from '../admin/access.js';
import { pathOf } from '../admin/request.js';
import { ConnectionQuota } from './admission.js';
import { CallbackFailures } from './callback-failures.js';
import { ClientConnection, type ConnectionHost } from './client-connection.js';
import { type Client, ClientService, errorForClient } from './client-service.js';
import { respondToClient, sendError } from './http-routes.js';
import type { ClientsOptions } from './options.js';

const LIVENESS = { tickMs: 1_000, pingAfterMs: 15_000, silentMaxMs: 45_000 };
const LOG_INTERVAL_MS = 1_000;

export interface ClientPortOptions {
  readonly clients: ClientsOptions;
  readonly protectedMode: ProtectedMode;
  readonly ownHostNames: ReadonlySet<string>;
  readonly trace: Trace;
  /** Told the size of the buffers that clients' messages leave behind (BUFFERS.md). */
  readonly onGarbage: (bytes: number) => void;
  /** Null while the replica is starting or stopping. */
  readonly replica: () => MachineReplica | null;
}

export class ClientPort implements ConnectionHost {
  readonly service: ClientService;
  readonly liveness = new LivenessCheck(LIVENESS);
  welcome: Welcome = {
    type: 'welcome',
    protocolVersion: PROTOCOL_VERSION,
    clusterId: '',
    replicaId: 0,
    leaderId: 0,
    members: [],
  };
  readonly #options: ClientPortOptions;
  readonly #server = new WebSocketServer(serverOptions(CLIENT_FRAME_BYTES_MAX));
  readonly #connections = new Set<ClientConnection>();
  /** The sockets that have been admitted. */
  readonly #clients = new WeakMap<Socket, Client>();
  readonly #logLimiter = new LogLimiter(LOG_INTERVAL_MS);

  constructor(options: ClientPortOptions) {
    this.#options = options;
    this.service = new ClientService(
      options.clients,
      options.replica,
      options.onGarbage,
      new CallbackFailures(options.trace),
    );
    this.#server.on('headers', (headers) => headers.push(`${SUPPORTED_VERSION_HEADER}: ${CLUSTER_VERSION}`));
  }

  /** @throws KvdError, for the caller to send */
  upgrade(request: IncomingMessage, socket: Duplex, head: Buffer, tls: TlsPort | null): void {
    try {
      const client = this.#admit(request, tls);
      if (this.#options.replica() === null)
        throw new KvdError('KVD_UNAVAILABLE', 'this replica is starting or stopping');
      this.refreshWelcome();
      this.#server.handleUpgrade(request, socket, head, (ws) =>
        this.#connections.add(new ClientConnection(this, ws, socket, client)),
      );
    } catch (error) {
      this.service.metrics.onError(errorForClient(error).code);
      throw error;
    }
  }

  /** Serves a request for which isClientRequest() is true. It never rejects. */
  async serve(request: IncomingMessage, response: ServerResponse, tls: TlsPort | null): Promise<void> {
    const { service } = this;
    const { transfers } = service.admission;
    let owner = '';
    try {
      const client = this.#admit(request, tls);
      owner = client.quota.owner;
      await respondToClient({ service, client, request, response, transfers, owner });
    } catch (thrown) {
      const error = errorForClient(thrown);
      service.metrics.onError(error.code);
      // A connection that does not count toward the clients' limit would count toward that of the peers.
      if (!this.#clients.has(request.socket)) response.setHeader('Connection', 'close');
      sendError({ request, response, transfers, owner }, error);
    }
  }

  /** Called at each tick of the replica. */
  sample(): void {
    this.onChange();
  }

  /** Called when the leader or the members may have changed, or the replica begins to stop. */
  onChange(): void {
    if (this.#connections.size > 0) this.refreshWelcome();
  }

  /** Sends the welcome again if it has changed. A replica that is stopping says that it serves nothing. */
  private refreshWelcome(): void {
    const replica = this.#options.replica();
    const welcome = replica === null ? { ...this.welcome, isCatchingUp: true } : welcomeOf(replica);
    if (JSON.stringify(welcome) === JSON.stringify(this.welcome)) return;
    this.welcome = welcome;
    const bytes = encodeLogWelcome(welcome);
    for (const connection of this.#connections) connection.sendWelcome(bytes);
  }

  metricsPage(replica: MachineReplica, labels: Readonly<Record<string, string>>): string {
    const { metrics, admission } = this.service;
    return renderMetrics(metrics.metrics, { admission, replica }, labels);
  }

  onClosed(connection: ClientConnection, problem: string | null): void {
    const isStopping = !this.#connections.delete(connection);
    if (problem !== null && !isStopping && this.#logLimiter.admit('log-client-cut') !== null)
      this.#options.trace.event('warn', 'log-client-cut', {
        caller: connection.owner,
        reason: problem,
      });
  }

  close(): void {
    const connections = [...this.#connections];
    this.#connections.clear();
    for (const connection of connections) connection.end(CLOSE.stopping, 'stopping');
    this.liveness.close();
    this.#server.close();
  }

  /** @throws KvdError KVD_FORBIDDEN, KVD_UNAUTHENTICATED, KVD_OVERLOADED */
  #admit(request: IncomingMessage, tls: TlsPort | null): Client {
    this.#refuseWebPage(request);
    const { socket } = request;
    const known = this.#clients.get(socket);
    // The port closes a connection whose certificate expires or is revoked later.
    const refusal = known === undefined ? tls?.certificateRefusalOf(socket) : null;
    if (refusal) throw refusal;
    // A proxy may send the requests of many callers on one connection, so each is judged.
    const { protectedMode } = this.#options;
    if (!protectedMode.trusts(request))
      throw new KvdError(
        'KVD_UNAUTHENTICATED',
        protectedMode.unlistedRefusalOf(socket) ??
          "beyond loopback, and through a proxy, this replica requires a client's certificate",
      );
    if (known !== undefined) return known;
    const name = protectedMode.clientOf(socket)?.name ?? null;
    const owner = name ?? socket.remoteAddress ?? '';
    const { admission } = this.service;
    admission.connections.check(owner);
    if (socket.destroyed) throw new KvdError('KVD_UNAVAILABLE', 'the connection has ended');
    admission.connections.add(owner, 1);
    socket.once('close', () => admission.connections.add(owner, -1));
    const client = { caller: Object.freeze({ name }), quota: new ConnectionQuota(admission, owner) };
    this.#clients.set(socket, client);
    return client;
  }

  #refuseWebPage(request: IncomingMessage): void {
    const source = requestSourceOf(request);
    if (isFromBrowser(source))
      throw new KvdError('KVD_FORBIDDEN', 'web pages may not use a replica of kvd/log');
    // A page cannot open a WebSocket without sending `Origin`, so any host name will do for one.
    if (offersWebSocket(request)) return;
    const refusal = hostRefusalOf(source, pathOf(request), this.#options.ownHostNames, howToAllowHost);
    if (refusal !== null) throw new KvdError('KVD_FORBIDDEN', refusal);
  }
}

function welcomeOf(replica: MachineReplica): Welcome {
  const { clusterId, id, leader, members } = replica.log.status();
  return {
    type: 'welcome',
    protocolVersion: PROTOCOL_VERSION,
    clusterId,
    replicaId: id,
    leaderId: leader,
    members: members.map(({ id: memberId, address, role, site = '' }) => ({
      id: memberId,
      address,
      role,
      site,
    })),
    isCatchingUp: !replica.servesClients,
  };
}
