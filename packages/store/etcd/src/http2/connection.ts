/**
 * The server side of an HTTP/2 connection (RFC 9113), implemented on a plain socket. It carries the gRPC calls of kvd's
 * etcd-compatible API, one call per stream. kvd has its own implementation because a call costs many times more with
 * node:http2, which needs several objects and event loop iterations for each stream.
 *
 * The memory that a client can make the server hold is bounded. Requests are limited by flow control
 * (inbound-flow-control.ts). Unsent responses wait in two places: in their streams, for a send window, and then in the
 * socket's write buffer. When too much waits, the client's further calls are not dispatched to their handlers.
 */
import type { Socket } from 'node:net';
import { CallLimiter } from './call-limiter.js';
import { ClosedStreams } from './closed-streams.js';
import { Http2FrameReader } from './frame-reader.js';
import { FRAME_BYTES_MAX, settingsIn, WINDOW_MAX, withoutPadding } from './frame-rules.js';
import {
  ERROR,
  FLAG,
  frame,
  FRAME,
  Http2Error,
  numberFrame,
  SETTING,
  settingsFrame,
  STREAM_WINDOW,
} from './frames.js';
import type { HeaderFields } from './header-rules.js';
import { HEADER_BYTES_MAX, type HeaderMap, HpackReader } from './hpack.js';
import { InboundFlowControl } from './inbound-flow-control.js';
import { SLOW_READER_LIMITS, SlowReaderDetector, type SlowReaderLimits } from './slow-reader-detector.js';
import { Stream, type StreamTransport } from './stream.js';

/**
 * The connection-level receive window. It is replenished immediately; otherwise many partially received requests could
 * exhaust it.
 */
const CONNECTION_WINDOW = 16 * 1024 * 1024;
const STREAMS_MAX = 10_000;
/** The stream limit until the client has authenticated. */
const UNAUTHENTICATED_STREAMS_MAX = 256;
/**
 * While the socket's write buffer holds more than this, the server stops reading from the socket. The first limit is
 * for authenticated clients, the second for all others.
 */
const UNREAD_BYTES_MAX = 4 * 1024 * 1024;
const UNAUTHENTICATED_UNREAD_BYTES_MAX = 16 * 1024;
/** While the streams and the socket together hold more unsent bytes than this, no further calls are dispatched. */
const WAITING_BYTES_MAX = 16 * 1024 * 1024;
/**
 * The limit on changes of the initial stream window. Clients change it a few times as they estimate the network's
 * bandwidth.
 */
const INITIAL_WINDOW_CHANGES_MAX = 1_000;
/** How long a client that violated the protocol has to read the GOAWAY frame that says why. */
const GOAWAY_GRACE_MS = 1_000;

const NOTHING = Buffer.alloc(0);
const SETTINGS = settingsFrame([
  [SETTING.maxStreams, STREAMS_MAX],
  [SETTING.maxHeaders, HEADER_BYTES_MAX],
]);
const SETTINGS_ACK = frame(FRAME.settings, FLAG.ack, 0, NOTHING);

