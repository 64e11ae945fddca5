/**
 * One stream of kvd's HTTP/2 server, which normally carries one gRPC call. The connection (connection.ts) passes the
 * stream's incoming data to its `handler`. The stream queues outgoing data until both its own send window and that of
 * the connection allow sending it.
 */
import { FLAG, FRAME, frame, FRAME_HEADER_BYTES, STREAM_WINDOW, writeHeader } from './frames.js';

/** Receives what the client sends on a stream. */
export interface StreamHandler {
  /**
   * Receives data of the stream. Returns how many bytes the handler still buffers, of this data and earlier data.
   * `isLast` means that no more will come.
   */
  onData(bytes: Buffer, isLast: boolean): number;
  /**
   * Called when the client has finished sending. The promise resolves when the response is ready, whether or not the
   * client is still waiting for it. Until then the call counts toward the connection's limit on concurrent calls. A
   * handler that returns undefined does not count.
   */
  onEnd(): Promise<void> | undefined;
  /**
   * Called when the client has opened the stream but the rest of the request did not arrive with it. Most requests
   * arrive in one piece.
   */
  onIncomplete?(): void;
  /** Called when the stream is over, whichever end closed it. */
  onClosed?(): void;
}

/** The interface that a stream needs from its connection. */
export interface StreamTransport {
  write(bytes: Buffer): void;
  /** The connection's send window, in bytes. */
  readonly window: number;
  /** Consumes up to `bytes` of the connection's send window. Returns how many bytes it got. */
  consumeWindow(bytes: number): number;
  readonly frameBytesMax: number;
  /** True if the client has read most of what was sent on the connection. */
  readonly isWritable: boolean;
  /** Calls back once the client has read most of what was sent, or the connection is closed. */
  whenWritable(callback: () => void): void;
  /** Records how many of the bytes received on the stream are still buffered. */
  setBufferedInput(stream: Stream, bytes: number): void;
  /** Marks the stream as blocked, so that it resumes when the connection's send window opens. */
  markBlocked(stream: Stream): void;
  /** Adjusts the count of bytes waiting for a send window. A negative value reduces it. */
  addWaitingBytes(bytes: number): void;
  /** Bytes that the socket has not sent yet. */
  readonly bufferedBytes: number;
  /** The stream has sent its last frame. */
  onStreamEnded(stream: Stream): void;
}

const NOTHING = Buffer.alloc(0);
/** The memory overhead of a buffered chunk, in addition to its bytes. */
const CHUNK_OVERHEAD_BYTES = 128;
/** The backpressure threshold: with more than this unread on a stream, the client has to read first. */
const UNREAD_BYTES_MAX = 1024 * 1024;

export class Stream {
  handler: StreamHandler | null = null;
  /** True once the client has sent END_STREAM. */
  isRemoteEnded = false;
  isClosed = false;
  /** The stream's send window, in bytes. It may be negative (RFC 9113, 6.9.2). */
  sendWindow: number;
  /** The bytes still expected, if the client announced a content length. */
  expectedBytes: number | null = null;
  /** The stream's receive window, and the received bytes that are still buffered (inbound-flow-control.ts). */
  receiveWindow = STREAM_WINDOW;
  bufferedInputBytes = 0;
  /** Outgoing chunks that wait for a send window. */
  #waitingChunks: Buffer[] = [];
  /** The size of those chunks, including CHUNK_OVERHEAD_BYTES for each. */
  #waitingBytes = 0;
  /** Null until `end()` is called. Empty if the stream is to end without trailers. */
  #trailers: Buffer | null = null;
  readonly #transport: StreamTransport;
  readonly #closeCallbacks = new Set<() => void>();
  #onDrained: (() => void) | null = null;

  constructor(
    readonly id: number,
    window: number,
    transport: StreamTransport,
  ) {
    this.sendWindow = window;
    this.#transport = transport;
  }

  /** The outgoing bytes that are still unsent: those of this stream, and those in the socket's write buffer. */
  get bufferedBytes(): number {
    return this.#waitingBytes + this.#transport.bufferedBytes;
  }

  /** Like `isDrained`, but considers only the connection as a whole. */
  get isWritable(): boolean {
    return this.#transport.isWritable;
  }

  whenWritable(callback: () => void): void {
    this.#transport.whenWritable(callback);
  }

  /** True if the client has read most of what was sent, both on this stream and on the connection. */
  get isDrained(): boolean {
    return this.#waitingBytes <= UNREAD_BYTES_MAX && this.#transport.isWritable;
  }

  /** Calls back once the client has read most of what was sent. Only one callback can be registered at a time. */
  whenDrained(callback: () => void): void {
    this.#onDrained = callback;
    this.#notifyDrained();
  }

  /** Lets the handler report how many received bytes it still buffers, when that changes outside `onData()`. */
  setBufferedInput(bytes: number): void {
    if (!this.isClosed && !this.isRemoteEnded) this.#transport.setBufferedInput(this, bytes);
  }

  /** Registers a callback for when the stream closes. Returns a function that unregisters it. */
  whenClosed(callback: () => void): () => void {
    if (this.isClosed) callback();
    else this.#closeCallbacks.add(callback);
    return () => void this.#closeCallbacks.delete(callback);
  }

