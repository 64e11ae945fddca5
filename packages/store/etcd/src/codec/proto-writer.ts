/**
 * Encodes the Protocol Buffers wire format. It writes back to front, so the length of a message is already known when
 * its length prefix is written.
 */

const START_BYTES = 1_024;
/** A buffer up to this size is reused for later messages. */
const RETAINED_BYTES_MAX = 64 * 1_024;
/** The maximum length of a 64-bit varint. */
const VARINT_BYTES_MAX = 10;

export class ProtoWriter {
  #buffer = Buffer.allocUnsafe(START_BYTES);
  /** Where the written part of the buffer begins. It reaches to the buffer's end. */
  #start = START_BYTES;

  /** How many bytes are written. */
  get length(): number {
    return this.#buffer.length - this.#start;
  }

  /**
   * Returns a copy of what was written, and resets the writer. `headRoom` bytes at the front are reserved for the
   * caller.
   */
  finish(headRoom = 0): Buffer {
    const encoded = Buffer.allocUnsafe(headRoom + this.length);
    this.#buffer.copy(encoded, headRoom, this.#start);
    if (this.#buffer.length > RETAINED_BYTES_MAX) this.#buffer = Buffer.allocUnsafe(START_BYTES);
    this.#start = this.#buffer.length;
    return encoded;
  }

  /** Writes any safe integer. */
  varint(value: number): void {
    this.#reserve(VARINT_BYTES_MAX);
    if (value >= 0 && value < 0x80) {
      this.#buffer[--this.#start] = value;
      return;
    }
    if (value < 0) {
      this.#longVarint(BigInt.asUintN(64, BigInt(value)));
      return;
    }
    // Count the bytes first, at 7 bits each, because the varint itself is written front to back.
    let length = 2;
    for (let bound = 0x4000; value >= bound; bound *= 0x80) length += 1;
    this.#start -= length;
    let at = this.#start;
    let rest = value;
    for (; rest >= 0x80; rest = Math.floor(rest / 0x80)) this.#buffer[at++] = (rest & 0x7f) | 0x80;
    this.#buffer[at] = rest;
  }

  /** Writes a 64-bit integer. */
  int64(value: number | bigint): void {
    if (typeof value === 'number') this.varint(value);
    else this.#longVarint(BigInt.asUintN(64, value));
  }

  bytes(value: Uint8Array): void {
    this.#reserve(value.length);
    this.#start -= value.length;
    this.#buffer.set(value, this.#start);
  }

  text(value: string): void {
    const length = Buffer.byteLength(value);
    this.#reserve(length);
    this.#start -= length;
    this.#buffer.write(value, this.#start);
  }

  #longVarint(value: bigint): void {
    const bytes: number[] = [];
    let rest = value;
    for (; rest >= 0x80n; rest >>= 7n) bytes.push(Number(rest & 0x7fn) | 0x80);
    bytes.push(Number(rest));
    this.bytes(Uint8Array.from(bytes));
  }

  #reserve(bytes: number): void {
    if (this.#start >= bytes) return;
    const larger = Buffer.allocUnsafe(Math.max(this.#buffer.length * 2, this.length + bytes));
    const start = larger.length - this.length;
    this.#buffer.copy(larger, start, this.#start);
    this.#buffer = larger;
    this.#start = start;
  }
}