export class Http2Connection implements StreamTransport {
  readonly #socket: Socket;
  readonly #onStream: (stream: Stream, headers: HeaderMap) => void;
  readonly #streams = new Map<number, Stream>();
  readonly #closedStreams = new ClosedStreams();
  readonly #hpack = new HpackReader();
  readonly #frames = new Http2FrameReader({
    onHeaders: (stream, isEndStream, block) => this.#onHeaders(stream, isEndStream, this.#hpack.read(block)),
    onFrame: (type, flags, stream, payload) => this.#onFrame(type, flags, stream, payload),
  });
  /** Streams opened by the chunk that is currently being read. */
  #newStreams: Stream[] = [];
  /**
   * The header block that was incomplete at the last `closeIfStalled()`. If the same block is still incomplete at the
   * next call, the client has stalled.
   */
  #headersOpenAtLastCheck: object | null = null;
  readonly #inboundFlowControl = new InboundFlowControl((stream, bytes) =>
    this.write(numberFrame(FRAME.window, stream.id, bytes)),
  );
  /** The connection's send window. It starts at the protocol's default size, as that of a stream does. */
  #sendWindow = STREAM_WINDOW;
  /** The send window that a new stream starts with (the client's SETTINGS_INITIAL_WINDOW_SIZE). */
  #initialStreamSendWindow = STREAM_WINDOW;
  /** How often the client has changed that setting. */
  #initialWindowChanges = 0;
  /** Bytes received since the last connection-level WINDOW_UPDATE. */
  #bytesSinceWindowUpdate = 0;
  /** Streams with data that is blocked by the connection's send window, in round-robin order. */
  readonly #blockedStreams = new Set<Stream>();
  /** The total bytes, across all streams, that are waiting for a send window. */
  #waitingBytes = 0;
  /** Queues complete requests, and dispatches them while few enough are in flight and the client is reading. */
  readonly #callLimiter = new CallLimiter(() => this.isWritable);
  frameBytesMax = FRAME_BYTES_MAX;
  #pendingWrites: Buffer[] = [];
  #isClosing = false;
  /** True once the client has violated the protocol. */
  #hasProtocolError = false;

  #streamsMax = UNAUTHENTICATED_STREAMS_MAX;
  #unreadBytesMax = UNAUTHENTICATED_UNREAD_BYTES_MAX;
  /** Running totals for the slow-reader detectors: the payload bytes of DATA frames sent, and all bytes sent. */
  #sentPayloadBytes = 0;
  #sentBytes = 0;
  /** The first detects a client that grants no send window, the second a client that does not read its socket. */
  readonly #slowReaderDetectors: readonly [SlowReaderDetector, SlowReaderDetector];

  constructor(
    socket: Socket,
    onStream: (stream: Stream, headers: HeaderMap) => void,
    slowReaderLimits: SlowReaderLimits = SLOW_READER_LIMITS,
  ) {
    this.#socket = socket;
    this.#slowReaderDetectors = [
      new SlowReaderDetector(slowReaderLimits),
      new SlowReaderDetector(slowReaderLimits),
    ];
    this.#onStream = onStream;
    this.write(SETTINGS);
    this.write(numberFrame(FRAME.window, 0, CONNECTION_WINDOW - STREAM_WINDOW));
    socket.on('data', (bytes: Buffer) => this.#onBytes(bytes));
    socket.once('close', () => this.#onClosed());
    socket.on('drain', () => {
      socket.resume();
      this.#callLimiter.dispatchWaiting();
    });
  }

  get window(): number {
    return this.#sendWindow;
  }

  get bufferedBytes(): number {
    return this.#socket.writableLength;
  }

  /** Marks the client as authenticated, which raises its limits. */
  markAuthenticated(): void {
    this.#unreadBytesMax = UNREAD_BYTES_MAX;
    this.#streamsMax = STREAMS_MAX;
  }

  /**
   * Closes the connection if the client has stopped reading or does not finish its headers. Must be called
   * periodically.
   */
  closeIfStalled(): void {
    const { openHeaders } = this.#frames;
    const areHeadersStalled = openHeaders !== null && openHeaders === this.#headersOpenAtLastCheck;
    this.#headersOpenAtLastCheck = openHeaders;
    const { writableLength } = this.#socket;
    const [windowDetector, socketDetector] = this.#slowReaderDetectors;
    const isWindowStalled = windowDetector.isTooSlow(this.#waitingBytes, this.#sentPayloadBytes);
    if (
      socketDetector.isTooSlow(writableLength, this.#sentBytes - writableLength) ||
      isWindowStalled ||
      areHeadersStalled
    )
      this.#socket.destroy();
  }

  /** Graceful shutdown: accepts no new streams, and closes once the open ones have ended. */
  close(): void {
    if (this.#isClosing || this.#socket.destroyed) return;
    this.#isClosing = true;
    this.#goAway(ERROR.none);
    this.#endWhenDone();
  }

  /** Writes made in the same tick are coalesced into one socket write. */
  write(bytes: Buffer): void {
    if (this.#pendingWrites.length === 0) process.nextTick(() => this.#flush());
    this.#pendingWrites.push(bytes);
  }

  consumeWindow(bytes: number): number {
    const taken = Math.min(bytes, this.#sendWindow);
    this.#sendWindow -= taken;
    this.#sentPayloadBytes += taken;
    return taken;
  }

  get isWritable(): boolean {
    return this.#waitingBytes + this.#socket.writableLength <= WAITING_BYTES_MAX;
  }

  whenWritable(callback: () => void): void {
    if (this.isWritable || this.#socket.destroyed) callback();
    else this.#callLimiter.whenWritable(callback);
  }

  markBlocked(stream: Stream): void {
    this.#blockedStreams.add(stream);
  }

  setBufferedInput(stream: Stream, bytes: number): void {
    this.#setBuffered(stream, bytes, false);
  }

  addWaitingBytes(bytes: number): void {
    this.#waitingBytes += bytes;
  }

  onStreamEnded(stream: Stream): void {
    // The response is complete, so the client need not send the rest of its request.
    if (!stream.isRemoteEnded) this.#reset(stream.id, ERROR.none, false);
    this.#remove(stream);
  }

  #flush(): void {
    const parts = this.#pendingWrites;
    this.#pendingWrites = [];
    if (this.#socket.destroyed || this.#socket.writableEnded) return;
    const bytes = parts.length === 1 ? (parts[0] as Buffer) : Buffer.concat(parts);
    this.#sentBytes += bytes.length;
    this.#socket.write(bytes);
    if (this.#socket.writableLength > this.#unreadBytesMax) this.#socket.pause();
  }

  #remove(stream: Stream): void {
    this.#streams.delete(stream.id);
    this.#inboundFlowControl.release(stream);
    // No bytes arrived, but the memory just released may allow a window update that was held back.
    this.#replenishWindow(0);
    this.#blockedStreams.delete(stream);
    this.#callLimiter.remove(stream);
    stream.close();
    this.#callLimiter.dispatchWaiting();
    this.#endWhenDone();
  }

  #endWhenDone(): void {
    if (!this.#isClosing || this.#streams.size > 0) return;
    this.#flush();
    this.#socket.end();
  }

  #onClosed(): void {
    for (const stream of this.#streams.values()) stream.close();
    this.#streams.clear();
    this.#blockedStreams.clear();
    this.#callLimiter.close();
  }

  #goAway(code: number): void {
    const payload = Buffer.alloc(8);
    payload.writeUInt32BE(this.#closedStreams.highestId);
    payload.writeUInt32BE(code, 4);
    this.write(frame(FRAME.goAway, 0, 0, payload));
  }

  #onBytes(bytes: Buffer): void {
    if (this.#hasProtocolError) return;
    try {
      this.#frames.push(bytes);
      if (this.#newStreams.length > 0) this.#notifyIncompleteRequests();
    } catch (error) {
      this.#hasProtocolError = true;
      this.#frames.clear();
      this.#goAway(error instanceof Http2Error ? error.code : ERROR.protocol);
      this.#flush();
      this.#socket.destroySoon();
      setTimeout(() => this.#socket.destroy(), GOAWAY_GRACE_MS).unref();
      if (!(error instanceof Http2Error)) throw error;
    }
  }

  #onFrame(type: number, flags: number, id: number, payload: Buffer): void {
    switch (type) {
      case FRAME.data:
        return this.#onData(flags, id, payload);
      case FRAME.settings:
        return this.#onSettings(flags, payload);
      case FRAME.window:
        // WINDOW_MAX, 2^31 - 1, doubles as the mask that clears the reserved top bit.
        return this.#onWindowUpdate(id, payload.readUInt32BE() & WINDOW_MAX);
      case FRAME.reset:
        return this.#onReset(id);
      case FRAME.ping:
        if ((flags & FLAG.ack) === 0) this.write(frame(FRAME.ping, FLAG.ack, 0, payload));
        return;
      default:
      // PRIORITY, GOAWAY and unknown frame types are ignored.
    }
  }

  #onHeaders(id: number, isEndStream: boolean, headers: HeaderFields): void {
    if (id % 2 === 0) throw new Http2Error(ERROR.protocol, 'client stream ids must be odd');
    const existing = this.#streams.get(id);
    if (existing !== undefined) return this.#onTrailers(existing, isEndStream, headers);
    if (id <= this.#closedStreams.highestId) {
      if (this.#closedStreams.acceptLateFrame(id, isEndStream)) return;
      if (this.#closedStreams.isSkipped(id)) throw new Http2Error(ERROR.protocol, 'stream ids must increase');
      throw new Http2Error(ERROR.streamClosed, 'HEADERS frame on a closed stream');
    }
    // A client that gets GOAWAY sends its latest requests again elsewhere (RFC 9113, 6.8).
    if (this.#isClosing) return;
    this.#closedStreams.open(id);
    const errorCode = this.#errorCodeForNewStream(headers);
    if (errorCode !== ERROR.none) return this.#reset(id, errorCode, isEndStream);
    const stream = new Stream(id, this.#initialStreamSendWindow, this);
    const length = headers.map.get('content-length');
    if (length !== undefined) stream.expectedBytes = Number(length);
    this.#streams.set(id, stream);
    this.#onStream(stream, headers.map);
    if (isEndStream) this.#endRemote(stream);
    else this.#newStreams.push(stream);
  }

  /**
   * Tells the handlers of new streams if their request did not arrive in one chunk, so that they can time it out.
   */
  #notifyIncompleteRequests(): void {
    for (const stream of this.#newStreams)
      if (!stream.isRemoteEnded && !stream.isClosed) stream.handler?.onIncomplete?.();
    this.#newStreams = [];
  }

  #errorCodeForNewStream(headers: HeaderFields): number {
    if (!headers.isValidRequest) return ERROR.protocol;
    return this.#streams.size >= this.#streamsMax ? ERROR.refused : ERROR.none;
  }

  /** Ends the request. This server needs nothing from trailers. */
  #onTrailers(stream: Stream, isEndStream: boolean, headers: HeaderFields): void {
    if (stream.isRemoteEnded) throw new Http2Error(ERROR.streamClosed, 'HEADERS frame after END_STREAM');
    if (isEndStream && headers.isValidTrailers) this.#endRemote(stream);
    else this.#fail(stream, ERROR.protocol, isEndStream);
  }

  #onData(flags: number, id: number, payload: Buffer): void {
    this.#replenishWindow(payload.length);
    const isEndStream = (flags & FLAG.endStream) !== 0;
    const stream = this.#streams.get(id);
    if (stream === undefined) {
      this.#checkNotIdle(id);
      // Not an error if the stream was ignored during shutdown, or the client had not yet received the server's reset.
      const isExpected =
        id > this.#closedStreams.highestId || this.#closedStreams.acceptLateFrame(id, isEndStream);
      if (!isExpected) this.write(numberFrame(FRAME.reset, id, ERROR.streamClosed));
      return;
    }
    if (stream.isRemoteEnded) throw new Http2Error(ERROR.streamClosed, 'DATA frame after END_STREAM');
    this.#inboundFlowControl.receive(stream, payload.length);
    const bytes = withoutPadding(flags, payload);
    if (stream.expectedBytes !== null) stream.expectedBytes -= bytes.length;
    const bufferedBytes = stream.handler?.onData(bytes, isEndStream) ?? 0;
    if (!stream.isClosed) this.#setBuffered(stream, bufferedBytes, isEndStream);
    if (isEndStream && !stream.isClosed) this.#endRemote(stream);
  }

  /**
   * A frame for an idle stream (one that has not been opened) is a protocol error, unless the server is already
   * ignoring new streams.
   */
  #checkNotIdle(id: number): void {
    if (id % 2 === 0 || (id > this.#closedStreams.highestId && !this.#isClosing))
      throw new Http2Error(ERROR.protocol, 'frame on an idle stream');
  }

  #setBuffered(stream: Stream, bytes: number, isEndStream: boolean): void {
    if (!this.#inboundFlowControl.setBuffered(stream, bytes, isEndStream))
      this.#fail(stream, ERROR.enhanceYourCalm, isEndStream);
  }

  /** Called when the client has sent its whole request. Queues the call for dispatch. */
  #endRemote(stream: Stream): void {
    // The client has sent more or less than its content-length announced.
    if ((stream.expectedBytes ?? 0) !== 0) return this.#fail(stream, ERROR.protocol, true);
    stream.isRemoteEnded = true;
    this.#inboundFlowControl.finish(stream);
    this.#callLimiter.add(stream);
  }

  #fail(stream: Stream, code: number, isEndStream: boolean): void {
    this.#reset(stream.id, code, isEndStream || stream.isRemoteEnded);
    this.#remove(stream);
  }

  /** Ends a stream with an error. `isEndStream`: the client sends nothing more on it. */
  #reset(id: number, code: number, isEndStream: boolean): void {
    if (!isEndStream) this.#closedStreams.markLocallyReset(id);
    this.write(numberFrame(FRAME.reset, id, code));
  }

  /** Replenishes the connection's receive window for the bytes that have arrived, in batches instead of per frame. */
  #replenishWindow(bytes: number): void {
    this.#bytesSinceWindowUpdate += bytes;
    if (this.#bytesSinceWindowUpdate < CONNECTION_WINDOW / 4 || this.#inboundFlowControl.isFull) return;
    this.write(numberFrame(FRAME.window, 0, this.#bytesSinceWindowUpdate));
    this.#bytesSinceWindowUpdate = 0;
  }

  #onSettings(flags: number, payload: Buffer): void {
    if ((flags & FLAG.ack) !== 0) return;
    const settings = settingsIn(payload);
    // The acknowledgment is sent before the data that the new window allows.
    this.write(SETTINGS_ACK);
    for (const [setting, value] of settings) {
      if (setting === SETTING.initialWindow) this.#setInitialStreamWindow(value);
      if (setting === SETTING.maxFrame) this.frameBytesMax = value;
    }
  }

  #setInitialStreamWindow(window: number): void {
    if (window === this.#initialStreamSendWindow) return;
    this.#initialWindowChanges += 1;
    if (this.#initialWindowChanges > INITIAL_WINDOW_CHANGES_MAX)
      throw new Http2Error(ERROR.enhanceYourCalm, 'too many changes of the initial window size');
    const increment = window - this.#initialStreamSendWindow;
    this.#initialStreamSendWindow = window;
    for (const stream of this.#streams.values()) {
      stream.sendWindow += increment;
      if (stream.sendWindow > WINDOW_MAX)
        throw new Http2Error(ERROR.flowControl, 'stream flow-control window overflow');
      stream.flush();
    }
    this.#callLimiter.dispatchWaiting();
  }

  #onWindowUpdate(id: number, increment: number): void {
    const stream = this.#streams.get(id);
    if (id !== 0 && stream === undefined) return this.#checkNotIdle(id);
    if (increment === 0) throw new Http2Error(ERROR.protocol, 'WINDOW_UPDATE with an increment of 0');
    if (stream === undefined) {
      this.#sendWindow += increment;
      if (this.#sendWindow > WINDOW_MAX)
        throw new Http2Error(ERROR.flowControl, 'flow-control window overflow');
      this.#flushStreams();
      return;
    }
    stream.sendWindow += increment;
    if (stream.sendWindow > WINDOW_MAX) return this.#fail(stream, ERROR.flowControl, false);
    stream.flush();
    this.#callLimiter.dispatchWaiting();
  }

  /** Serves streams round-robin, so that a long response does not hold up short ones. */
  #flushStreams(): void {
    for (const stream of this.#blockedStreams) {
      if (this.#sendWindow === 0) break;
      this.#blockedStreams.delete(stream);
      stream.flush();
    }
    this.#callLimiter.dispatchWaiting();
  }

  #onReset(id: number): void {
    const stream = this.#streams.get(id);
    if (stream !== undefined) return this.#remove(stream);
    this.#checkNotIdle(id);
    this.#closedStreams.forgetLocalReset(id);
  }
}
