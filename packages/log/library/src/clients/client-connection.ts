/**
 * The replica's end of one client's WebSocket (client-frames.ts in @kvd/protocol). A malformed frame ends the connection, and
 * nothing else.
 *
 * Backpressure: while a client has many unread bytes, the replica reads nothing from it, leaves the outcomes of its commands in
 * its session, and runs none of its queries. A client that reads nothing for a while is disconnected.
 */
import type { Duplex } from 'node:stream';
import type { UncertainLogEntry, RemoteClient, SessionRequest } from '@kvd/machine';
import {
  CLIENT_FRAME_BYTES_MAX,
  CLUSTER_VERSION,
  type ClientHello,
  KvdError,
  type Welcome,
} from '@kvd/protocol';
import {
  bytesOfCall,
  type ClientRequest,
  type ClientResponse,
  decodeClientRequests,
  decodeUntrustedValue,
  type EncodedEntry,
  encodeClientResponse,
  encodeLogWelcome,
  encodeOutcome,
  encodeReturned,
  encodeValue,
  errorResponseOf,
  refusalOf,
  type RequestHandler,
} from '@kvd/protocol/machine';
import {
  asBytes,
  type CheckedConnection,
  clearTimeout,
  CLOSE,
  type CloseCode,
  closeCodeOf,
  closeReason,
  FrameCoalescer,
  type LivenessCheck,
  performance,
  setTimeout,
  type WebSocket,
} from '@kvd/socket';
import { CALL_OVERHEAD_BYTES, CONNECTION_CALLS_MAX } from './admission.js';
import { type Client, type ClientService, errorForClient } from './client-service.js';
import { type EntryCursor, IDLE_PAGE_MS } from './entry-cursor.js';

const MIB = 1024 * 1024;
const HANDSHAKE_MS = 5_000;
/** After this long, the client tries again. */
const QUERY_MS = 5_000;
const BACKLOG_BYTES = 2 * MIB;
/** Only asynchronous queries and pages of entries can get this far. */
const UNREAD_BYTES_MAX = 64 * MIB;
/** A reader that asks for no page for this long is closed. Its next request opens it again. */
const READER_IDLE_MS = 30_000;
/** What an entry takes besides its command and its id. */
const ENTRY_OVERHEAD_BYTES = 40;

export interface ConnectionHost {
  readonly service: ClientService;
  readonly liveness: LivenessCheck;
  readonly welcome: Welcome;
  onClosed(connection: ClientConnection, problem: string | null): void;
}

interface Reader {
  readonly cursor: EntryCursor<EncodedEntry>;
  /** The `from` of the request that continues it. */
  from: number;
  /** Null while a request waits. */
  idleTimer: NodeJS.Timeout | null;
}

export class ClientConnection implements RemoteClient, RequestHandler {
  #phase: 'handshake' | 'open' | 'closed' = 'handshake';
  #callsInFrame = 0;
  /** The queries of one read round all run before the first of their results is sent. */
  #unsentResultBytes = 0;
  readonly #coalescer = new FrameCoalescer(CLIENT_FRAME_BYTES_MAX, (frame) => this.#sendFrame(frame));
  readonly #liveness: CheckedConnection;
  readonly #deadline: NodeJS.Timeout;
  readonly #readers = new Map<number, Reader>();

