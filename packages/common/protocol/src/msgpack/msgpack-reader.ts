/**
 * A schema-driven MessagePack decoder: the caller states what must come next, and the reader returns it or rejects the
 * input. No byte from a peer, a client or a disk is trusted. Every length is checked against its limit and against the
 * remaining bytes before anything is allocated. The nesting depth is that of the calling code. Values that no schema
 * uses (maps, floats, negative numbers, extensions) are rejected.
 *
 * In every method, `what` names the expected value in error messages. Hex constants are MessagePack's format bytes.
 *
 * It must never allocate based on a length that it read, and never throw anything but KvdError.
 *
 * Errors raised here while a command is decoded can become its result, which is replicated state. All releases must
 * agree on those messages byte for byte, including the field names in them, so they must not be reworded.
 */
import { KvdError } from '../errors.js';

/**
 * What the reader is reading, which determines its error codes:
 * - 'frame': a protocol message. An error means that the sender does not speak the protocol (KVD_BAD_FRAME).
 * - 'request': one request. An error is KVD_BAD_REQUEST, or KVD_TOO_LARGE if a length exceeds its limit.
 * - 'log': a command that a replica has already admitted to the log. The codes are those of 'request', but codecs skip
 * the checks whose result depends on the JavaScript runtime.
 */
export type ReaderPurpose = 'frame' | 'request' | 'log';

/** The upper 32 bits of 2^53 - 1. */
const SAFE_HIGH_MAX = 0x1fffff;
const ASCII_FAST_PATH_BYTES = 40;
const CODES_BY_LENGTH: number[][] = [];

