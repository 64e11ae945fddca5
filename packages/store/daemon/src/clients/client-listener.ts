/**
 * Accepts clients' WebSocket connections (path `/client`), and passes their requests and watches to the replica. It
 * enforces the limits across all connections; client-connection.ts enforces the limits of a single connection.
 */
import type { IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import {
  CLIENT_FRAME_BYTES_MAX,
  encodeWelcome,
  EXTENDED_WELCOME_HEADER,
  type TokenId,
  type Welcome,
} from '@kvd/store-protocol';
import type { LogEvent, Trace } from '@kvd/store-service';
import { WebSocketServer } from 'ws';
import {
  CLOSE,
  LivenessCheck,
  refuseUpgrade,
  remoteAddressOf,
  serverOptions,
  TransferBudget,
} from '@kvd/socket';
import { TRANSFER_BYTES_MAX } from '../http/http-limits.js';
import { RefusalLog } from '../logging/refusal-log.js';
import {
  ClientConnection,
  type ClientConnectionHost,
  type ClientListenerLimits,
  type ClientRequestHandler,
  DEFAULT_CLIENT_LISTENER_LIMITS,
} from './client-connection.js';
import { LogLimiter } from '@kvd/transport';

/** The maximum number of log lines about one token's refused requests per logIntervalMs. */
const REFUSAL_LINES_MAX = 10;

export interface ClientListenerOptions {
  readonly handler: ClientRequestHandler;
  /** Returns the `welcome` message that each client receives: the replica's current view of itself and the cluster. */
  readonly welcome: () => Welcome;
  /** Returns the id of the auth token that a client has presented. */
  readonly tokenOf: (request: IncomingMessage) => TokenId;
  /** The replica's logger. */
  readonly trace: Trace;
  /** Default: a budget of its own. */
  readonly transfers?: TransferBudget;
  readonly limits?: Partial<ClientListenerLimits>;
}

export interface ClientListenerStats {
  readonly connections: number;
  readonly unansweredRequests: number;
  readonly unansweredBytes: number;
  /** Bytes of responses and events that clients have not read yet. */
  readonly bufferedBytes: number;
  readonly watches: number;
  /** Connections accepted since the start. */
  readonly accepted: number;
  readonly refused: number;
}

export class ClientListener implements ClientConnectionHost {
  readonly handler: ClientRequestHandler;
  readonly welcome: () => Welcome;
  readonly limits: ClientListenerLimits;
  private readonly server = new WebSocketServer(serverOptions(CLIENT_FRAME_BYTES_MAX));
  private readonly connections = new Set<ClientConnection>();
  readonly liveness: LivenessCheck;
  readonly transfers: TransferBudget;
  private readonly logLimiter: LogLimiter;
  private readonly refusals: RefusalLog;
  /** Bytes of unanswered requests across all connections. */
  private requestBytes = 0;
  private accepted = 0;
  private refused = 0;
  private closed = false;

  constructor(private readonly options: ClientListenerOptions) {
    this.handler = options.handler;
    this.welcome = options.welcome;
    this.limits = { ...DEFAULT_CLIENT_LISTENER_LIMITS, ...options.limits };
    this.liveness = new LivenessCheck(this.limits);
    this.transfers = options.transfers ?? new TransferBudget(TRANSFER_BYTES_MAX);
    this.logLimiter = new LogLimiter(this.limits.logIntervalMs);
    this.refusals = new RefusalLog(
      (fields) => options.trace.event('warn', 'request-refused', fields),
      this.limits.logIntervalMs,
    );
  }

  /** Accepts or refuses an upgrade request to /client. */
  handleUpgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    const { connectionsMax } = this.limits;
    if (this.closed || this.connections.size >= connectionsMax) {
      this.refused += 1;
      this.log('warn', 'client-refused', {
        reason: this.closed ? 'stopping' : 'full',
        connections: this.connections.size,
        connectionsMax,
      });
      refuseUpgrade(socket, this.closed ? 'stopping' : 'too many connections');
      return;
    }
    const token = this.options.tokenOf(request);
    const isTooOld = request.headers[EXTENDED_WELCOME_HEADER] === undefined;
    this.server.handleUpgrade(request, socket, head, (ws) => {
      this.accepted += 1;
      this.connections.add(new ClientConnection(this, ws, socket, remoteAddressOf(request), token, isTooOld));
    });
  }

  /** Notifies all clients of a new leader or of changed members. */
  broadcastWelcome(): void {
    const welcome = encodeWelcome(this.welcome());
    for (const connection of this.connections) connection.sendWelcome(welcome);
  }

  stats(): ClientListenerStats {
    let unansweredRequests = 0;
    let bufferedBytes = 0;
    let watches = 0;
    for (const connection of this.connections) {
      unansweredRequests += connection.unansweredRequests;
      bufferedBytes += connection.bufferedBytes;
      watches += connection.openWatches;
    }
    return {
      connections: this.connections.size,
      unansweredRequests,
      unansweredBytes: this.requestBytes,
      bufferedBytes,
      watches,
      accepted: this.accepted,
      refused: this.refused,
    };
  }

  /** Flushes buffered messages, closes all connections and accepts no more. */
  close(): void {
    if (this.closed) return;
    this.closed = true;
    for (const connection of this.connections) connection.end(CLOSE.stopping, 'stopping');
    this.liveness.close();
    this.refusals.close();
    this.server.close();
  }

  // Called by the connections

  /** Reserves capacity for a request until release(). Returns false if all connections together hold too many bytes. */
  admit(bytes: number): boolean {
    if (this.requestBytes + bytes > this.limits.allRequestBytesMax) return false;
    this.requestBytes += bytes;
    return true;
  }

  release(bytes: number): void {
    this.requestBytes -= bytes;
  }

  remove(connection: ClientConnection): void {
    this.connections.delete(connection);
    this.handler.onClosed(connection);
  }

  logConnection(
    level: 'debug' | 'warn',
    event: LogEvent,
    connection: ClientConnection,
    reason: string,
  ): void {
    const { name, remoteAddress } = connection;
    this.log(level, event, { client: name, remoteAddress, reason });
  }

  /** Logs an authentication or authorization failure, rate-limited per token, or per address if there is no token. */
  logRefusal({ name, remoteAddress, token }: ClientConnection, reason: string): void {
    const fields = { client: name, remoteAddress, reason };
    this.refusals.record(token || remoteAddress, REFUSAL_LINES_MAX, `${remoteAddress} ${reason}`, fields);
  }

  private log(level: 'debug' | 'warn', event: LogEvent, fields: Readonly<Record<string, unknown>>): void {
    if (level === 'debug') {
      this.options.trace.event(level, event, fields);
      return;
    }
    // Rate-limit by event name, not by address, because a refused client retries from a new port each time.
    const suppressed = this.logLimiter.admit(event);
    if (suppressed !== null) this.options.trace.event(level, event, { ...fields, suppressed });
  }
}