  constructor(
    private readonly host: ConnectionHost,
    private readonly ws: WebSocket,
    socket: Duplex,
    readonly client: Client,
  ) {
    this.#liveness = host.liveness.add(ws, socket, (reason) => this.terminate(reason));
    this.#deadline = setTimeout(
      () => this.end(CLOSE.handshakeTimeout, 'timed out waiting for the hello'),
      HANDSHAKE_MS,
    );
    ws.on('message', (data, isBinary) => this.#onMessage(asBytes(data), isBinary));
    // For a message that is too large, ws itself closes the connection.
    ws.on('error', (error) => this.#onClosed(error.message));
    ws.on('close', () => this.#onClosed(null));
    this.#sendFrame(encodeLogWelcome(host.welcome));
  }

  get isClosed(): boolean {
    return this.#phase === 'closed';
  }

  get unreadBytes(): number {
    return this.ws.bufferedAmount + this.#coalescer.pendingBytes;
  }

  get isBacklogged(): boolean {
    return this.unreadBytes > BACKLOG_BYTES;
  }

  check(command: unknown): void {
    this.host.service.check(command, this.client.caller);
  }

  sendWelcome(welcome: Uint8Array): void {
    if (!this.isClosed) this.#coalescer.push(welcome);
  }

  onHello({ clusterId }: Omit<ClientHello, 'type'>): void {
    if (this.#phase !== 'handshake') throw new KvdError('KVD_BAD_FRAME', 'unexpected second hello');
    const own = this.host.welcome.clusterId;
    if (clusterId !== '' && own !== '' && clusterId !== own)
      throw new KvdError('KVD_WRONG_CLUSTER', `this is cluster ${own}, not ${clusterId}`);
    this.#phase = 'open';
    clearTimeout(this.#deadline);
  }

  onRequest(requestId: number, request: ClientRequest): void {
    if (this.#phase === 'closed') return;
    if (this.#phase === 'handshake') throw new KvdError('KVD_BAD_FRAME', 'a request before the hello');
    const calls = request.type === 'submit' ? Math.max(1, request.calls.length) : 1;
    // Even refusals take time, during which the replica serves nobody else.
    this.#callsInFrame += calls;
    if (this.#callsInFrame > CONNECTION_CALLS_MAX)
      throw new KvdError('KVD_BAD_FRAME', 'too many calls in one message');
    if (request.type === 'close-reader') {
      this.#closeReader(request.reader);
      return this.#send(requestId, { type: 'outcomes', outcomes: [] });
    }
    const { quota } = this.client;
    const bytes = calls * CALL_OVERHEAD_BYTES + payloadBytesOf(request);
    try {
      quota.acquire(bytes);
    } catch (error) {
      return this.#send(requestId, errorResponseOf(errorForClient(error)));
    }
    const startMs = performance.now();
    // The quota is held until the request has ended, so closing the connection frees nothing early.
    const respond = (response: ClientResponse, isLast = true): void => {
      this.#send(requestId, response);
      if (!isLast) return;
      quota.release(bytes);
      if (request.type === 'submit' || request.type === 'query')
        this.host.service.metrics.onAnswered(startMs);
    };
    const fail = (error: unknown): void => respond(errorResponseOf(errorForClient(error)));
    if (request.type === 'query') this.#query(request).then(respond, fail);
    else if (request.type === 'read-entries') this.#readEntries(request).then(respond, fail);
    else this.#serveSession(request, respond, fail);
  }

  /** Flushes buffered messages, and closes the connection. */
  end(code: CloseCode, reason: string): void {
    if (this.isClosed) return;
    this.#coalescer.flush();
    this.ws.close(code, closeReason(reason));
    this.#onClosed(code === CLOSE.stopping ? null : reason);
  }

  terminate(reason: string): void {
    this.ws.terminate();
    this.#onClosed(reason);
  }

  #serveSession(
    request: SessionRequest,
    respond: (response: ClientResponse, isLast: boolean) => void,
    fail: (error: unknown) => void,
  ): void {
    const { service } = this.host;
    if (request.type === 'submit') service.metrics.calls.submit += request.calls.length;
    try {
      service.replica.serveClient(this, request, respond);
    } catch (error) {
      fail(error);
    }
  }

  async #query({ name, args: bytes }: ClientRequest<'query'>): Promise<ClientResponse> {
    const { service } = this.host;
    service.metrics.calls.query += 1;
    let args: unknown;
    try {
      if (bytes.length > 0) args = decodeUntrustedValue(bytes, 'the argument');
    } catch (error) {
      return { type: 'outcomes', outcomes: [encodeOutcome({ type: 'failed', ...refusalOf(error) })] };
    }
    let resultBytes = 0;
    const encode = (result: unknown): Uint8Array => {
      const encoded = encodeReturned(result, 'the result of the query');
      resultBytes = encoded.length;
      this.#unsentResultBytes += resultBytes;
      return encoded;
    };
    const call = { name, args, caller: this.client.caller, timeoutMs: QUERY_MS };
    const outcome = await service.query(call, encode, this.#checkMayRunQuery);
    this.#unsentResultBytes -= resultBytes;
    if (outcome.type === 'returned') return { type: 'outcomes', outcomes: [outcome.result] };
    const { code, message, cause } = outcome.error;
    return {
      type: 'outcomes',
      outcomes: [encodeOutcome({ type: 'failed', code, message, cause }, CLUSTER_VERSION)],
    };
  }

  readonly #checkMayRunQuery = (): void => {
    if (this.isClosed || this.unreadBytes + this.#unsentResultBytes > 4 * BACKLOG_BYTES)
      throw new KvdError('KVD_OVERLOADED', 'too many results on this connection are unread');
  };

  async #readEntries({
    reader: id,
    from,
    follow,
    unknownOutcomes,
  }: ClientRequest<'read-entries'>): Promise<ClientResponse> {
    let reader = this.#readers.get(id);
    if (reader?.from !== from || reader.idleTimer === null) {
      this.#closeReader(id);
      const options = { ...(from > 0 && { from }), follow, unknownOutcomes };
      reader = {
        cursor: this.host.service.openCursor(this.client, options, encodeEntry),
        from,
        idleTimer: null,
      };
      this.#readers.set(id, reader);
    }
    clearTimeout(reader.idleTimer ?? undefined);
    reader.idleTimer = null;
    try {
      const { items: entries, isLast } = await reader.cursor.take(IDLE_PAGE_MS);
      this.host.service.metrics.calls.entries += entries.length;
      reader.from = (entries.at(-1)?.index ?? from - 1) + 1;
      if (this.#readers.get(id) === reader)
        reader.idleTimer = setTimeout(() => this.#closeReader(id), READER_IDLE_MS);
      return { type: 'entries', entries, isLast };
    } catch (error) {
      if (this.#readers.get(id) === reader) this.#closeReader(id);
      throw error;
    }
  }

  #closeReader(id: number): void {
    const reader = this.#readers.get(id);
    this.#readers.delete(id);
    clearTimeout(reader?.idleTimer ?? undefined);
    reader?.cursor.close();
  }

  #onMessage(bytes: Uint8Array, isBinary: boolean): void {
    if (this.isClosed) return;
    this.#liveness.onActivity();
    this.host.service.metrics.bytes.in += bytes.length;
    this.#callsInFrame = 0;
    try {
      if (!isBinary) throw new KvdError('KVD_BAD_FRAME', 'unexpected text message');
      decodeClientRequests(bytes, this);
    } catch (thrown) {
      const error = errorForClient(thrown);
      this.#send(0, errorResponseOf(error));
      this.end(closeCodeOf(error), error.message);
    }
  }

  #send(requestId: number, response: ClientResponse): void {
    if (this.isClosed) return;
    if (response.type === 'error') this.host.service.metrics.onError(response.code);
    if (this.unreadBytes > UNREAD_BYTES_MAX)
      this.terminate(`${this.unreadBytes} bytes of responses are unread`);
    else this.#coalescer.push(encodeClientResponse(requestId, response));
  }

  #sendFrame(frame: Uint8Array): void {
    const { ws } = this;
    if (ws.readyState !== ws.OPEN) return;
    this.host.service.metrics.bytes.out += frame.length;
    ws.send(frame, this.#onSent);
    if (this.isBacklogged && !ws.isPaused) ws.pause();
  }

  readonly #onSent = (): void => {
    if (!this.ws.isPaused || this.isBacklogged) return;
    this.ws.resume();
    this.host.service.wakeReplica();
  };

  #onClosed(problem: string | null): void {
    if (this.isClosed) return;
    this.#phase = 'closed';
    clearTimeout(this.#deadline);
    this.#liveness.remove();
    this.#coalescer.clear();
    for (const id of this.#readers.keys()) this.#closeReader(id);
    // A paused socket would never receive the other end's close frame.
    if (this.ws.isPaused) this.ws.resume();
    this.host.onClosed(this, problem);
  }
}

function payloadBytesOf(request: ClientRequest): number {
  if (request.type === 'query') return request.args.length;
  return request.type === 'submit' ? request.calls.reduce((sum, call) => sum + bytesOfCall(call), 0) : 0;
}

function encodeEntry({
  index,
  timeMs,
  version,
  id = '',
  rejected,
  command,
}: UncertainLogEntry): readonly [EncodedEntry, number] {
  const bytes = encodeValue(command);
  const entry = { index, timeMs, version, id, rejected: rejected ?? null, command: bytes };
  return [entry, ENTRY_OVERHEAD_BYTES + bytesOfCall({ id, bytes })];
}
