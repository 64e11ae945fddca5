/**
 * The replica's end of one client's WebSocket connection. The replica first sends a `welcome`, its view of the
 * cluster. It does not wait for the client's `hello`, which saves a round trip.
 * Then the client sends requests and opens watches, each with an id. This
 * class passes them to the replica's handler, along with itself as the "sink" to which the handler sends responses
 * (`reply()`) and watch events (`notify()`). Small outgoing messages are coalesced into one WebSocket frame.
 *
 * Backpressure: a client that sends requests faster than it reads responses reaches these limits in turn.
 * 1. Above `bufferedSoftBytes` of unread responses, the replica stops reading from its socket.
 * 2. Above `bufferedHardBytes`, its read requests fail with KVD_OVERLOADED. Results of writes are small and still sent.
 * 3. Above twice `bufferedHardBytes`, or when it reads nothing for a while, it is disconnected.
 *
 * Watch events stop long before that, because the code that sends them checks `bufferedBytes`.
 */
import type { Duplex } from 'node:stream';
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
import { WebSocket } from 'ws';
import {
  asBytes,
  asRefusal,
  type CheckedConnection,
  CLOSE,
  type CloseCode,
  closeCodeOf,
  closeReason,
  FrameCoalescer,
  type LivenessCheck,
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
  // For LivenessCheck: how often it checks, after how much silence it pings and disconnects, and its limit on the bytes
  // of partly received messages across all connections.
  tickMs: 1_000,
  pingAfterMs: 15_000,
  silentMaxMs: 45_000,
  unfinishedBytesMax: 256 * MIB,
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

export class ClientConnection implements ReplySink, WatchSink, ClientFrameHandler {
  /** The client's name from its hello; empty until then. */
  name = '';
  /** 'doomed' means that nothing more is sent or handled, and that the connection is about to be terminated. */
  private phase: 'handshake' | 'open' | 'doomed' | 'closed' = 'handshake';
  private readonly coalescer = new FrameCoalescer(CLIENT_FRAME_BYTES_MAX, (frame) => this.sendFrame(frame));
  private readonly liveness: CheckedConnection;
  /** Fires if the hello does not arrive in time. */
  private readonly deadline: NodeJS.Timeout;
  /** The bytes held for each unanswered request, by request id. */
  private readonly unanswered = new Map<number, number>();
  private unansweredBytes = 0;
  private readonly watches = new Set<number>();

  constructor(
    private readonly listener: ClientConnectionHost,
    private readonly ws: WebSocket,
    socket: Duplex,
    readonly remoteAddress: string,
    /** The token that the client presented. */
    readonly token: TokenId,
    /** True if the client did not send EXTENDED_WELCOME_HEADER. Its hello is refused. */
    private readonly isTooOld: boolean,
  ) {
    this.liveness = listener.liveness.add(ws, socket, (reason) => this.terminate(reason));
    this.deadline = setTimeout(() => {
      this.end(CLOSE.handshakeTimeout, 'timed out waiting for the hello');
    }, listener.limits.handshakeMs);
    ws.on('message', (data, isBinary) => this.onMessage(asBytes(data), isBinary));
    ws.on('error', (error) => this.onSocketError(error.message));
    ws.on('close', () => this.onClosed('closed'));
    if (!isTooOld) this.sendFrame(encodeWelcome(listener.welcome()));
  }

  get unansweredRequests(): number {
    return this.unanswered.size;
  }

  get openWatches(): number {
    return this.watches.size;
  }

  /** The bytes of responses and events that the client has not read yet. */
  get bufferedBytes(): number {
    return this.ws.bufferedAmount + this.coalescer.pendingBytes;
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
    if (this.maySend()) this.coalescer.push(encodeWatchMessage(watchId, message));
  }

  /** Sends an updated welcome. */
  sendWelcome(welcome: Uint8Array): void {
    if (!this.isEnded() && !this.isTooOld) this.coalescer.push(welcome);
  }

  onHello(hello: ClientHello): void {
    if (this.isEnded()) return;
    if (this.phase === 'open') throw new KvdError('KVD_BAD_FRAME', 'unexpected second hello');
    if (this.isTooOld) {
      const message = `this client is too old: upgrade it to release ${OLDEST_PEER_RELEASE} or later. A client of your own must send the header ${EXTENDED_WELCOME_HEADER}`;
      throw new KvdError('KVD_PROTOCOL_VERSION', message);
    }
    const welcome = this.listener.welcome();
    // An empty cluster id means that this end does not know the id yet.
    if (hello.clusterId !== '' && welcome.clusterId !== '' && hello.clusterId !== welcome.clusterId) {
      throw new KvdError('KVD_WRONG_CLUSTER', `this is cluster ${welcome.clusterId}, not ${hello.clusterId}`);
    }
    this.name = hello.name;
    this.phase = 'open';
    clearTimeout(this.deadline);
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

  /** Sends the error to the client, and closes the connection. */
  refuse(error: KvdError): void {
    if (this.phase === 'closed') return;
    // Request id 0: the error concerns the connection, not one request.
    this.coalescer.push(encodeResponse(0, errorResponse(error.code, error.message)));
    this.listener.logConnection('warn', 'client-refused', this, `${error.code}: ${error.message}`);
    this.end(closeCodeOf(error), error.message);
  }

  /** Flushes buffered messages and closes the connection. */
  end(code: CloseCode, reason: string): void {
    if (this.phase === 'closed') return;
    this.coalescer.flush();
    this.ws.close(code, closeReason(reason));
    this.onClosed(reason);
  }

  /**
   * Returns false if the connection has ended.
   * @throws KvdError KVD_BAD_FRAME: no hello has been received yet
   */
  private checkOpen(what: string): boolean {
    if (this.phase === 'handshake') throw new KvdError('KVD_BAD_FRAME', `${what} before the hello`);
    return this.phase === 'open';
  }

  private isEnded(): boolean {
    return this.phase === 'doomed' || this.phase === 'closed';
  }

  private onMessage(bytes: Uint8Array, isBinary: boolean): void {
    if (this.isEnded()) return;
    this.liveness.onActivity();
    try {
      if (!isBinary) throw new KvdError('KVD_BAD_FRAME', 'unexpected text message');
      // Calls this object's onHello(), onRequest(), onWatch() and so on for each message in the frame.
      decodeClientFrame(bytes, this);
    } catch (error) {
      this.refuse(asRefusal(error));
    }
    this.applyBackpressure();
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

  /** True if a message may be sent. Disconnects a client whose unread responses exceed twice `bufferedHardBytes`. */
  private maySend(): boolean {
    if (this.phase !== 'open') return false;
    const buffered = this.bufferedBytes;
    if (buffered <= 2 * this.listener.limits.bufferedHardBytes) return true;
    // Terminate later: the caller is in the middle of responding, and must not be reentered through onClosed().
    this.phase = 'doomed';
    setImmediate(() => this.terminate(`${buffered} bytes of responses are unread`));
    return false;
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
    } else if (bytes.length > CLIENT_FRAME_BYTES_MAX) {
      const message = `the response is too large: ${bytes.length} bytes (limit ${CLIENT_FRAME_BYTES_MAX})`;
      bytes = encodeResponse(requestId, errorResponse('KVD_TOO_LARGE', message));
    }
    this.coalescer.push(bytes);
  }

  private sendFrame(frame: Uint8Array): void {
    if (this.ws.readyState !== WebSocket.OPEN) return;
    this.ws.send(frame, this.onSent);
    this.applyBackpressure();
  }

  private readonly onSent = (): void => {
    if (this.ws.isPaused && this.bufferedBytes < this.listener.limits.bufferedSoftBytes / 2) this.ws.resume();
  };

  private applyBackpressure(): void {
    if (
      this.phase === 'open' &&
      !this.ws.isPaused &&
      this.bufferedBytes > this.listener.limits.bufferedSoftBytes
    ) {
      this.ws.pause();
    }
  }

  private terminate(reason: string): void {
    if (this.phase === 'closed') return;
    this.listener.logConnection('warn', 'client-cut', this, reason);
    this.coalescer.clear();
    this.ws.terminate();
    this.onClosed(reason);
  }

  /**
   * Only logs and cleans up. When a message is too large or not masked, the `ws` library itself closes the connection
   * and sends the client the reason.
   */
  private onSocketError(reason: string): void {
    if (this.phase === 'closed') return;
    this.listener.logConnection('warn', 'client-broken', this, reason);
    this.onClosed(reason);
  }

  /** Ends the connection for the listener and the replica. The socket may take longer to close. */
  private onClosed(reason: string): void {
    if (this.phase === 'closed') return;
    this.phase = 'closed';
    clearTimeout(this.deadline);
    this.liveness.remove();
    this.listener.release(this.unansweredBytes);
    this.unanswered.clear();
    this.unansweredBytes = 0;
    this.watches.clear();
    // A paused socket would never receive the other end's close frame.
    if (this.ws.isPaused) this.ws.resume();
    this.listener.logConnection('debug', 'client-closed', this, reason);
    this.listener.remove(this);
  }
}
