/** Decodes the Protocol Buffers wire format. Lengths are checked before anything is read. */

/** Thrown when the bytes are not a valid message of the expected type. */
export class ProtoError extends Error {}

/** An etcd transaction nests at most 128 others, and each level takes two messages. */
const DEPTH_MAX = 300;

/** Messages are read by recursion, so their depth is limited. @throws ProtoError */
export function checkDepth(depth: number): void {
  if (depth > DEPTH_MAX) throw new ProtoError(`messages are nested more than ${DEPTH_MAX} levels deep`);
}

/** The protobuf wire types, which determine the length of a field. */
export const WIRE = { varint: 0, fixed64: 1, bytes: 2, fixed32: 5 } as const;

/**
 * Varints up to this length are first decoded without bigints. 8 bytes hold 56 bits, so the result is still checked.
 */
const SAFE_VARINT_BYTES_MAX = 8;

export class ProtoReader {
  readonly #bytes: Buffer;
  #position = 0;
  #end: number;

  constructor(bytes: Buffer) {
    this.#bytes = bytes;
    this.#end = bytes.length;
  }

  get isAtEnd(): boolean {
    return this.#position >= this.#end;
  }

  /** Reads a signed 64-bit integer. Values beyond 2^53 are returned as bigints. */
  int64(): number | bigint {
    const bytes = this.#bytes;
    let value = 0;
    let scale = 1;
    const end = Math.min(this.#end, this.#position + SAFE_VARINT_BYTES_MAX);
    for (let at = this.#position; at < end; at += 1) {
      const byte = bytes[at] as number;
      value += (byte & 0x7f) * scale;
      if (byte < 0x80) {
        if (value > Number.MAX_SAFE_INTEGER) break;
        this.#position = at + 1;
        return value;
      }
      scale *= 0x80;
    }
    return this.#longInt64();
  }

  /** Reads an integer that does not need the full 64-bit range. Larger values are clamped to the safe integer range. */
  number(): number {
    const value = this.int64();
    if (typeof value === 'number') return value;
    return value < 0n ? Math.max(Number(value), Number.MIN_SAFE_INTEGER) : Number.MAX_SAFE_INTEGER;
  }

  /** Reads a length-delimited field and returns a view of its bytes. */
  view(): Buffer {
    const end = this.#endOf(this.number());
    const start = this.#position;
    this.#position = end;
    return this.#bytes.subarray(start, this.#position);
  }

  /** Reads an embedded message, using `read`. */
  readEmbedded<T>(read: (reader: ProtoReader) => T): T {
    const end = this.#end;
    this.#end = this.#endOf(this.number());
    const value = read(this);
    this.#end = end;
    return value;
  }

  skip(wire: number): void {
    if (wire === WIRE.varint) this.int64();
    else if (wire === WIRE.bytes) this.view();
    else if (wire === WIRE.fixed64) this.#position = this.#endOf(8);
    else if (wire === WIRE.fixed32) this.#position = this.#endOf(4);
    else throw new ProtoError(`a field has the unknown wire type ${wire}`);
  }

  /** Where a field of this length ends. */
  #endOf(length: number): number {
    if (length < 0 || length > this.#end - this.#position)
      throw new ProtoError('a field is longer than its message');
    return this.#position + length;
  }

  /** The slow path of `int64()`, for negative and very large values. A varint has at most 10 bytes of 7 bits each. */
  #longInt64(): number | bigint {
    let value = 0n;
    for (let shift = 0n; shift < 70n; shift += 7n) {
      if (this.#position >= this.#end) throw new ProtoError('truncated varint');
      const byte = this.#bytes[this.#position++] as number;
      value |= BigInt(byte & 0x7f) << shift;
      if (byte >= 0x80) continue;
      const signed = BigInt.asIntN(64, value);
      const small = Number(signed);
      return Number.isSafeInteger(small) ? small : signed;
    }
    throw new ProtoError('varint exceeds 64 bits');
  }
}