  /** Sends the HPACK-encoded headers `block`. If `isLast` is true, they end the stream. */
  sendHeaders(block: Buffer, isLast: boolean): void {
    if (this.isClosed) return;
    this.#transport.write(this.#headerFrame(block, isLast));
    if (isLast) this.#transport.onStreamEnded(this);
  }

  /** Sends headers, a message and trailers, in a single write if the windows and the frame size allow it. */
  sendAll(headers: Buffer, message: Buffer, trailers: Buffer): void {
    if (this.isClosed) return;
    const { length } = message;
    if (length > Math.min(this.sendWindow, this.#transport.window, this.#transport.frameBytesMax)) {
      this.sendHeaders(headers, false);
      this.sendData(message);
      this.end(trailers);
      return;
    }
    this.#transport.consumeWindow(length);
    // Three frames in one buffer: HEADERS at offset 0, DATA at `dataOffset`, and the trailers at `trailersOffset`.
    const dataOffset = FRAME_HEADER_BYTES + headers.length;
    const trailersOffset = dataOffset + FRAME_HEADER_BYTES + length;
    const bytes = Buffer.allocUnsafe(trailersOffset + FRAME_HEADER_BYTES + trailers.length);
    writeHeader(bytes, 0, headers.length, FRAME.headers, FLAG.endHeaders, this.id);
    bytes.set(headers, FRAME_HEADER_BYTES);
    writeHeader(bytes, dataOffset, length, FRAME.data, 0, this.id);
    bytes.set(message, dataOffset + FRAME_HEADER_BYTES);
    writeHeader(
      bytes,
      trailersOffset,
      trailers.length,
      FRAME.headers,
      FLAG.endHeaders | FLAG.endStream,
      this.id,
    );
    bytes.set(trailers, trailersOffset + FRAME_HEADER_BYTES);
    this.#transport.write(bytes);
    this.#transport.onStreamEnded(this);
  }

  sendData(bytes: Buffer): void {
    if (this.isClosed || this.#trailers !== null) return;
    this.#waitingChunks.push(bytes);
    this.#addWaitingBytes(bytes.length + CHUNK_OVERHEAD_BYTES);
    this.flush();
  }

  /** Ends the stream once all queued data is sent. `trailers` are encoded headers, or an empty buffer for none. */
  end(trailers: Buffer): void {
    if (this.isClosed) return;
    this.#trailers ??= trailers;
    this.flush();
  }

  /** Sends what the windows allow. */
  flush(): void {
    const transport = this.#transport;
    while (this.#waitingChunks.length > 0 && this.sendWindow > 0) {
      const [chunk = NOTHING] = this.#waitingChunks;
      const payloadBytes = transport.consumeWindow(
        Math.min(chunk.length, this.sendWindow, transport.frameBytesMax),
      );
      if (payloadBytes === 0 && chunk.length > 0) return transport.markBlocked(this);
      const bytes = Buffer.allocUnsafe(FRAME_HEADER_BYTES + payloadBytes);
      writeHeader(bytes, 0, payloadBytes, FRAME.data, 0, this.id);
      bytes.set(chunk.subarray(0, payloadBytes), FRAME_HEADER_BYTES);
      transport.write(bytes);
      this.sendWindow -= payloadBytes;
      this.#addWaitingBytes(-payloadBytes);
      if (payloadBytes === chunk.length) {
        this.#waitingChunks.shift();
        this.#addWaitingBytes(-CHUNK_OVERHEAD_BYTES);
      } else this.#waitingChunks[0] = chunk.subarray(payloadBytes);
    }
    this.#notifyDrained();
    if (this.#waitingChunks.length > 0 || this.#trailers === null) return;
    const trailers = this.#trailers;
    const hasNoTrailers = trailers.length === 0;
    transport.write(
      hasNoTrailers ? frame(FRAME.data, FLAG.endStream, this.id, NOTHING) : this.#headerFrame(trailers, true),
    );
    transport.onStreamEnded(this);
  }

  /** Called by the connection only. */
  close(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    this.#waitingChunks = [];
    this.#addWaitingBytes(-this.#waitingBytes);
    this.handler?.onClosed?.();
    for (const callback of this.#closeCallbacks) callback();
  }

  /** Waits for half of the backpressure threshold, so that the handler does not pause again at once. */
  #notifyDrained(): void {
    const callback = this.#onDrained;
    if (callback === null || this.#waitingBytes > UNREAD_BYTES_MAX / 2) return;
    this.#onDrained = null;
    this.#transport.whenWritable(callback);
  }

  #addWaitingBytes(bytes: number): void {
    this.#waitingBytes += bytes;
    this.#transport.addWaitingBytes(bytes);
  }

  #headerFrame(block: Buffer, isLast: boolean): Buffer {
    const bytes = Buffer.allocUnsafe(FRAME_HEADER_BYTES + block.length);
    writeHeader(
      bytes,
      0,
      block.length,
      FRAME.headers,
      FLAG.endHeaders | (isLast ? FLAG.endStream : 0),
      this.id,
    );
    bytes.set(block, FRAME_HEADER_BYTES);
    return bytes;
  }
}
