/**
 * A streaming MessagePack encoder that builds no intermediate arrays or objects: callers write headers and values in
 * order. Consecutive messages are written into one shared buffer, the slab, and finish() returns a view of it. Each
 * byte is thus copied once, and a message allocates nothing but its view. Bytes that were returned are never
 * overwritten, except by the writer of a pool (buffer-pool.ts). Hex constants are MessagePack's format bytes.
 *
 * A writer has one unfinished message at a time. After an error, the next begin() starts over.
 */
import { KvdError } from '../errors.js';

/** Size of the slab that small messages share. A message that does not fit gets a buffer of its own. */
const SLAB_BYTES = 64 * 1024;
const TWO_TO_32 = 2 ** 32;
/** Longest header of any value. */
const HEADER_BYTES_MAX = 9;

export class MsgpackWriter {
  /** Where the current message begins. */
  protected start = 0;
  /** The offset in the slab of the next byte to write. */
  private at = 0;
  private bytesHint = 0;
  /** A view of the slab. Unlike the methods of Buffer, its own do not check their arguments in JavaScript. */
  private numbers: DataView;

  /** @param isForClients tells codecs to omit the fields that only replicas exchange */
  constructor(
    readonly isForClients = false,
    private slab = Buffer.allocUnsafeSlow(SLAB_BYTES),
  ) {
    this.numbers = new DataView(slab.buffer);
  }

  /**
   * Begins a message. `bytesHint`: about how many bytes it will take, so that a long one is not copied while
   * it grows.
   */
  begin(bytesHint = 0): void {
    this.at = this.start;
    this.bytesHint = bytesHint;
  }

  /** Bytes written since begin. */
  get length(): number {
    return this.at - this.start;
  }

  /** The message written since begin. */
  finish(): Uint8Array {
    const message = this.view(this.start, this.at - this.start);
    this.start = this.at;
    return message;
  }

  /** Writes the header of an array. The caller then writes its `length` values. */
  array(length: number): void {
    if (this.at + HEADER_BYTES_MAX > this.slab.length) this.grow(HEADER_BYTES_MAX);
    if (length < 16) this.slab[this.at++] = 0x90 | length;
    else this.header(0xdc, 0xdd, length);
  }

  /**
   * Writes an integer from 0 to 2^53 - 1.
   * @throws KvdError KVD_INTERNAL: any other number
   */
  uint(value: number): void {
    if (!Number.isSafeInteger(value) || value < 0)
      throw new KvdError('KVD_INTERNAL', `a whole number from 0 to 2^53 - 1 must be encoded, not ${value}`);
    if (this.at + HEADER_BYTES_MAX > this.slab.length) this.grow(HEADER_BYTES_MAX);
    const { slab, numbers, at } = this;
    const width = value < 0x80 ? 0 : value < 0x100 ? 1 : value < 0x10000 ? 2 : value < TWO_TO_32 ? 4 : 8;
    // The formats uint 8, 16, 32 and 64 are 0xcc to 0xcf.
    slab[at] = width === 0 ? value : 0xcc + 31 - Math.clz32(width);
    if (width === 1) slab[at + 1] = value;
    if (width === 2) numbers.setUint16(at + 1, value);
    if (width === 8) numbers.setUint32(at + 1, value / TWO_TO_32);
    if (width >= 4) numbers.setUint32(at + width - 3, value);
    this.at = at + 1 + width;
  }

  bool(value: boolean): void {
    this.reserve(1);
    this.slab[this.at++] = value ? 0xc3 : 0xc2;
  }

  nil(): void {
    this.reserve(1);
    this.slab[this.at++] = 0xc0;
  }

  bin(bytes: Uint8Array): void {
    this.binHeader(bytes.length);
    this.raw(bytes);
  }

  /** Writes the header of binary data. The caller then writes its `length` bytes. */
  binHeader(length: number): void {
    if (this.at + HEADER_BYTES_MAX > this.slab.length) this.grow(HEADER_BYTES_MAX);
    if (length < 0x100) {
      this.slab[this.at++] = 0xc4;
      this.slab[this.at++] = length;
    } else this.header(0xc5, 0xc6, length);
  }

