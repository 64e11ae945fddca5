/**
 * The replica's end of one client's WebSocket (client-frames.ts in @kvd/protocol). A malformed frame ends the connection, and
 * nothing else.
 *
 * Backpressure: while a client has many unread bytes, or all clients together have, the replica reads nothing from it, leaves the
 * outcomes of its commands in its session, and refuses its queries. A client that reads nothing for a while is disconnected.
 */
import type { Duplex } from 'node:stream';
import { noRoomError } from '@kvd/host';
import type { RemoteClient, Respond, SessionRequest } from '@kvd/machine';
import { CLUSTER_VERSION, type ClientHello, KvdError, TIMEOUT_MS_MAX, type Welcome } from '@kvd/protocol';
import {
  bytesOfCall,
  type ClientRequest,
  type ClientResponse,
  decodeClientRequests,
  decodeUntrustedValue,
  encodeClientResponse,
  encodeLogWelcome,
  encodeOutcome,
  encodeReturned,
  errorResponseOf,
  prepareValue,
  type RequestHandler,
  STATUS_QUERY,
} from '@kvd/protocol/machine';
import {
  AcceptedConnection,
  type CloseCause,
  type LivenessCheck,
  performance,
  type WebSocket,
} from '@kvd/socket';
import { CALL_OVERHEAD_BYTES, CONNECTION_CALLS_MAX } from './admission.js';
import { type Client, type ClientService, errorForClient } from './client-service.js';
import { ConnectionReaders } from './connection-readers.js';
import type { RunningQuery } from './query-runner.js';

const MIB = 1024 * 1024;
/** A query waits this long for a quorum, and then the client tries again. */
const READ_MS = 5_000;
/** No query runs while its client has more unread bytes. */
const QUERY_BACKLOG_BYTES = 8 * MIB;
const LIMITS = {
  handshakeMs: 5_000,
  backlogBytes: 2 * MIB,
  /** Only asynchronous queries and pages of entries can get this far. */
  unreadBytesMax: 64 * MIB,
};

export interface ConnectionHost {
  readonly service: ClientService;
  readonly liveness: LivenessCheck;
  readonly welcome: Welcome;
  onClosed(connection: ClientConnection, problem: string | null): void;
}

export class ClientConnection extends AcceptedConnection implements RemoteClient, RequestHandler {
  #callsInFrame = 0;
  /** By request id. */
  readonly #queries = new Map<number, RunningQuery>();
  readonly #readers: ConnectionReaders;

  constructor(
    private readonly host: ConnectionHost,
    ws: WebSocket,
    socket: Duplex,
    readonly client: Client,
  ) {
    super(ws, socket, {
      liveness: host.liveness,
      transfers: host.service.admission.transfers,
      owner: client.quota.owner,
      ...LIMITS,
    });
    this.#readers = new ConnectionReaders(host.service, client);
    this.sendFrame(encodeLogWelcome(host.welcome));
  }

  get owner(): string {
    return this.client.quota.owner;
  }

  check(command: unknown): void {
    this.host.service.check(command, this.client.caller);
  }

  sendWelcome(welcome: Uint8Array): void {
    this.send(welcome);
  }

  onHello({ clusterId }: Omit<ClientHello, 'type'>): void {
    this.acceptHello(clusterId, this.host.welcome.clusterId);
  }

