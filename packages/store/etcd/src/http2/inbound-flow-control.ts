/**
 * Inbound flow control: limits how much a client may send before its requests are answered (RFC 9113, 5.2).
 *
 * Each stream starts with a small window. A longer message is granted a window for its full size, in FIFO order and
 * only a few messages at a time. These can therefore always complete, and little is buffered for all others. If all
 * streams simply shared the connection window, many partially received long messages could fill it and none would ever
 * complete.
 */
import { ERROR, Http2Error, STREAM_WINDOW } from './frames.js';
import type { Stream } from './stream.js';

/** The window for a long message: the largest request fits, with a quarter to spare. */
const LARGE_WINDOW = 2 * 1024 * 1024;
const LARGE_WINDOWS_MAX = 8;
/** The maximum total bytes buffered for unanswered requests. Backpressure starts at half of this. */
const BUFFERED_BYTES_MAX = 128 * 1024 * 1024;

export class InboundFlowControl {
  readonly #sendWindowUpdate: (stream: Stream, bytes: number) => void;
  /** Streams that have been granted the large window. */
  readonly #largeWindowStreams = new Set<Stream>();
  /** Streams whose message is too long for their window, in FIFO order. */
  readonly #awaitingLargeWindow = new Set<Stream>();
  #bufferedBytes = 0;
  /**
   * The part of `#bufferedBytes` that belongs to completely received requests. Only these bytes can safely hold back
   * the connection window, because they are freed without the client having to send anything more.
   */
  #completeRequestBytes = 0;

  constructor(sendWindowUpdate: (stream: Stream, bytes: number) => void) {
    this.#sendWindowUpdate = sendWindowUpdate;
  }

  /** While this is true, the connection window is not replenished. */
  get isFull(): boolean {
    return this.#completeRequestBytes > BUFFERED_BYTES_MAX / 2;
  }

  /**
   * Accounts for bytes received on a stream.
   * @throws Http2Error if the client exceeded the stream's window
   */
  receive(stream: Stream, bytes: number): void {
    stream.receiveWindow -= bytes;
    if (stream.receiveWindow < 0)
      throw new Http2Error(ERROR.flowControl, 'the client exceeded the flow-control window');
  }

  /**
   * Records how many of a stream's received bytes are still buffered, and replenishes its window unless the request has
   * ended. Returns false if all streams together buffer too much.
   */
  setBuffered(stream: Stream, bytes: number, isLast: boolean): boolean {
    this.#bufferedBytes += bytes - stream.bufferedInputBytes;
    stream.bufferedInputBytes = bytes;
    if (this.#bufferedBytes > BUFFERED_BYTES_MAX) return false;
    if (isLast) return true;
    if (bytes > STREAM_WINDOW / 2 && !this.#largeWindowStreams.has(stream)) {
      this.#awaitingLargeWindow.add(stream);
      this.#grantLargeWindows();
    }
    this.#refill(stream);
    return true;
  }

  /** Called when the client sends nothing more on this stream. */
  finish(stream: Stream): void {
    this.#completeRequestBytes += stream.bufferedInputBytes;
    this.#awaitingLargeWindow.delete(stream);
    if (this.#largeWindowStreams.delete(stream)) this.#grantLargeWindows();
  }

  /** Called when the stream has closed. */
  release(stream: Stream): void {
    this.#bufferedBytes -= stream.bufferedInputBytes;
    if (stream.isRemoteEnded) this.#completeRequestBytes -= stream.bufferedInputBytes;
    stream.bufferedInputBytes = 0;
    this.#awaitingLargeWindow.delete(stream);
    this.#largeWindowStreams.delete(stream);
    this.#grantLargeWindows();
  }

  /** Grants the large window to waiting streams, as far as the limits allow. */
  #grantLargeWindows(): void {
    for (const stream of this.#awaitingLargeWindow) {
      if (this.#largeWindowStreams.size >= LARGE_WINDOWS_MAX || this.#bufferedBytes > BUFFERED_BYTES_MAX / 2)
        return;
      this.#awaitingLargeWindow.delete(stream);
      this.#largeWindowStreams.add(stream);
      this.#refill(stream);
    }
  }

  /**
   * Tops up the stream's receive window. To save frames, it does so only once a quarter of the window can be granted.
   */
  #refill(stream: Stream): void {
    const window = this.#largeWindowStreams.has(stream) ? LARGE_WINDOW : STREAM_WINDOW;
    const increment = window - stream.bufferedInputBytes - stream.receiveWindow;
    if (increment < window / 4) return;
    stream.receiveWindow += increment;
    this.#sendWindowUpdate(stream, increment);
  }
}
