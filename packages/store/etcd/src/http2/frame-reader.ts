/** Splits a client's byte stream into HTTP/2 frames, and reassembles header blocks that span CONTINUATION frames. */
import { checkFrame, FRAME_BYTES_MAX, headersIn, WINDOW_MAX } from './frame-rules.js';
import { ERROR, FLAG, FRAME, FRAME_HEADER_BYTES, Http2Error } from './frames.js';
import { HEADER_BYTES_MAX } from './hpack.js';

const PREFACE = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');
const NOTHING = Buffer.alloc(0);

export interface FrameHandler {
  /** `block` is the complete header block: the HEADERS frame and its CONTINUATION frames. */
  onHeaders(streamId: number, isEndStream: boolean, block: Buffer): void;
  /** Called for every other frame, once checkFrame() has accepted it. */
  onFrame(type: number, flags: number, streamId: number, payload: Buffer): void;
}

interface IncompleteHeaders {
  readonly streamId: number;
  /** The END_STREAM flag of the HEADERS frame. */
  readonly isEndStream: boolean;
  readonly parts: Buffer[];
  bytes: number;
}

export class Http2FrameReader {
  readonly #handler: FrameHandler;
  #unparsedBytes: Buffer = NOTHING;
  #hasPreface = false;
  /** A header block that awaits further CONTINUATION frames. */
  #incompleteHeaders: IncompleteHeaders | null = null;

  constructor(handler: FrameHandler) {
    this.#handler = handler;
  }

  /** The header block that has been started but not finished, or null. */
  get openHeaders(): object | null {
    return this.#incompleteHeaders;
  }

  /**
   * Parses received bytes, and calls the handler for each complete frame.
   * @throws Http2Error on a protocol violation. Do not call `push()` again after that.
   */
  push(bytes: Buffer): void {
    const input = this.#unparsedBytes.length === 0 ? bytes : Buffer.concat([this.#unparsedBytes, bytes]);
    this.#unparsedBytes = input.subarray(this.#read(input));
  }

  clear(): void {
    this.#unparsedBytes = NOTHING;
    this.#incompleteHeaders = null;
  }

  /** Reads all complete frames. Returns where the first incomplete one begins. */
  #read(input: Buffer): number {
    let offset = 0;
    if (!this.#hasPreface) {
      if (input.length < PREFACE.length) return 0;
      if (!input.subarray(0, PREFACE.length).equals(PREFACE))
        throw new Http2Error(ERROR.protocol, 'invalid connection preface');
      this.#hasPreface = true;
      offset = PREFACE.length;
    }
    while (input.length - offset >= FRAME_HEADER_BYTES) {
      // A frame header is: length (3 bytes), type (1), flags (1), stream id (4). WINDOW_MAX, 2^31 - 1, doubles as the
      // mask that clears the reserved top bit of the id.
      const length = input.readUIntBE(offset, 3);
      if (length > FRAME_BYTES_MAX)
        throw new Http2Error(ERROR.frameSize, 'frame exceeds the maximum frame size');
      const payloadStart = offset + FRAME_HEADER_BYTES;
      if (payloadStart + length > input.length) break;
      const streamId = input.readUInt32BE(offset + 5) & WINDOW_MAX;
      const payload = input.subarray(payloadStart, payloadStart + length);
      this.#onFrame(input[offset + 3] as number, input[offset + 4] as number, streamId, payload);
      offset = payloadStart + length;
    }
    return offset;
  }

  #onFrame(type: number, flags: number, streamId: number, payload: Buffer): void {
    if (
      this.#incompleteHeaders !== null &&
      (type !== FRAME.continuation || streamId !== this.#incompleteHeaders.streamId)
    )
      throw new Http2Error(ERROR.protocol, 'expected a CONTINUATION frame');
    checkFrame(type, flags, streamId, payload);
    if (type === FRAME.headers) this.#onHeaders(flags, streamId, payload);
    else if (type === FRAME.continuation) this.#onContinuation(flags, payload);
    else this.#handler.onFrame(type, flags, streamId, payload);
  }

  #onHeaders(flags: number, streamId: number, payload: Buffer): void {
    const block = headersIn(flags, streamId, payload);
    const isEndStream = (flags & FLAG.endStream) !== 0;
    if ((flags & FLAG.endHeaders) !== 0) this.#handler.onHeaders(streamId, isEndStream, block);
    // Copied, so that the rest of the received bytes is not kept in memory.
    else
      this.#incompleteHeaders = { streamId, isEndStream, parts: [Buffer.from(block)], bytes: block.length };
  }

  #onContinuation(flags: number, payload: Buffer): void {
    const incomplete = this.#incompleteHeaders;
    if (incomplete === null) throw new Http2Error(ERROR.protocol, 'CONTINUATION frame without HEADERS');
    incomplete.parts.push(Buffer.from(payload));
    // Count the frame header too. Otherwise a client could send empty frames forever.
    incomplete.bytes += payload.length + FRAME_HEADER_BYTES;
    if (incomplete.bytes > HEADER_BYTES_MAX)
      throw new Http2Error(ERROR.enhanceYourCalm, 'header block is too large');
    if ((flags & FLAG.endHeaders) === 0) return;
    this.#incompleteHeaders = null;
    this.#handler.onHeaders(incomplete.streamId, incomplete.isEndStream, Buffer.concat(incomplete.parts));
  }
}
