/**
 * The replica's end of one client's WebSocket connection. The replica first sends a `welcome`, its view of the
 * cluster. It does not wait for the client's `hello`, which saves a round trip.
 * Then the client sends requests and opens watches, each with an id. This
 * class passes them to the replica's handler, along with itself as the "sink" to which the handler sends responses
 * (`reply()`) and watch events (`notify()`). Small outgoing messages are coalesced into one WebSocket frame.
 *
 * Backpressure: a client that sends requests faster than it reads responses reaches these limits in turn.
 * 1. Above `bufferedSoftBytes` of unread responses, the replica stops reading from its socket.
 * 2. Above `bufferedHardBytes`, or when the replica's TransferBudget has no room, its read requests fail with KVD_OVERLOADED.
 *    Results of writes are still sent.
 * 3. Above twice `bufferedHardBytes`, or when it reads nothing for a while, it is disconnected.
 *
 * Watch events stop long before that, because the code that sends them checks `bufferedBytes` and hasRoomFor().
 */
import type { Duplex } from 'node:stream';
import { noRoomError } from '@kvd/host';
import {
  CLIENT_FRAME_BYTES_MAX,
  type ClientFrameHandler,
  type ClientHello,
  decodeClientFrame,
  encodeResponse,
  encodeWatchMessage,
  encodeWelcome,
  EXTENDED_WELCOME_HEADER,
  OLDEST_PEER_RELEASE,
  type ErrorCode,
  errorIn,
  errorResponse,
  KvdError,
  type Request,
  type Response,
  type TokenId,
  WATCHES_PER_CONNECTION_MAX,
  type WatchMessage,
  type WatchRequest,
  type Welcome,
} from '@kvd/store-protocol';
import type { LogEvent, ReplySink, WatchSink } from '@kvd/store-service';
import {
  AcceptedConnection,
  asRefusal,
  type CloseCause,
  type LivenessCheck,
  type TransferBudget,
  type WebSocket,
} from '@kvd/socket';

/** Authentication and authorization failures, which are logged. */
const AUTH_ERROR_CODES: ReadonlySet<ErrorCode> = new Set(['KVD_UNAUTHENTICATED', 'KVD_FORBIDDEN']);

const MIB = 1024 * 1024;

export const DEFAULT_CLIENT_LISTENER_LIMITS = {
  /** The maximum number of concurrent connections. Further ones are refused with HTTP status 503. */
  connectionsMax: 10_000,
  /** The timeout from the WebSocket upgrade to the client's hello. */
  handshakeMs: 5_000,
  /**
   * The limits on a connection's unanswered requests, and on their bytes. Further requests fail with KVD_OVERLOADED.
   */
  requestsMax: 16_384,
  requestBytesMax: 64 * MIB,
  /** The maximum number of watches per connection. Further ones are ended with KVD_OVERLOADED. */
  watchesMax: WATCHES_PER_CONNECTION_MAX,
  /** The limit on the bytes of unanswered requests across all connections. */
  allRequestBytesMax: 256 * MIB,
  bufferedSoftBytes: 4 * MIB,
  bufferedHardBytes: 64 * MIB,
  /** A repeated log line is written at most once in this interval. */
  logIntervalMs: 1_000,
  // For LivenessCheck: how often it checks, and after how much silence it pings and disconnects.
  tickMs: 1_000,
  pingAfterMs: 15_000,
  silentMaxMs: 45_000,
};

export type ClientListenerLimits = Readonly<Record<keyof typeof DEFAULT_CLIENT_LISTENER_LIMITS, number>>;

/** A client's connection as the request handler sees it. `token` identifies the client's auth token. */
export interface ClientSink extends ReplySink, WatchSink {
  readonly token: TokenId;
  readonly remoteAddress: string;
}

/** Receives the requests and watches of all clients. */
export interface ClientRequestHandler {
  /**
   * Must be answered exactly once with sink.reply(). Byte arrays are views on the received message: copy whatever is
   * kept for long.
   */
  onRequest(sink: ClientSink, requestId: number, request: Request): void;
  /**
   * Must be served with sink.notify() until the watch has ended or is closed. Its id is unique among the open watches
   * of the sink. Byte arrays are views on the received message.
   */
  onWatch(sink: ClientSink, watchId: number, request: WatchRequest): void;
  /** The client has closed the watch. Nothing more is to be sent to it. */
  onUnwatch(sink: ClientSink, watchId: number): void;
  /** The connection has ended, and with it all its requests and watches. */
  onClosed(sink: ClientSink): void;
}

