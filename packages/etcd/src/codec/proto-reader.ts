/** Reads the bytes of Protocol Buffers. Lengths are checked before anything is read. */

/** The bytes are no message of the expected type. */
export class ProtoError extends Error {}

/** A transaction of etcd nests at most 128 others, with two messages for each. */
const DEPTH_MAX = 300;

/** Messages are read by recursion, so their depth is limited. @throws ProtoError */
export function checkDepth(depth: number): void {
  if (depth > DEPTH_MAX) throw new ProtoError(`messages are nested more than ${DEPTH_MAX} levels deep`);
}

/** Protobuf's wire types, which say how long a field is. */
export const WIRE = { varint: 0, fixed64: 1, bytes: 2, fixed32: 5 } as const;

/** Varints up to this length are safe integers. */
const SAFE_VARINT_BYTES_MAX = 8;

export class ProtoReader {
  readonly #bytes: Buffer;
  #at = 0;
  #end: number;

  constructor(bytes: Buffer) {
    this.#bytes = bytes;
    this.#end = bytes.length;
  }

  get isAtEnd(): boolean {
    return this.#at >= this.#end;
  }

  /** A number of 64 bits, signed. Beyond 2^53 it is a bigint. */
  int64(): number | bigint {
    const bytes = this.#bytes;
    let value = 0;
    let scale = 1;
    const end = Math.min(this.#end, this.#at + SAFE_VARINT_BYTES_MAX);
    for (let at = this.#at; at < end; at += 1) {
      const byte = bytes[at] as number;
      value += (byte & 0x7f) * scale;
      if (byte < 0x80) {
        if (value > Number.MAX_SAFE_INTEGER) break;
        this.#at = at + 1;
        return value;
      }
      scale *= 0x80;
    }
    return this.#longInt64();
  }

  /** Reads a number whose use needs no large values. Anything larger becomes the largest safe integer. */
  number(): number {
    const value = this.int64();
    if (typeof value === 'number') return value;
    return value < 0n ? Math.max(Number(value), Number.MIN_SAFE_INTEGER) : Number.MAX_SAFE_INTEGER;
  }

  /** A view on the next bytes, behind their length. */
  view(): Buffer {
    const end = this.#endOf(this.number());
    const start = this.#at;
    this.#at = end;
    return this.#bytes.subarray(start, this.#at);
  }

  /** Reads a message within this one, with `read`. */
  within<T>(read: (reader: ProtoReader) => T): T {
    const end = this.#end;
    this.#end = this.#endOf(this.number());
    const value = read(this);
    this.#end = end;
    return value;
  }

  skip(wire: number): void {
    if (wire === WIRE.varint) this.int64();
    else if (wire === WIRE.bytes) this.view();
    else if (wire === WIRE.fixed64) this.#at = this.#endOf(8);
    else if (wire === WIRE.fixed32) this.#at = this.#endOf(4);
    else throw new ProtoError(`a field has the unknown wire type ${wire}`);
  }

  /** Where a field of this length ends. */
  #endOf(length: number): number {
    if (length < 0 || length > this.#end - this.#at)
      throw new ProtoError('a field is longer than its message');
    return this.#at + length;
  }

  #longInt64(): number | bigint {
    let value = 0n;
    for (let shift = 0n; shift < 70n; shift += 7n) {
      if (this.#at >= this.#end) throw new ProtoError('a number has no end');
      const byte = this.#bytes[this.#at++] as number;
      value |= BigInt(byte & 0x7f) << shift;
      if (byte >= 0x80) continue;
      const signed = BigInt.asIntN(64, value);
      const small = Number(signed);
      return Number.isSafeInteger(small) ? small : signed;
    }
    throw new ProtoError('a number has more than 64 bits');
  }
}
