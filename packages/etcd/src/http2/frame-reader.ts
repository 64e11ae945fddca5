/** Splits a client's byte stream into HTTP/2 frames, and reassembles header blocks that span CONTINUATION frames. */
import { checkFrame, FRAME_BYTES_MAX, headersIn, WINDOW_MAX } from './frame-rules.js';
import { ERROR, FLAG, FRAME, FRAME_HEADER_BYTES, Http2Error } from './frames.js';
import { HEADER_BYTES_MAX } from './hpack.js';

const PREFACE = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');
const NOTHING = Buffer.alloc(0);

export interface FrameHandler {
  /** `block` is the complete header block: the HEADERS frame and its CONTINUATION frames. */
  onHeaders(stream: number, isEndStream: boolean, block: Buffer): void;
  /** Called for every other frame, once checkFrame() has accepted it. */
  onFrame(type: number, flags: number, stream: number, payload: Buffer): void;
}

interface OpenHeaders {
  readonly stream: number;
  /** The END_STREAM flag of the HEADERS frame. */
  readonly isLast: boolean;
  readonly parts: Buffer[];
  bytes: number;
}

export class Http2FrameReader {
  readonly #handler: FrameHandler;
  #partial: Buffer = NOTHING;
  #hasPreface = false;
  /** Headers that do not end in their first frame. */
  #open: OpenHeaders | null = null;

  constructor(handler: FrameHandler) {
    this.#handler = handler;
  }

  /** The header block that has been started but not finished, or null. */
  get openHeaders(): object | null {
    return this.#open;
  }

  /**
   * Parses received bytes, and calls the handler for each complete frame.
   * @throws Http2Error on a protocol violation. Do not call `push()` again after that.
   */
  push(bytes: Buffer): void {
    const all = this.#partial.length === 0 ? bytes : Buffer.concat([this.#partial, bytes]);
    this.#partial = all.subarray(this.#read(all));
  }

  clear(): void {
    this.#partial = NOTHING;
    this.#open = null;
  }

  /** Reads all complete frames. Returns where the first incomplete one begins. */
  #read(all: Buffer): number {
    let at = 0;
    if (!this.#hasPreface) {
      if (all.length < PREFACE.length) return 0;
      if (!all.subarray(0, PREFACE.length).equals(PREFACE))
        throw new Http2Error(ERROR.protocol, 'invalid connection preface');
      this.#hasPreface = true;
      at = PREFACE.length;
    }
    while (all.length - at >= FRAME_HEADER_BYTES) {
      // A frame header is: length (3 bytes), type (1), flags (1), stream id (4). WINDOW_MAX, 2^31 - 1, doubles as the
      // mask that clears the reserved top bit of the id.
      const length = all.readUIntBE(at, 3);
      if (length > FRAME_BYTES_MAX)
        throw new Http2Error(ERROR.frameSize, 'frame exceeds the maximum frame size');
      const start = at + FRAME_HEADER_BYTES;
      if (start + length > all.length) break;
      const stream = all.readUInt32BE(at + 5) & WINDOW_MAX;
      const payload = all.subarray(start, start + length);
      this.#onFrame(all[at + 3] as number, all[at + 4] as number, stream, payload);
      at = start + length;
    }
    return at;
  }

  #onFrame(type: number, flags: number, stream: number, payload: Buffer): void {
    if (this.#open !== null && (type !== FRAME.continuation || stream !== this.#open.stream))
      throw new Http2Error(ERROR.protocol, 'expected a CONTINUATION frame');
    checkFrame(type, flags, stream, payload);
    if (type === FRAME.headers) this.#onHeaders(flags, stream, payload);
    else if (type === FRAME.continuation) this.#onContinuation(flags, payload);
    else this.#handler.onFrame(type, flags, stream, payload);
  }

  #onHeaders(flags: number, stream: number, payload: Buffer): void {
    const block = headersIn(flags, stream, payload);
    const isEndStream = (flags & FLAG.endStream) !== 0;
    if ((flags & FLAG.endHeaders) !== 0) this.#handler.onHeaders(stream, isEndStream, block);
    // Copied, so that the rest of the received bytes is not kept in memory.
    else this.#open = { stream, isLast: isEndStream, parts: [Buffer.from(block)], bytes: block.length };
  }

  #onContinuation(flags: number, payload: Buffer): void {
    const open = this.#open;
    if (open === null) throw new Http2Error(ERROR.protocol, 'CONTINUATION frame without HEADERS');
    open.parts.push(Buffer.from(payload));
    // Count the frame header too. Otherwise a client could send empty frames forever.
    open.bytes += payload.length + FRAME_HEADER_BYTES;
    if (open.bytes > HEADER_BYTES_MAX)
      throw new Http2Error(ERROR.enhanceYourCalm, 'header block is too large');
    if ((flags & FLAG.endHeaders) === 0) return;
    this.#open = null;
    this.#handler.onHeaders(open.stream, open.isLast, Buffer.concat(open.parts));
  }
}