  onRequest(requestId: number, request: ClientRequest): void {
    if (!this.checkOpen('a request')) return;
    const calls = request.type === 'submit' ? Math.max(1, request.calls.length) : 1;
    // Even refusals take time, during which the replica serves nobody else.
    this.#callsInFrame += calls;
    if (this.#callsInFrame > CONNECTION_CALLS_MAX)
      throw new KvdError('KVD_BAD_FRAME', 'too many calls in one message');
    if (this.#queries.has(requestId))
      throw new KvdError('KVD_BAD_FRAME', `request id ${requestId} is in use`);
    if (request.type === 'close-reader' || request.type === 'cancel-query') {
      if (request.type === 'close-reader') this.#readers.close(request.reader);
      else this.#queries.get(request.query)?.cancel();
      return this.#respond(requestId, { type: 'outcomes', outcomes: [] });
    }
    const { quota } = this.client;
    const bytes = calls * CALL_OVERHEAD_BYTES + payloadBytesOf(request);
    try {
      quota.acquire(bytes);
    } catch (error) {
      return this.#respond(requestId, errorResponseOf(errorForClient(error)));
    }
    const startMs = performance.now();
    // The callbacks must not refer to the request, which would keep its whole message in memory (B3).
    const isTimed = request.type === 'submit' || request.type === 'query';
    // The quota is held until the request has ended, so closing the connection frees nothing early.
    const respond = (response: ClientResponse, isLast = true): void => {
      this.#respond(requestId, response);
      if (!isLast) return;
      quota.release(bytes);
      if (isTimed) this.host.service.metrics.onAnswered(startMs);
    };
    const fail = (error: unknown): void => respond(errorResponseOf(errorForClient(error)));
    try {
      if (request.type === 'query') this.#query(requestId, request, respond);
      else if ('reader' in request) this.#readers.read(request).then(respond, fail);
      else this.#serveSession(request, respond);
    } catch (error) {
      fail(error);
    }
  }

  protected onFrame(bytes: Uint8Array): void {
    this.host.service.countBytes('in', bytes.length);
    this.#callsInFrame = 0;
    try {
      decodeClientRequests(bytes, this);
    } catch (thrown) {
      this.refuse(errorForClient(thrown));
    }
  }

  protected onRefused(error: KvdError): Uint8Array {
    this.host.service.metrics.onError(error.code);
    return encodeClientResponse(0, errorResponseOf(error));
  }

  protected override sendFrame(frame: Uint8Array): void {
    this.host.service.countBytes('out', frame.length);
    super.sendFrame(frame);
  }

  protected override onResumed(): void {
    this.host.service.wakeReplica();
  }

  protected onClosed(cause: CloseCause, reason: string): void {
    this.#readers.closeAll();
    for (const query of this.#queries.values()) query.cancel();
    this.host.onClosed(this, cause === 'left' ? null : reason);
  }

  #serveSession(request: SessionRequest, respond: Respond): void {
    const { service } = this.host;
    if (request.type === 'submit') service.metrics.calls.submit += request.calls.length;
    service.replica.serveClient(this, request, respond);
  }

  /** The client knows the timeout, and cancels the query then. */
  #query(requestId: number, request: ClientRequest<'query'>, respond: Respond): void {
    const { service } = this.host;
    if (request.name !== STATUS_QUERY) service.metrics.calls.query += 1;
    // A view would keep the whole message in memory.
    const args = Buffer.from(request.args);
    const end = (response: ClientResponse): void => {
      this.#queries.delete(requestId);
      respond(response, true);
    };
    const send = (outcome: Uint8Array): boolean => {
      const hasRoom = this.hasRoomFor(outcome.length);
      if (hasRoom) end({ type: 'outcomes', outcomes: [outcome] });
      return hasRoom;
    };
    const query = service.queries.run({
      name: request.name,
      caller: this.client.caller,
      readMs: READ_MS,
      timeoutMs: TIMEOUT_MS_MAX,
      decodeArguments: () => (args.length === 0 ? undefined : decodeUntrustedValue(args, 'the argument')),
      hasRoom: () => this.bufferedBytes <= QUERY_BACKLOG_BYTES && this.hasRoomFor(0),
      onResult: (result) => {
        const value = result === undefined ? undefined : prepareValue(result, 'the result of the query');
        // A result that is refused gets no buffer, since many of those would outrun the garbage collector.
        return this.hasRoomFor(value?.length ?? 0) && send(encodeReturned(value));
      },
      onError: (thrown, isFinal) => {
        const error = errorForClient(thrown);
        if (!isFinal) return end(errorResponseOf(error));
        const { code, message, cause } = error;
        if (!send(encodeOutcome({ type: 'failed', code, message, cause }, CLUSTER_VERSION)))
          end(errorResponseOf(noRoomError()));
      },
    });
    this.#queries.set(requestId, query);
  }

  #respond(requestId: number, response: ClientResponse): void {
    if (!this.maySend()) return;
    if (response.type === 'error') this.host.service.metrics.onError(response.code);
    this.send(encodeClientResponse(requestId, response));
  }
}

function payloadBytesOf(request: ClientRequest): number {
  if (request.type === 'query') return request.args.length;
  return request.type === 'submit' ? request.calls.reduce((sum, call) => sum + bytesOfCall(call), 0) : 0;
}