  /** Writes text of at most `bytesMax` bytes of UTF-8. @throws KvdError KVD_INTERNAL: the text is longer */
  str(text: string, bytesMax: number): void {
    if (text.length * 3 > bytesMax && Buffer.byteLength(text) > bytesMax) {
      throw new KvdError('KVD_INTERNAL', `text of more than ${bytesMax} bytes must be encoded`);
    }
    this.truncatedStr(text, bytesMax);
  }

  /** Like str(), but truncates longer text at a character boundary. For human-readable messages. */
  truncatedStr(text: string, bytesMax: number): void {
    // One UTF-16 unit takes at most three bytes of UTF-8.
    const reservedBytes = Math.min(bytesMax, text.length * 3);
    this.reserve(HEADER_BYTES_MAX + reservedBytes);
    // The byte length is known only after writing, so the header format is chosen for the longest possible text.
    const headerBytes = reservedBytes < 32 ? 1 : reservedBytes < 0x100 ? 2 : reservedBytes < 0x10000 ? 3 : 5;
    const length = text === '' ? 0 : this.slab.write(text, this.at + headerBytes, reservedBytes, 'utf8');
    if (headerBytes === 1) this.slab[this.at] = 0xa0 | length;
    else if (headerBytes === 2) {
      this.slab[this.at] = 0xd9;
      this.slab[this.at + 1] = length;
    } else if (headerBytes === 3) {
      this.slab[this.at] = 0xda;
      this.numbers.setUint16(this.at + 1, length);
    } else {
      this.slab[this.at] = 0xdb;
      this.numbers.setUint32(this.at + 1, length);
    }
    this.at += headerBytes + length;
  }

  /** Writes a value that is encoded already. */
  raw(bytes: Uint8Array): void {
    if (this.at + bytes.length > this.slab.length) this.grow(bytes.length);
    this.slab.set(bytes, this.at);
    this.at += bytes.length;
  }

  /** Writes text without a header. `length` is the number of its bytes in UTF-8. */
  rawText(text: string, length: number): void {
    this.reserve(length);
    this.at += this.slab.write(text, this.at, length, 'utf8');
  }

  /** Writes the format byte `type16` and `value` in two bytes or, if it does not fit, `type32` and four bytes. */
  private header(type16: number, type32: number, value: number): void {
    const { slab, numbers, at } = this;
    const isShort = value < 0x10000;
    slab[at] = isShort ? type16 : type32;
    if (isShort) numbers.setUint16(at + 1, value);
    else numbers.setUint32(at + 1, value);
    this.at = at + (isShort ? 3 : 5);
  }

  private reserve(bytes: number): void {
    if (this.at + bytes > this.slab.length) this.grow(bytes);
  }

  /** Moves the unfinished message to a new slab with room for `bytes` more. Earlier views keep the old slab. */
  private grow(bytes: number): void {
    const needed = this.length + bytes;
    // Without a sufficient hint, the size doubles, so that a growing message is not copied again and again.
    this.moveToSlab(needed <= this.bytesHint ? this.bytesHint + HEADER_BYTES_MAX : 2 * needed);
  }

  protected view(offset: number, length: number): Uint8Array {
    return new Uint8Array(this.slab.buffer, offset, length);
  }

  /** Continues in a slab of at least this size. */
  protected moveToSlab(bytes: number): void {
    this.continueIn(Buffer.allocUnsafeSlow(Math.max(SLAB_BYTES, bytes)));
  }

  /** `next` must begin at the beginning of its ArrayBuffer. */
  protected continueIn(next: Buffer<ArrayBuffer>): void {
    this.at = this.slab.copy(next, 0, this.start, this.at);
    this.slab = next;
    this.numbers = new DataView(next.buffer);
    this.start = 0;
  }
}