const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export class MsgpackReader {
  private readonly bytes: Uint8Array;
  /** That of `bytes`. Its getter is a call into V8's runtime. */
  private buffer: ArrayBufferLike | null = null;
  /** Determines the error codes. It changes while a request within a frame is read. */
  purpose: ReaderPurpose;
  private readonly endOffset: number;
  /** Offset of the next byte to read. */
  private at = 0;

  constructor(bytes: Uint8Array, purpose: ReaderPurpose = 'frame') {
    this.bytes = bytes;
    this.purpose = purpose;
    this.endOffset = bytes.length;
  }

  get offset(): number {
    return this.at;
  }

  /** Goes back to an earlier offset, to read or skip a value again. */
  rewind(offset: number): void {
    this.at = offset;
  }

  get remaining(): number {
    return this.endOffset - this.at;
  }

  /** Reads the header of an array, which must have exactly `length` values. The caller then reads the values. */
  expectArray(length: number, what: string): void {
    const start = this.at;
    const found = this.arrayLength(what);
    if (found !== length) this.refuse(`${what}: an array of ${length} expected, not of ${found}`, start);
  }

  /**
   * Reads the header of an array of at most `max` values. The length that it returns never exceeds the number
   * of bytes left.
   */
  readArrayHeader(max: number, what: string): number {
    const start = this.at;
    const length = this.arrayLength(what);
    if (length > max) this.refuseSize(`${what}: ${length} items, at most ${max} allowed`, start);
    if (length > this.endOffset - this.at)
      this.refuse(`${what}: ${length} items announced, the bytes end before`, start);
    return length;
  }

  /** Reads an integer from 0 to `max` (2^53 - 1 by default), in any of the unsigned formats. */
  readUint(what: string, max = Number.MAX_SAFE_INTEGER): number {
    const { bytes, at: start } = this;
    const first = bytes[start] ?? this.refuseEnd(what, start);
    let value = first;
    this.at = start + 1;
    if (first >= 0x80) {
      if (first < 0xcc || first > 0xcf) this.refuse(`${what}: a whole number of at least 0 expected`, start);
      // The formats uint 8, 16, 32 and 64.
      const end = start + 1 + (1 << (first - 0xcc));
      value = 0;
      for (let i = start + 1; i < end; i += 1) value = value * 256 + (bytes[i] ?? 0);
      if (end > this.endOffset || value > Number.MAX_SAFE_INTEGER) this.refuseUint(what, first);
      this.at = end;
    }
    if (value > max) this.refuse(`${what}: ${value} is above ${max}`, start);
    return value;
  }

  readBool(what: string): boolean {
    const byte = this.byte(what);
    if (byte === 0xc2) return false;
    if (byte !== 0xc3) this.refuse(`${what}: true or false expected`, this.at - 1);
    return true;
  }

  /** Returns whether the next value is nil, and reads it if so. */
  readNil(): boolean {
    if (this.at < this.endOffset && this.bytes[this.at] === 0xc0) {
      this.at += 1;
      return true;
    }
    return false;
  }

  /** Returns whether exactly these bytes come next, and reads them if so. */
  skipIfNext(expected: Uint8Array): boolean {
    const { bytes, at } = this;
    for (let i = 0; i < expected.length; i += 1) if (bytes[at + i] !== expected[i]) return false;
    this.at = at + expected.length;
    return true;
  }

  /** Reads at most `max` raw bytes. They are a view of the input: copy them if they are kept for long. */
  readBin(what: string, max: number): Uint8Array {
    const header = this.at++;
    const first = this.bytes[header] ?? this.refuseEnd(what, header);
    if (first < 0xc4 || first > 0xc6) this.refuse(`${what}: binary data expected`, header);
    // The formats bin 8, 16 and 32 have a length field of 1, 2 and 4 bytes.
    const length = this.readBigEndian(1 << (first - 0xc4), what);
    const start = this.at;
    if (length > max || length > this.endOffset - start) this.refuseLength(length, max, what, header);
    this.at = start + length;
    this.buffer ??= this.bytes.buffer;
    return new Uint8Array(this.buffer, this.bytes.byteOffset + start, length);
  }

  /** Reads valid UTF-8 of at most `max` bytes. */
  readStr(what: string, max: number): string {
    const start = this.at;
    const length = this.strLength(what, max, start);
    if (length === 0) return '';
    const from = this.at;
    this.at = from + length;
    if (length <= ASCII_FAST_PATH_BYTES) {
      const text = this.ascii(from, length);
      if (text !== null) return text;
    }
    try {
      return utf8.decode(this.bytes.subarray(from, from + length));
    } catch {
      return this.refuse(`${what}: not valid UTF-8`, start);
    }
  }

  /**
   * Skips one value of any kind, without recursion: an array of n values adds n to the count still to skip. Each value
   * takes at least one byte, so a count above the number of remaining bytes is rejected immediately.
   */
  skipValue(what: string): void {
    let values = 1;
    while (values > 0) {
      if (values > this.remaining) this.refuseEnd(what, this.at);
      values += this.skipOne(what, false) - 1;
    }
  }

  /** Like skipValue(), for an application's value, which may have extensions. Returns false as soon as it is nested too deeply. */
  skipValueUpTo(depthMax: number, what: string): boolean {
    /** For each open array or map, how many values remain after its end. */
    const ends: number[] = [];
    for (let values = 1; values > 0;) {
      if (values > this.remaining) this.refuseEnd(what, this.at);
      const children = this.skipOne(what, true);
      if (children > 0 && ends.push(values - 1) > depthMax) return false;
      values += children - 1;
      while (ends.at(-1) === values) ends.pop();
    }
    return true;
  }

  /** The bytes of the next `count` values, whatever these are. */
  takeValues(count: number, what: string): Buffer {
    const start = this.at;
    for (let i = 0; i < count; i += 1) this.skipValue(what);
    return Buffer.from(this.bytes.buffer, this.bytes.byteOffset + start, this.at - start);
  }

  /** Refuses the input if bytes are left. */
  end(what: string): void {
    if (this.at !== this.endOffset) this.refuse(`${what}: ${this.remaining} bytes too many`, this.at);
  }

  /** Rejects the input by throwing a KvdError that gives the byte offset. Codecs call this for invalid content too. */
  refuse(message: string, offset = this.at): never {
    const code = this.purpose === 'frame' ? 'KVD_BAD_FRAME' : 'KVD_BAD_REQUEST';
    throw new KvdError(code, `${message} (byte ${offset})`);
  }

  private refuseSize(message: string, offset: number): never {
    const code = this.purpose === 'frame' ? 'KVD_BAD_FRAME' : 'KVD_TOO_LARGE';
    throw new KvdError(code, `${message} (byte ${offset})`);
  }

  private refuseEnd(what: string, offset: number): never {
    return this.refuse(`${what}: the bytes end in the middle`, offset);
  }

  /** For an integer that is cut short, or too large. Its format byte has been read. A uint 64 is judged half by half. */
  private refuseUint(what: string, format: number): never {
    if (format === 0xcf && this.readBigEndian(4, what) > SAFE_HIGH_MAX)
      this.refuse(`${what}: above 2^53 - 1`, this.at - 5);
    return this.refuseEnd(what, this.at);
  }

  private refuseLength(length: number, max: number, what: string, start: number): never {
    if (length > max) this.refuseSize(`${what}: ${length} bytes, at most ${max} allowed`, start);
    return this.refuse(`${what}: ${length} bytes announced, the bytes end before`, start);
  }

  private byte(what: string): number {
    return this.bytes[this.at++] ?? this.refuseEnd(what, this.at - 1);
  }

  /** Reads a big-endian number of 1, 2 or 4 bytes. */
  private readBigEndian(width: number, what: string): number {
    const at = this.at;
    if (at + width > this.endOffset) this.refuseEnd(what, at);
    this.at = at + width;
    let value = 0;
    for (let i = at; i < at + width; i += 1) value = value * 256 + (this.bytes[i] ?? 0);
    return value;
  }

  private arrayLength(what: string): number {
    const first = this.bytes[this.at++] ?? this.refuseEnd(what, this.at - 1);
    if ((first & 0xf0) === 0x90) return first & 0x0f;
    if (first === 0xdc) return this.readBigEndian(2, what);
    if (first !== 0xdd) this.refuse(`${what}: an array expected`, this.at - 1);
    return this.readBigEndian(4, what);
  }

  private strLength(what: string, max: number, start: number): number {
    const first = this.byte(what);
    const isFixed = (first & 0xe0) === 0xa0;
    if (!isFixed && (first < 0xd9 || first > 0xdb)) this.refuse(`${what}: a string expected`, start);
    const length = isFixed ? first & 0x1f : this.readBigEndian(1 << (first - 0xd9), what);
    if (length > max || length > this.endOffset - this.at) this.refuseLength(length, max, what, start);
    return length;
  }

  /** Null when a byte is not ASCII. Faster than TextDecoder for short strings. */
  private ascii(from: number, length: number): string | null {
    // Appending to a string would allocate for each character.
    const codes = (CODES_BY_LENGTH[length] ??= Array.from({ length }, () => 0));
    for (let i = 0; i < length; i += 1) {
      const byte = this.bytes[from + i] ?? 0x80;
      if (byte >= 0x80) return null;
      codes[i] = byte;
    }
    return String.fromCharCode(...codes);
  }

  /** Skips a scalar, or the header of an array or map. Returns how many values inside it remain to be skipped. */
  private skipOne(what: string, allowsExtensions: boolean): number {
    const first = this.byte(what);
    // The one-byte headers, in order: fixint, fixmap, fixarray, fixstr.
    if (first < 0x80 || first >= 0xe0) return 0;
    if (first < 0x90) return 2 * (first & 0x0f);
    if (first < 0xa0) return first & 0x0f;
    if (first < 0xc0) return this.skipBytes(first & 0x1f, what);
    // An extension has a byte for its type. fixext 1 to 16, then ext 8, 16 and 32.
    if (allowsExtensions && first >= 0xd4 && first <= 0xd8)
      return this.skipBytes(1 + 2 ** (first - 0xd4), what);
    if (allowsExtensions && first >= 0xc7 && first <= 0xc9)
      return this.skipBytes(1 + this.readBigEndian(2 ** (first - 0xc7), what), what);
    switch (first) {
      case 0xc0: // nil
      case 0xc2: // false
      case 0xc3: // true
        return 0;
      case 0xc4: // bin 8, str 8
      case 0xd9:
        return this.skipBytes(this.readBigEndian(1, what), what);
      case 0xc5: // bin 16, str 16
      case 0xda:
        return this.skipBytes(this.readBigEndian(2, what), what);
      case 0xc6: // bin 32, str 32
      case 0xdb:
        return this.skipBytes(this.readBigEndian(4, what), what);
      case 0xcc: // uint 8, int 8
      case 0xd0:
        return this.skipBytes(1, what);
      case 0xcd: // uint 16, int 16
      case 0xd1:
        return this.skipBytes(2, what);
      case 0xca: // float 32, uint 32, int 32
      case 0xce:
      case 0xd2:
        return this.skipBytes(4, what);
      case 0xcb: // float 64, uint 64, int 64
      case 0xcf:
      case 0xd3:
        return this.skipBytes(8, what);
      // array 16, array 32, map 16, map 32
      case 0xdc:
        return this.readBigEndian(2, what);
      case 0xdd:
        return this.readBigEndian(4, what);
      case 0xde:
        return 2 * this.readBigEndian(2, what);
      case 0xdf:
        return 2 * this.readBigEndian(4, what);
      default:
        return this.refuse(`${what}: a kind of value that is not used here`, this.at - 1);
    }
  }

  /** Returns 0 for skipOne(): the skipped bytes contain no further values. */
  private skipBytes(length: number, what: string): 0 {
    if (length > this.remaining) this.refuseEnd(what, this.at);
    this.at += length;
    return 0;
  }
}