/** What a connection needs from the ClientListener that it belongs to. */
export interface ClientConnectionHost {
  readonly limits: ClientListenerLimits;
  readonly liveness: LivenessCheck;
  readonly transfers: TransferBudget;
  readonly handler: ClientRequestHandler;
  /** The replica's current view of itself and the cluster. */
  welcome(): Welcome;
  /** Reserves capacity for this many bytes of requests. Returns false if all connections together hold too many. */
  admit(bytes: number): boolean;
  release(bytes: number): void;
  /** The connection has ended. */
  remove(connection: ClientConnection): void;
  logConnection(level: 'debug' | 'warn', event: LogEvent, connection: ClientConnection, reason: string): void;
  logRefusal(connection: ClientConnection, reason: string): void;
}

export class ClientConnection extends AcceptedConnection implements ReplySink, WatchSink, ClientFrameHandler {
  /** The client's name from its hello; empty until then. */
  name = '';
  /** The bytes held for each unanswered request, by request id. */
  private readonly unanswered = new Map<number, number>();
  private unansweredBytes = 0;
  private readonly watches = new Set<number>();

  constructor(
    private readonly listener: ClientConnectionHost,
    ws: WebSocket,
    socket: Duplex,
    readonly remoteAddress: string,
    /** The token that the client presented. */
    readonly token: TokenId,
    /** True if the client did not send EXTENDED_WELCOME_HEADER. Its hello is refused. */
    private readonly isTooOld: boolean,
  ) {
    const { handshakeMs, bufferedSoftBytes, bufferedHardBytes } = listener.limits;
    super(ws, socket, {
      liveness: listener.liveness,
      transfers: listener.transfers,
      owner: token,
      handshakeMs,
      backlogBytes: bufferedSoftBytes,
      unreadBytesMax: 2 * bufferedHardBytes,
    });
    if (!isTooOld) this.sendFrame(encodeWelcome(listener.welcome()));
  }

  get unansweredRequests(): number {
    return this.unanswered.size;
  }

  get openWatches(): number {
    return this.watches.size;
  }

  /** Responds to a request. Only the first response is sent, and none once the connection has ended. */
  reply(requestId: number, response: Response): void {
    const bytes = this.unanswered.get(requestId);
    if (bytes === undefined) return;
    this.unanswered.delete(requestId);
    this.unansweredBytes -= bytes;
    this.listener.release(bytes);
    const error = errorIn(response);
    if (error !== null && AUTH_ERROR_CODES.has(error.code)) this.listener.logRefusal(this, error.message);
    this.sendResponse(requestId, response);
  }

  /** Sends a message to a watch. Nothing is sent to a watch that has ended or was closed. */
  notify(watchId: number, message: WatchMessage): void {
    if (!this.watches.has(watchId)) return;
    if (message.type === 'ended') this.watches.delete(watchId);
    if (this.maySend()) this.send(encodeWatchMessage(watchId, message));
  }

  /** Sends an updated welcome. */
  sendWelcome(welcome: Uint8Array): void {
    if (!this.isTooOld) this.send(welcome);
  }

  onHello(hello: ClientHello): void {
    if (this.isClosed) return;
    if (this.isTooOld) {
      const message = `this client is too old: upgrade it to release ${OLDEST_PEER_RELEASE} or later. A client of your own must send the header ${EXTENDED_WELCOME_HEADER}`;
      throw new KvdError('KVD_PROTOCOL_VERSION', message);
    }
    this.acceptHello(hello.clusterId, this.listener.welcome().clusterId);
    this.name = hello.name;
  }

  onRequest(requestId: number, request: Request): void {
    if (!this.checkOpen('a request')) return;
    if (this.unanswered.has(requestId))
      throw new KvdError('KVD_BAD_FRAME', `request id ${requestId} is in use`);
    // Only writes count toward the byte limits.
    const bytes = request.type === 'mutate' ? request.command.length : 0;
    const refusal = this.whyOverloaded(bytes);
    if (refusal !== null) {
      this.sendResponse(requestId, errorResponse('KVD_OVERLOADED', refusal));
      return;
    }
    this.unanswered.set(requestId, bytes);
    this.unansweredBytes += bytes;
    this.listener.handler.onRequest(this, requestId, request);
  }

  onInvalidRequest(requestId: number, error: KvdError): void {
    if (!this.checkOpen('a request')) return;
    this.sendResponse(requestId, errorResponse(error.code, error.message));
  }

  onInvalidWatch(watchId: number, { code, message }: KvdError): void {
    if (!this.checkOpen('a watch')) return;
    // Register the watch first, because notify() ignores unknown ids.
    this.beginWatch(watchId);
    this.notify(watchId, { type: 'ended', code, message, resumeRevision: 0 });
  }

  onWatch(watchId: number, request: WatchRequest): void {
    if (!this.checkOpen('a watch')) return;
    const { watchesMax } = this.listener.limits;
    const isFull = this.watches.size >= watchesMax;
    this.beginWatch(watchId);
    if (!isFull) {
      this.listener.handler.onWatch(this, watchId, request);
      return;
    }
    const message = `too many watches on this connection (limit ${watchesMax})`;
    const { fromRevision: resumeRevision } = request;
    this.notify(watchId, { type: 'ended', code: 'KVD_OVERLOADED', message, resumeRevision });
  }

  private beginWatch(watchId: number): void {
    if (this.watches.has(watchId)) throw new KvdError('KVD_BAD_FRAME', `watch id ${watchId} is in use`);
    this.watches.add(watchId);
  }

  onUnwatch(watchId: number): void {
    if (!this.checkOpen('an unwatch')) return;
    // The watch may have ended while the client's message was in flight.
    if (this.watches.delete(watchId)) this.listener.handler.onUnwatch(this, watchId);
  }

  protected onFrame(bytes: Uint8Array): void {
    try {
      // Calls this object's onHello(), onRequest(), onWatch() and so on for each message in the frame.
      decodeClientFrame(bytes, this);
    } catch (error) {
      this.refuse(asRefusal(error));
    }
  }

  protected onRefused({ code, message }: KvdError): Uint8Array {
    this.listener.logConnection('warn', 'client-refused', this, `${code}: ${message}`);
    // Request id 0: the error concerns the connection, not one request.
    return encodeResponse(0, errorResponse(code, message));
  }

  protected onClosed(cause: CloseCause, reason: string): void {
    if (cause === 'cut') this.listener.logConnection('warn', 'client-cut', this, reason);
    else if (cause === 'broken') this.listener.logConnection('warn', 'client-broken', this, reason);
    this.listener.release(this.unansweredBytes);
    this.unanswered.clear();
    this.unansweredBytes = 0;
    this.watches.clear();
    this.listener.logConnection('debug', 'client-closed', this, reason);
    this.listener.remove(this);
  }

  /** Returns why a request cannot be accepted. Otherwise reserves its bytes with the listener and returns null. */
  private whyOverloaded(bytes: number): string | null {
    const { requestsMax, requestBytesMax } = this.listener.limits;
    if (this.unanswered.size >= requestsMax)
      return `too many pending requests on this connection (limit ${requestsMax})`;
    if (this.unansweredBytes + bytes > requestBytesMax)
      return 'too many bytes of pending requests on this connection';
    if (!this.listener.admit(bytes)) return 'too many bytes of pending requests on this replica';
    return null;
  }

  private sendResponse(requestId: number, response: Response): void {
    if (!this.maySend()) return;
    const { bufferedHardBytes } = this.listener.limits;
    const buffered = this.bufferedBytes;
    let bytes = encodeResponse(requestId, response);
    // 'result' is the response to a write.
    const isRead = response.type !== 'result' && response.type !== 'error';
    if (isRead && buffered + bytes.length > bufferedHardBytes) {
      const message = `${buffered} bytes of responses on this connection are unread`;
      bytes = encodeResponse(requestId, errorResponse('KVD_OVERLOADED', message));
    } else if (isRead && !this.hasRoomFor(bytes.length)) {
      bytes = encodeResponse(requestId, errorResponse('KVD_OVERLOADED', noRoomError().message));
    } else if (bytes.length > CLIENT_FRAME_BYTES_MAX) {
      const message = `the response is too large: ${bytes.length} bytes (limit ${CLIENT_FRAME_BYTES_MAX})`;
      bytes = encodeResponse(requestId, errorResponse('KVD_TOO_LARGE', message));
    }
    this.send(bytes);
  }
}
